//! The access list that an `acl:` of a policy asks for, and how it changes the list of an object.

use bstr::{BStr, ByteSlice};

use super::codec::Acl;
use crate::rules::owner;

/// A parsed `acl:`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredAcl {
    /// `method:overwrite`: remove users and groups that the rule does not name.
    overwrite: bool,
    access: Vec<AclEntry>,
    /// For new objects in a directory.
    default: Vec<AclEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct AclEntry {
    tag: AclTag,
    change: PermChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AclTag {
    Owner,
    User(u32),
    OwningGroup,
    Group(u32),
    Mask,
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PermChange {
    /// Bits to set and to clear.
    Bits { set: u8, clear: u8 },
    /// `default`: remove the entry.
    Remove,
}

impl DesiredAcl {
    /// `None`: the list is for another system (`fstype:`).
    pub(super) fn parse<'a>(words: impl Iterator<Item = &'a BStr>) -> Result<Option<DesiredAcl>, String> {
        let mut desired = DesiredAcl::default();
        let mut is_posix = true;
        for word in words {
            let lower = word.to_ascii_lowercase();
            match lower.as_slice() {
                b"method:append" => desired.overwrite = false,
                b"method:overwrite" => desired.overwrite = true,
                b"fstype:posix" => {}
                text if text.starts_with(b"fstype:") => {
                    let known = [&b"solaris"[..], b"dfs", b"afs", b"hpux", b"nt"];
                    if !known.contains(&text.strip_prefix(b"fstype:").unwrap_or_default()) {
                        return Err(format!("{word}: fstype must be posix, solaris, dfs, afs, hpux or nt"));
                    }
                    is_posix = false;
                }
                text if text.starts_with(b"method:") => {
                    return Err(format!("{word}: method must be append or overwrite"));
                }
                // The entries for other systems may have another syntax.
                _ if !is_posix => {}
                _ => desired.entry(word)?,
            }
        }
        Ok(is_posix.then_some(desired))
    }

    /// Parses and adds an entry of the form `[default:]TYPE:NAME:PERMISSIONS`.
    fn entry(&mut self, word: &BStr) -> Result<(), String> {
        let form = || format!("{word}: an entry must have the form TYPE:NAME:PERMISSIONS, such as user:mark:rw");
        let lower = word.to_ascii_lowercase();
        const DEFAULT: [&[u8]; 2] = [b"default:", b"default_"];
        let prefix = DEFAULT.iter().find(|prefix| lower.starts_with(prefix));
        let rest = word.get(prefix.map_or(0, |prefix| prefix.len())..).unwrap_or_default();
        let parts: Vec<&[u8]> = rest.splitn(3, |byte| *byte == b':').collect();
        let [kind, name, perms] = parts.as_slice() else {
            return Err(form());
        };

        let name = name.as_bstr();
        let is_unnamed = name.is_empty() || name == "*";
        let tag = match kind.to_ascii_lowercase().as_slice() {
            b"user" if is_unnamed => AclTag::Owner,
            b"user" => AclTag::User(owner::uid(name)?),
            b"group" if is_unnamed => AclTag::OwningGroup,
            b"group" => AclTag::Group(owner::gid(name)?),
            b"mask" if is_unnamed => AclTag::Mask,
            b"other" if is_unnamed => AclTag::Other,
            b"mask" | b"other" => return Err(format!("{word}: this type of entry takes no name; use *")),
            _ => return Err(form()),
        };

        let change = change(perms).ok_or_else(|| {
            format!("{word}: permissions must be a combination of r, w and x (with an optional +, - or =), 'noaccess', or 'default'")
        })?;
        if change == PermChange::Remove && !matches!(tag, AclTag::User(_) | AclTag::Group(_)) {
            return Err(format!("{word}: only entries for named users or groups can be removed"));
        }
        match prefix {
            Some(_) => self.default.push(AclEntry { tag, change }),
            None => self.access.push(AclEntry { tag, change }),
        }
        Ok(())
    }

    /// The access list for an object whose list is `current`. The function `mode` applies `mode=` of the rule to permission bits. It is
    /// applied last, and its group bits become the mask. So `mode=` wins over `acl=`, and the two never undo each other.
    pub fn access(&self, current: &Acl, mode: &dyn Fn(u32) -> u32) -> Acl {
        let mut acl = current.clone();
        if self.overwrite {
            acl.users.clear();
            acl.groups.clear();
            acl.mask = None;
        }
        let mask = apply(&self.access, &mut acl);
        set_mask(&mut acl, mask);
        acl.set_mode(mode(acl.mode()));
        acl
    }

    /// The default list for a directory. A new one starts with the permissions of the directory.
    pub fn inherited(&self, current: Option<&Acl>, access: &Acl) -> Option<Acl> {
        let kept = if self.overwrite { None } else { current };
        if self.default.is_empty() {
            return kept.cloned();
        }

        let mut acl = match kept {
            Some(kept) => kept.clone(),
            None => Acl {
                user: access.user,
                group: access.group,
                other: access.other,
                ..Acl::default()
            },
        };
        let mask = apply(&self.default, &mut acl);
        set_mask(&mut acl, mask);
        Some(acl)
    }
}

/// Applies the entries of a rule to a list. Returns the new mask if the rule names it.
fn apply(entries: &[AclEntry], acl: &mut Acl) -> Option<u8> {
    let mut mask_of_rule = None;
    for entry in entries {
        let PermChange::Bits { set, clear } = entry.change else {
            match entry.tag {
                AclTag::User(id) => drop(acl.users.remove(&id)),
                AclTag::Group(id) => drop(acl.groups.remove(&id)),
                _ => {}
            }
            continue;
        };

        let mut mask = acl.mask.unwrap_or_else(|| acl.union());
        let perms = match entry.tag {
            AclTag::Owner => &mut acl.user,
            AclTag::User(id) => acl.users.entry(id).or_default(),
            AclTag::OwningGroup => &mut acl.group,
            AclTag::Group(id) => acl.groups.entry(id).or_default(),
            AclTag::Mask => &mut mask,
            AclTag::Other => &mut acl.other,
        };
        *perms = (*perms & !clear) | set;
        if entry.tag == AclTag::Mask {
            mask_of_rule = Some(mask);
        }
    }
    mask_of_rule
}

/// Sets the mask that the rule names. Otherwise an extended list gets one that limits nothing, and other lists get none.
fn set_mask(acl: &mut Acl, mask_of_rule: Option<u8>) {
    acl.mask = match mask_of_rule {
        Some(mask) => Some(mask),
        None => acl.is_extended().then(|| acl.union()),
    };
}

/// Permissions: `rwx`, `+r,-w`, `=rx`, `noaccess`, `default`.
fn change(text: &[u8]) -> Option<PermChange> {
    match text.to_ascii_lowercase().as_slice() {
        b"noaccess" => return Some(PermChange::Bits { set: 0, clear: 7 }),
        b"default" => return Some(PermChange::Remove),
        b"" => return None,
        _ => {}
    }

    let mut set = 0;
    let mut clear = 0;
    for part in text.split(|byte| *byte == b',') {
        // A leading dash takes permissions away, as in `-w`. It is only a placeholder if it stands alone, if another dash follows, or if
        // the part has three characters, as in `-w-` or `-wx`.
        let (sign, letters) = match part {
            [sign @ (b'+' | b'='), letters @ ..] => (*sign, letters),
            [b'-', letters @ ..] if letters.first().is_some_and(|byte| *byte != b'-') && part.len() != 3 => {
                (b'-', letters)
            }
            letters => (b'=', letters),
        };
        let mut bits = 0;
        for letter in letters {
            bits |= match letter.to_ascii_lowercase() {
                b'r' => 4,
                b'w' => 2,
                b'x' => 1,
                b'-' => 0,
                _ => return None,
            };
        }

        match sign {
            b'+' => {
                set |= bits;
                clear &= !bits;
            }
            b'-' => {
                set &= !bits;
                clear |= bits;
            }
            _ => {
                set = bits;
                clear = 7 & !bits;
            }
        }
    }
    Some(PermChange::Bits { set, clear })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(words: &[&str]) -> Result<Option<DesiredAcl>, String> {
        DesiredAcl::parse(words.iter().map(|word| word.as_bytes().as_bstr()))
    }

    fn made(words: &[&str], now: &Acl, mode: &dyn Fn(u32) -> u32) -> Acl {
        desired(words).unwrap().unwrap().access(now, mode)
    }

    #[test]
    fn permissions_are_set_added_and_removed() {
        let bits = |set, clear| Some(PermChange::Bits { set, clear });
        for (text, wanted) in [
            ("rwx", bits(7, 0)),
            ("r", bits(4, 3)),
            ("r--", bits(4, 3)),
            ("-wx", bits(3, 4)),
            ("=rx", bits(5, 2)),
            ("+rx", bits(5, 0)),
            ("-w", bits(0, 2)),
            ("+r,-w", bits(4, 2)),
            ("---", bits(0, 7)),
            ("-", bits(0, 7)),
            ("noaccess", bits(0, 7)),
            ("default", Some(PermChange::Remove)),
            ("", None),
            ("rq", None),
            ("*", None),
        ] {
            assert_eq!(change(text.as_bytes()), wanted, "{text}");
        }
    }

    #[test]
    fn overwrite_removes_unnamed_entries() {
        let mut now = Acl::from_mode(0o640);
        now.users.insert(7, 6);
        now.mask = Some(6);
        let keep = |mode| mode;
        let added = made(&["user:8:r", "group:*:+x"], &now, &keep);
        assert_eq!(added.users, [(7, 6), (8, 4)].into());
        assert_eq!((added.group, added.mask), (5, Some(7)));
        let over = made(&["method:overwrite", "user:8:r"], &now, &keep);
        assert_eq!((over.users, over.mask), ([(8, 4)].into(), Some(4)));
        let gone = made(&["user:7:default"], &now, &keep);
        assert_eq!((gone.mode(), gone.mask), (0o640, None));
    }

    #[test]
    fn second_run_changes_nothing() {
        let words = ["user:8:rwx", "group:9:noaccess", "user:*:+x", "other:*:=r"];
        for overwrite in ["method:append", "method:overwrite"] {
            let words = [&words[..], &[overwrite]].concat();
            for (set, clear) in [(0, 0), (0o644, 0o133), (0o600, 0o177), (0o010, 0), (0, 0o070)] {
                let mode = |mode: u32| (mode & !clear) | set;
                let mut first = Acl::from_mode(mode(0o640));
                first = made(&words, &first, &mode);
                assert_eq!(mode(first.mode()), first.mode(), "the mode is met");
                assert_eq!(made(&words, &first, &mode), first);
            }
        }
    }

    #[test]
    fn default_list_starts_with_the_directory() {
        let access = Acl::from_mode(0o750);
        let one = desired(&["default:user:8:rx", "default_other:*:noaccess"])
            .unwrap()
            .unwrap();
        let made = one.inherited(None, &access).unwrap();
        assert_eq!((made.mode(), made.users.clone()), (0o750, [(8, 5)].into()));
        assert_eq!(one.inherited(Some(&made), &access), Some(made.clone()));
        let none = desired(&["method:overwrite", "user:8:r"]).unwrap().unwrap();
        assert_eq!(none.inherited(Some(&made), &access), None);
        let append = desired(&["user:8:r"]).unwrap().unwrap();
        assert_eq!(append.inherited(Some(&made), &access), Some(made));
    }

    #[test]
    fn invalid_words_are_refused() {
        for word in [
            "user:8",
            "user:8:rq",
            "robot:8:r",
            "mask:8:r",
            "user:*:default",
            "method:both",
            "fstype:ext4",
        ] {
            assert!(desired(&[word]).is_err(), "{word}");
        }
        assert!(desired(&["user:no_such_user_here:r"]).is_err());
        assert_eq!(desired(&["fstype:dfs", "foreign_other:/.../cell:rx"]), Ok(None));
    }
}
