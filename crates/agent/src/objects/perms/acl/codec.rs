//! Encodes and decodes POSIX access lists as the kernel stores them in extended attributes: a header with the version, then
//! entries of tag, permissions and ID, little-endian and sorted by tag. See acl(5).

use std::collections::BTreeMap;

const VERSION: u32 = 2;
const USER_OBJ: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP_OBJ: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;
/// The ID field of entries that name no user or group.
const NO_ID: u32 = u32::MAX;

/// An access list. Permissions are `rwx` as 4, 2, 1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acl {
    pub user: u8,
    pub users: BTreeMap<u32, u8>,
    pub group: u8,
    pub groups: BTreeMap<u32, u8>,
    /// The limit for users and groups; required as soon as one is named.
    pub mask: Option<u8>,
    pub other: u8,
}

impl Acl {
    pub fn from_mode(mode: u32) -> Acl {
        let mut acl = Acl::default();
        acl.set_mode(mode);
        acl
    }

    /// The permission bits that stand for this list. If it has a mask, that gives the group bits.
    pub fn mode(&self) -> u32 {
        let group = self.mask.unwrap_or(self.group);
        u32::from(self.user) << 6 | u32::from(group) << 3 | u32::from(self.other)
    }

    /// Changes the list as chmod(2) does.
    pub fn set_mode(&mut self, mode: u32) {
        let bits = |shift: u32| u8::try_from(mode >> shift & 7).unwrap_or(0);
        self.user = bits(6);
        self.other = bits(0);
        match &mut self.mask {
            Some(mask) => *mask = bits(3),
            None => self.group = bits(3),
        }
    }

    /// Whether the list says more than permission bits can.
    pub fn is_extended(&self) -> bool {
        !self.users.is_empty() || !self.groups.is_empty()
    }

    /// The permissions of all entries that the mask limits.
    pub fn union(&self) -> u8 {
        self.users
            .values()
            .chain(self.groups.values())
            .fold(self.group, |sum, perms| sum | perms)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = VERSION.to_le_bytes().to_vec();
        let mut entry = |tag: u16, perms: u8, id: u32| {
            out.extend_from_slice(&tag.to_le_bytes());
            out.extend_from_slice(&u16::from(perms).to_le_bytes());
            out.extend_from_slice(&id.to_le_bytes());
        };
        entry(USER_OBJ, self.user, NO_ID);
        for (id, perms) in &self.users {
            entry(USER, *perms, *id);
        }
        entry(GROUP_OBJ, self.group, NO_ID);
        for (id, perms) in &self.groups {
            entry(GROUP, *perms, *id);
        }
        if let Some(mask) = self.mask {
            entry(MASK, mask, NO_ID);
        }
        entry(OTHER, self.other, NO_ID);
        out
    }

    /// Refuses bytes that the kernel would not have written.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Acl, &'static str> {
        let (version, entries) = bytes.split_first_chunk::<4>().ok_or("truncated access list")?;
        if u32::from_le_bytes(*version) != VERSION {
            return Err("unsupported access list version");
        }

        let (entries, rest) = entries.as_chunks::<8>();
        if !rest.is_empty() {
            return Err("truncated access list");
        }

        let mut acl = Acl::default();
        let mut last = (0, 0);
        // Each tag is one bit, so this is the set of the tags seen so far.
        let mut tags = 0;
        for [t0, t1, p0, p1, id @ ..] in entries {
            let tag = u16::from_le_bytes([*t0, *t1]);
            let perms = u16::from_le_bytes([*p0, *p1]);
            let id = u32::from_le_bytes(*id);
            let perms = u8::try_from(perms)
                .ok()
                .filter(|perms| *perms <= 7)
                .ok_or("invalid permissions in access list")?;
            // Entries are sorted by tag and ID, and only those for named users and groups have an ID.
            let is_named = matches!(tag, USER | GROUP);
            let has_id = id != NO_ID;
            let position = (tag, if is_named { id } else { 0 });
            if position <= last || is_named != has_id {
                return Err("access list entries are out of order");
            }
            last = position;
            tags |= tag;

            match tag {
                USER_OBJ => acl.user = perms,
                USER => drop(acl.users.insert(id, perms)),
                GROUP_OBJ => acl.group = perms,
                GROUP => drop(acl.groups.insert(id, perms)),
                MASK => acl.mask = Some(perms),
                OTHER => acl.other = perms,
                _ => return Err("unknown entry type in access list"),
            }
        }

