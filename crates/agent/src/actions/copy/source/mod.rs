//! What a copy reads: its objects over their encoded manifests (`items`), the directories of classes and roles (`class_paths`), and golden
//! files with the values of this host (`templates`).

pub(super) mod class_paths;
pub(super) mod items;
pub(super) mod templates;
