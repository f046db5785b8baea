//! What a copy reads: its objects over their encoded manifests (`items`), and golden files with the values of this host (`templates`).

pub(super) mod items;
pub(super) mod templates;
