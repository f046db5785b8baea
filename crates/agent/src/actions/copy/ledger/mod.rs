//! What a copy provides, as the ledger records it (`provider`), and what it no longer does: files that a class directory has lost
//! (`dropped`), and those of former elements of a list (`elements`).

pub(super) mod dropped;
pub(super) mod elements;
pub(super) mod provider;
