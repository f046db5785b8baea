//! Access lists: `acl:`, and `acl=` of files, directories and copies.
//!
//! | file | owns |
//! |---|---|
//! | `codec` | access lists as the kernel stores them |
//! | `desired` | the list that a policy asks for |

mod codec;
mod desired;

use std::io;
use std::path::Path;

use bstr::ByteSlice;

use super::{DesiredPerms, Enforcement};
use crate::changes::Operation;
use crate::rules::owner;
use crate::rules::promise::{BadAttr, Job};
use crate::run::{Effects, FileChange, Query, Run};
pub use codec::Acl;
pub use desired::DesiredAcl;
use dsau_policy::{Body, Section};
use dsau_transfer::fsx::{Meta, Object};

/// The attribute with the list of an object.
pub const ACCESS: &str = "system.posix_acl_access";
/// The attribute with the list for new objects in a directory.
const DEFAULT: &str = "system.posix_acl_default";

impl Query<'_> {
    /// The last `acl:` that holds and has the name in `acl=`.
    pub(super) fn desired_acl(&self, job: &Job) -> Result<Option<DesiredAcl>, BadAttr> {
        let Some(alias) = self.value(job, "acl") else {
            return Ok(None);
        };
        let rules = self.rules(Section::Acl);
        let rule = rules
            .iter()
            .rev()
            .find(|rule| rule.promiser == alias && self.holds(&rule.class));
        let Some(Body::Words(words)) = rule.map(|rule| &rule.body) else {
            return Err(BadAttr(format!("acl={alias}: not defined in the acl: section")));
        };
        let words: Vec<_> = words.iter().map(|(word, _)| self.expand(word.as_bstr())).collect();
        DesiredAcl::parse(words.iter().map(|word| word.as_bstr())).map_err(|why| BadAttr(format!("acl {alias}: {why}")))
    }
}

/// Reports once a run which lists are for other systems.
pub fn note_foreign(run: &mut Run<'_>) {
    for rule in run.query.rules(Section::Acl) {
        let Body::Words(words) = &rule.body else { continue };
        let foreign = words.iter().find(|(word, _)| {
            let word = word.to_ascii_lowercase();
            word.starts_with(b"fstype:") && word != b"fstype:posix"
        });
        let holds = run.query.holds(&rule.class);
        if holds && let Some((word, pos)) = foreign {
            run.effects.report.inform(format_args!(
                "{}:{}: acl {}: {word} has no effect on Linux",
                pos.file, pos.line, rule.promiser
            ));
        }
    }
}

/// Compares the lists of an object that has or will have this mode, and repairs them. Returns whether any differed. `descriptor` is the
/// open object, or `None` for one that a dry run only plans.
pub(super) fn check_acl(
    effects: &mut Effects<'_>,
    (descriptor, meta): (Option<&Object>, &Meta),
    path: &Path,
    mode: u32,
    desired: &DesiredPerms,
    enforcement: Enforcement,
) -> io::Result<bool> {
    let Some(acl) = &desired.acl else { return Ok(false) };
    let is_dir = meta.is_dir();
    let list = |attribute| descriptor.map_or(Ok(None), |descriptor| read(descriptor, attribute));
    let mut current = list(ACCESS)?.unwrap_or_else(|| Acl::from_mode(mode));
    current.set_mode(mode);

    let wanted = acl.access(&current, &|mode| desired.mode_for(mode, is_dir));
    let mut differs = report_difference(effects, path, "access list", Some(&current), Some(&wanted), enforcement);
    let repair = |effects: &mut Effects<'_>, name, list: Option<&Acl>| {
        if enforcement == Enforcement::Warn {
            return Ok(false);
        }
        let value = list.map(Acl::encode);
        let operation = Operation::Attribute {
            object: descriptor,
            path,
            name,
            value: value.as_deref(),
        };
        effects.change(FileChange::new(operation)).map_err(unsupported)
    };
    if differs {
        repair(effects, ACCESS, Some(&wanted))?;
    }

    if is_dir {
        let current = list(DEFAULT)?;
        let wanted = acl.inherited(current.as_ref(), &wanted);
        let what = "default access list";
        if report_difference(effects, path, what, current.as_ref(), wanted.as_ref(), enforcement) {
            differs = true;
            repair(effects, DEFAULT, wanted.as_ref())?;
        }
    }
    Ok(differs)
}

/// Reports that a list is not the wanted one, and returns whether that is so.
fn report_difference(
    effects: &mut Effects<'_>,
    path: &Path,
    what: &str,
    current: Option<&Acl>,
    wanted: Option<&Acl>,
    enforcement: Enforcement,
) -> bool {
    if current == wanted {
        return false;
    }

    let text = |acl: Option<&Acl>| acl.map_or("none".into(), shown);
    let path = path.display();
    let current = text(current);
    let wanted = text(wanted);
    match enforcement {
        Enforcement::Warn => {
            effects.report.inform(format_args!("{path} has {what} {current}"));
            effects.report.inform(format_args!("[should be {wanted}]"));
        }
        Enforcement::Fix(kind) => {
            effects.report.inform(format_args!(
                "{kind} {path} had {what} {current}, changed it to {wanted}"
            ));
            effects.changed_irreversibly(path, format_args!("{what} changed to {wanted}"));
        }
    }
    true
}

/// The attribute for a new file with this mode that replaces `old`.
pub fn for_new(acl: &DesiredAcl, old: Option<&Object>, mode: u32) -> io::Result<Vec<u8>> {
    let current = match old {
        Some(old) => read(old, ACCESS)?,
        None => None,
    };
    let mut current = current.unwrap_or_else(|| Acl::from_mode(mode));
    current.set_mode(mode);
    let mut wanted = acl.access(&current, &|_| mode);
    wanted.set_mode(mode);
    Ok(wanted.encode())
}

/// Reads a list of an object. `None` if it has only its permission bits.
fn read(descriptor: &Object, attribute: &str) -> io::Result<Option<Acl>> {
    let bytes = descriptor.attribute(attribute).map_err(unsupported)?;
    bytes
        .map(|bytes| Acl::decode(&bytes))
        .transpose()
        .map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

fn unsupported(error: io::Error) -> io::Error {
    if error.raw_os_error() == Some(nix::libc::EOPNOTSUPP) {
        return io::Error::new(error.kind(), "the file system does not support access lists");
    }
    error
}

/// As getfacl(1) prints it, on one line.
fn shown(acl: &Acl) -> String {
    let perms = |bits: u8| -> String {
        let letter = |bit, letter| if bits & bit == 0 { '-' } else { letter };
        [letter(4, 'r'), letter(2, 'w'), letter(1, 'x')].iter().collect()
    };
    let mut entries = vec![format!("user::{}", perms(acl.user))];
    for (id, bits) in &acl.users {
        entries.push(format!("user:{}:{}", owner::user_name(*id), perms(*bits)));
    }
    entries.push(format!("group::{}", perms(acl.group)));
    for (id, bits) in &acl.groups {
        entries.push(format!("group:{}:{}", owner::group_name(*id), perms(*bits)));
    }
    if let Some(bits) = acl.mask {
        entries.push(format!("mask::{}", perms(bits)));
    }
    entries.push(format!("other::{}", perms(acl.other)));
    entries.join(",")
}
