//! Owners and modes on this host (`owners`), and private files that a copy would leave readable (`exposure`).

pub(super) mod exposure;
pub(super) mod owners;
