//! Caches the [`Outline`] of the policy that was read last. The steps of a push need the same policy many times, and most revisions have
//! the policy of the one before.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use bstr::{BStr, BString};

use dsau_policy::{Outline, PolicyFiles};

static LAST: Mutex<Option<(Vec<Access>, Arc<Outline>)>> = Mutex::new(None);

/// A call of [`PolicyFiles`] with its result. An outline depends on nothing else, so it holds while all its calls give the same results.
enum Access {
    Read(BString, Option<Vec<u8>>),
    Names(Vec<BString>),
    Roles(BTreeSet<String>),
    Ranges(bool),
}

struct Recorder<'a> {
    files: &'a mut dyn PolicyFiles,
    accesses: Vec<Access>,
}

impl PolicyFiles for Recorder<'_> {
    fn read(&mut self, name: &BStr) -> Option<Vec<u8>> {
        let text = self.files.read(name);
        self.accesses.push(Access::Read(name.into(), text.clone()));
        text
    }

    fn roles(&mut self) -> BTreeSet<String> {
        let roles = self.files.roles();
        self.accesses.push(Access::Roles(roles.clone()));
        roles
    }

    fn may_have_ranges(&mut self) -> bool {
        let may_have = self.files.may_have_ranges();
        self.accesses.push(Access::Ranges(may_have));
        may_have
    }

    fn names(&mut self) -> Vec<BString> {
        let names = self.files.names();
        self.accesses.push(Access::Names(names.clone()));
        names
    }
}

/// Whether the recorded accesses began with the file `entry`, and would all have the same results in `files`.
fn is_unchanged(accesses: &[Access], entry: &str, files: &mut dyn PolicyFiles) -> bool {
    let first_read = accesses.iter().find(|access| matches!(access, Access::Read(..)));
    let has_same_entry = matches!(first_read, Some(Access::Read(name, _)) if name == entry);
    has_same_entry
        && accesses.iter().all(|access| match access {
            Access::Read(name, text) => files.read(name.as_ref()) == *text,
            Access::Names(names) => files.names() == *names,
            Access::Roles(roles) => files.roles() == *roles,
            Access::Ranges(may_have) => files.may_have_ranges() == *may_have,
        })
}

/// As [`Outline::read`]. It reads the same files, but parses them only if one of them differs from the last time.
pub(super) fn read(entry: &str, files: &mut dyn PolicyFiles) -> Arc<Outline> {
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((accesses, outline)) = &*last
        && is_unchanged(accesses, entry, files)
    {
        return Arc::clone(outline);
    }

    let mut recorder = Recorder {
        files,
        accesses: Vec::new(),
    };
    let outline = Arc::new(Outline::read(entry, &mut recorder));
    *last = Some((recorder.accesses, Arc::clone(&outline)));
    outline
}

#[cfg(test)]
mod tests {
    use crate::history::outline_in;

    #[test]
    fn outline_follows_all_its_inputs() {
        let inputs = tempfile::tempdir().unwrap();
        let groups = |entry| Vec::from_iter(outline_in(inputs.path(), entry).groups()).join(" ");
        for (file, text, expected) in [
            ("main", "import: missing role.$(x) classes: a = ( h )", "a"),
            ("missing", "classes: b = ( h )", "a b"),
            ("missing", "classes: c = ( h )", "a c"),
            ("role.db", "classes: d = ( h )", "a c d"),
        ] {
            std::fs::write(inputs.path().join(file), text).unwrap();
            assert_eq!([groups("main"), groups("main")], [expected; 2]);
        }
        assert_eq!(groups("role.db"), "d");
    }
}
