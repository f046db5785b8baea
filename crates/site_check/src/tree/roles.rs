//! The roles among the files of a site.

use bstr::{BString, ByteSlice};

use super::{ENCRYPTED, GOLDEN, Tree};
use dsau_policy::Outline;
use dsau_policy::role_paths::{ROLES, RolePath, rules_of_role};
use dsau_transfer::fsx::{Entry, Kind};

impl Tree {
    /// `None` unless the path is in a role.
    pub fn role_path<'p>(&self, path: &'p [u8]) -> Option<RolePath<'p>> {
        RolePath::of(path).filter(|path| self.roles.contains(path.role))
    }

    /// Reads the roles that hosts may have.
    pub fn add_roles(&mut self, outline: &Outline) {
        for role in outline.roles().iter().filter(|role| outline.uses_role(role)) {
            let entries = Tree::below(&self.entries, format!("{ROLES}/{role}").as_bytes());
            for (path, kind) in Vec::from_iter(entries.map(|(_, path, entry)| (path.clone(), entry.kind))) {
                if kind == Kind::Dir && RolePath::of(&path).is_some_and(|path| path.is_class_directory()) {
                    self.role_directories.push(path);
                } else if kind != Kind::Dir && !path.ends_with(ENCRYPTED) {
                    self.add(path.as_bstr(), kind);
                }
            }
        }

        // A role may take the name of a group from a value. Any text among its values may then be a group whose members it needs.
        for role in &self.roles_with_groups {
            let valid_layers = self.layers.values().flatten().flatten();
            for group in valid_layers.flat_map(|layer| layer.texts_below(role)) {
                self.member_groups
                    .entry(group)
                    .or_insert_with(|| rules_of_role(role).into());
            }
        }
    }

    /// The objects in `master_files` and in [`Tree::role_directories`], each with its name as `CLASS/PATH`.
    pub fn golden_files(&self) -> impl Iterator<Item = (BString, &Entry)> {
        self.role_directories
            .iter()
            .flat_map(|dir| Tree::below(&self.entries, dir))
            .filter_map(|(_, path, entry)| {
                let path = RolePath::of(path)?;
                Some(([path.role.as_bytes(), path.place()?].concat().into(), entry))
            })
            .chain(Tree::below(&self.entries, GOLDEN.as_bytes()).map(|(name, _, entry)| (name.into(), entry)))
    }
}
