//! The reasons for which a tree is not pushed, each with its remedy.

use std::fmt;

use bstr::BString;

use dsau_policy::UnreadImport;
use dsau_policy::role_paths::RolePath;

/// A doubt about who may read a directory of `master_files`. It displays as the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AudienceRefusal {
    /// The name in `master_files`, or `roles/NAME`.
    pub directory: BString,
    pub(super) cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The directory has this private file, and a name that the master cannot attribute.
    UnknownOwner(BString),
    /// The directory may be that of a group which this import defines.
    UnreadImport(UnreadImport),
    /// Membership of its group depends on a variable in the name of an import.
    VariableImport,
    /// Its group may exclude this host by a name that the master does not know.
    NamelessHost(String),
    /// It is declared public, but belongs to a host or group.
    Contradiction,
}

impl fmt::Display for AudienceRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (directory, path) = match RolePath::of(&self.directory) {
            Some(path) => (path.role.into(), self.directory.to_string()),
            None => (self.directory.clone(), format!("master_files/{}", self.directory)),
        };
        let doubt = format!("cannot determine who may read {path}");
        match &self.cause {
            Cause::UnknownOwner(file) if file.starts_with(b"values/") => write!(
                f,
                "cannot determine who may read {file}: it is private, and {directory} is not a known host or group"
            ),
            Cause::UnknownOwner(file) => write!(
                f,
                "{doubt}: {file} is private, and {directory} is not a known host or group"
            ),
            Cause::UnreadImport(UnreadImport { name, place }) => {
                write!(f, "{doubt}: {place}: cannot read the import {name}")
            }
            Cause::VariableImport => write!(
                f,
                "{doubt}: the group {directory} depends on a variable that only the hosts can evaluate"
            ),
            Cause::NamelessHost(host) => write!(
                f,
                "{doubt}: the group {directory} depends on the name of {host}, which is unknown"
            ),
            Cause::Contradiction => write!(f, "{path} is in PublicDirectories, but belongs to a host or group"),
        }
    }
}

impl AudienceRefusal {
    /// The remedy.
    pub fn hint(&self) -> String {
        let directory = &self.directory;
        let declare = format!(
            "if every host may read the directory, set 'PublicDirectories = ( {directory} )' under 'control: any::'"
        );
        match &self.cause {
            Cause::UnknownOwner(_) => {
                format!("list the host by this name in cfrun.hosts, or define the group in 'classes:'; {declare}")
            }
            Cause::UnreadImport(_) => {
                format!("put the imported file into inputs, not behind a link that leaves the tree; {declare}")
            }
            Cause::VariableImport => {
                "name the members of the group, or define it in a file that is imported by a fixed name".into()
            }
            Cause::NamelessHost(_) => {
                "list the host by its name in cfrun.hosts, or give its address a name in DNS or /etc/hosts".into()
            }
            Cause::Contradiction => "remove it from PublicDirectories, or rename the directory".into(),
        }
    }
}