        let required = USER_OBJ | GROUP_OBJ | OTHER;
        if tags & required != required {
            return Err("the access list is missing a required entry");
        }
        if acl.is_extended() && acl.mask.is_none() {
            return Err("the access list has no mask");
        }
        Ok(acl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    prop_compose! {
        fn acl()(base in any::<[u8; 4]>(), users in proptest::collection::btree_map(0..u32::MAX, 0..8u8, 0..5),
                groups in proptest::collection::btree_map(0..u32::MAX, 0..8u8, 0..5), mask: bool) -> Acl {
            let [user, group, other, top] = base.map(|bits| bits & 7);
            let mask = (mask || !users.is_empty() || !groups.is_empty()).then_some(top);
            Acl { user, users, group, groups, mask, other }
        }
    }

    proptest! {
        #[test]
        fn list_is_decoded_as_encoded(acl in acl(), mode in 0..0o1000u32) {
            prop_assert_eq!(Acl::decode(&acl.encode()), Ok(acl.clone()));
            let mut changed = acl.clone();
            changed.set_mode(mode);
            prop_assert_eq!(changed.mode(), mode);
            prop_assert_eq!((changed.users, changed.groups), (acl.users, acl.groups));
        }

        #[test]
        fn bytes_are_encoded_as_decoded(acl in acl(), at in 0..200usize, with: u8, cut in 0..200usize) {
            let mut bytes = acl.encode();
            let at = at % bytes.len();
            bytes[at] = with;
            if let Ok(read) = Acl::decode(&bytes) {
                prop_assert_eq!(read.encode(), bytes.clone());
            }
            let cut = cut % bytes.len();
            let whole = Acl::decode(&bytes[..cut]);
            prop_assert!(whole.is_err(), "{:?}", whole);
        }
    }

    #[test]
    fn invalid_attribute_is_refused() {
        let entry =
            |tag: u16, perms: u16, id: u32| [&tag.to_le_bytes()[..], &perms.to_le_bytes(), &id.to_le_bytes()].concat();
        let list = |entries: &[Vec<u8>]| [&2u32.to_le_bytes()[..], &entries.concat()].concat();
        let [user, group, other] = [USER_OBJ, GROUP_OBJ, OTHER].map(|tag| entry(tag, 6, NO_ID));
        assert!(Acl::decode(&list(&[user.clone(), group.clone(), other.clone()])).is_ok());
        for (bytes, why) in [
            (vec![], "truncated"),
            (1u32.to_le_bytes().to_vec(), "unsupported access list version"),
            (list(&[user.clone(), other.clone()]), "is missing a required entry"),
            (list(&[group.clone(), user.clone(), other.clone()]), "out of order"),
            (
                list(&[user.clone(), user.clone(), group.clone(), other.clone()]),
                "out of order",
            ),
            (
                list(&[user.clone(), entry(USER, 4, 7), group.clone(), other.clone()]),
                "has no mask",
            ),
            (
                list(&[entry(USER_OBJ, 8, NO_ID), group.clone(), other.clone()]),
                "permissions",
            ),
            (list(&[user, group, other, entry(0x40, 4, NO_ID)]), "unknown entry type"),
        ] {
            let error = Acl::decode(&bytes).unwrap_err();
            assert!(error.contains(why), "{error}: {why}");
        }
    }
}
