//! Whether "not found" from the name service can be believed. The modules of systemd and SSSD also give that answer during an
//! outage, and a local account that is created then hides the real one for good.
//!
//! In this file, a *directory* is a directory service such as LDAP.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::UserError;
use crate::Run;
use crate::accounts::database::{self, Account, Database};
use crate::accounts::sshd;
use dsau_base::sys::process::{Argv, Command};

/// In the state directory: the names that a directory has provided, as lines `passwd NAME` and `group NAME`. A line
/// `shared NAME` stands for a local account whose home an account of the directory has used.
const FILE: &str = "directory-names";
pub(super) const SHARED: &str = "shared";
/// The sockets of the services behind nss-systemd(8).
const USERDB: &str = "/run/systemd/userdb";
/// A source of nsswitch.conf(5), the file that shows that it is set up, and the socket of its daemon.
const SERVICES: [(&str, &str, Option<&str>); 5] = [
    ("sss", "/etc/sssd/sssd.conf", Some("/var/lib/sss/pipes/nss")),
    ("ldap", "/etc/nslcd.conf", Some("/run/nslcd/socket")),
    ("ldap", "/etc/ldap.conf", None),
    ("winbind", "/etc/samba/smb.conf", None),
    ("nis", "/etc/yp.conf", None),
];

/// The database `passwd` or `group`, and a name in it.
pub(super) type Entry<'a> = (&'static str, &'a BString);

pub(super) struct Directory {
    nsswitch: String,
    path: PathBuf,
    known: BTreeSet<BString>,
}

fn line((database, name): Entry<'_>) -> BString {
    format!("{database} {name}").into()
}

/// Fails because the name service cannot be believed about `name`.
fn doubt(name: &BString, why: String) -> Result<(), UserError> {
    Err(UserError::Lookup {
        name: name.clone(),
        why,
    })
}

impl Directory {
    pub fn new(run: &Run<'_>) -> Directory {
        let paths = run.query.paths;
        let store = run.effects.state.store();
        let path = store
            .map_or_else(|| paths.state(), |store| store.dir().into())
            .join(FILE);
        let mut nsswitch = fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default();
        // Below `DSAU_ROOT`, only the local files count.
        if database::prefix(paths).is_some() {
            nsswitch.clear();
        }
        Directory {
            nsswitch,
            known: fs::read(&path).unwrap_or_default().lines().map(BString::from).collect(),
            path,
        }
    }

    /// The sources of a database besides the local file.
    fn sources(&self, database: &str) -> Vec<&str> {
        let mut sources = self.listed(database);
        // With `compat`, a line `+...` in the local file includes the sources of `passwd_compat` or `group_compat`, by default NIS.
        let includes = |text: Vec<u8>| text.lines().any(|line| line.starts_with(b"+"));
        if sources.contains(&"compat") && fs::read(Path::new("/etc").join(database)).is_ok_and(includes) {
            let behind = self.listed(&format!("{database}_compat"));
            sources.extend(if behind.is_empty() { vec!["nis"] } else { behind });
        }
        sources
    }

    fn listed(&self, database: &str) -> Vec<&str> {
        self.nsswitch
            .lines()
            .filter_map(|line| line.split('#').next()?.split_once(':'))
            .filter(|(name, _)| name.trim() == database)
            .flat_map(|(_, list)| list.split_whitespace())
            .filter(|word| *word != "files" && !word.contains(['[', ']']))
            .collect()
    }

    /// The network directories that are set up, with their sockets.
    fn services(&self, database: &str) -> Vec<(&'static str, Option<&'static str>)> {
        let sources = self.sources(database);
        SERVICES
            .iter()
            .filter(|(name, file, _)| sources.contains(name) && Path::new(file).exists())
            .map(|(name, _, socket)| (*name, *socket))
            .collect()
    }

    /// The names and home directories of the accounts of a directory that a local account hides, because they have its name or its user
    /// ID. If none is found, fails in two cases: the directory is known to be down, or it has had such an account before.
    pub fn hidden_by(&self, account: &Account) -> Result<Vec<(BString, BString)>, UserError> {
        let mut hidden = Vec::new();
        for source in self.sources("passwd").into_iter().filter(|source| *source != "compat") {
            let mut words = ["/usr/bin/getent", "-s", source, "passwd"].map(BString::from).to_vec();
            words.extend([account.name.clone(), account.uid.to_string().into()]);
            let mut command = Command::new(Argv::Direct(words));
            command.timeout = Some(sshd::TIMEOUT);
            let name = account.name.clone();
            let (_, lines) = sshd::output(&command).map_err(|why| UserError::Lookup { name, why })?;
            for line in lines {
                // SSSD can serve the local accounts too, and only those have `x` as their password field. Such a line with the name of the
                // account is the local account itself, so it is skipped.
                if let [name, password, _, _, _, home, _] = line.split_str(":").collect::<Vec<_>>()[..]
                    && !(source == "sss" && password == b"x" && name == account.name)
                {
                    hidden.push((name.into(), home.into()));
                }
            }
        }

        if hidden.is_empty() {
            if self.known.contains(&line((SHARED, &account.name))) {
                let file = self.path.display();
                let why = "the directory service had an account that uses its home, and does not answer for it";
                doubt(
                    &account.name,
                    format!(
                        "{why}; if it was deleted there, remove the line '{SHARED} {}' from {file}",
                        account.name
                    ),
                )?;
            }
            self.confirm_missing(("passwd", &account.name))?;
        }
        Ok(hidden)
    }

    /// Records that a directory service has provided a name.
    pub fn remember(&mut self, run: &Run<'_>, entry: Entry<'_>) -> Result<(), UserError> {
        let is_new = self.known.insert(line(entry));
        match run.effects.state.writable_store() {
            Some(store) if is_new => store
                .keep(FILE, &[&bstr::join("\n", &self.known), b"\n"])
                .map_err(UserError::file(&self.path)),
            _ => Ok(()),
        }
    }

    /// Fails if a name that was not found may exist all the same.
    pub fn confirm_missing(&self, entry: Entry<'_>) -> Result<(), UserError> {
        let (database, name) = entry;
        let sources = self.sources(database);
        if !sources.is_empty() && self.known.contains(&line(entry)) {
            let file = self.path.display();
            let hint = format!("if it was deleted there, remove its line from {file}");
            return doubt(
                name,
                format!("the directory service that provided it does not answer for it; {hint}"),
            );
        }

        // Every daemon that could know the name must be listening.
        let services = self.services(database);
        let mut sockets: Vec<PathBuf> = services
            .iter()
            .filter_map(|(_, socket)| socket.map(PathBuf::from))
            .collect();
        if sources.contains(&"systemd") {
            let entries = fs::read_dir(USERDB).into_iter().flatten().flatten();
            // systemd leaves its own sockets behind when their services are stopped. A dead socket of systemd thus proves no outage, and
            // is left out.
            sockets.extend(
                entries
                    .filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"io.systemd."))
                    .map(|entry| entry.path()),
            );
        }

        for socket in sockets {
            if let Err(error) = UnixStream::connect(&socket)
                && error.kind() != io::ErrorKind::PermissionDenied
            {
                return doubt(
                    name,
                    format!("no directory service listens on {}; start it", socket.display()),
                );
            }
        }
        Ok(())
    }

    /// Fails if an account that this host has never seen is probably one of a directory. `is_described`: the rule has more
    /// than keys.
    pub fn confirm_new(
        &self,
        database: &Database,
        name: &BString,
        home: &Path,
        uid: Option<u32>,
        is_described: bool,
    ) -> Result<(), UserError> {
        if let Some((service, _)) = self.services("passwd").first()
            && !is_described
        {
            let why = format!("{service} does not know it or is offline; add state=present for a local account");
            return doubt(name, why);
        }

        let owner = fs::metadata(home).ok().map(|meta| meta.uid());
        // A home whose owner is no local account, and is not the ID that the new one will get, points to an account of a directory.
        let is_unknown = |owner: u32| !database.has_uid(owner) && owner != uid.unwrap_or_else(|| database.next_uid());
        match owner {
            Some(owner) if is_unknown(owner) && !self.sources("passwd").is_empty() => {
                let home = home.display();
                let hint = format!("check the directory service, or set uid={owner} for a local account");
                doubt(
                    name,
                    format!("it was not found, but {home} belongs to the unknown user ID {owner}; {hint}"),
                )
            }
            _ => Ok(()),
        }
    }
}
