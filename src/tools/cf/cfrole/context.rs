//! What all commands share: the site, the library, and the wording of errors.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::TOOL;
use crate::tools::packaged::built_in_roles;
use dsau_base::diag::{Exit, Fail, Out, harmless};
use dsau_base::sys::Paths;
use dsau_base::text::{abridged, did_you_mean};
use dsau_master::{Master, NotMaster};
use dsau_policy::role_paths::ROLES;
use dsau_roles::{Change, Library, RECORD, Record, RoleError, Site, SiteRole};

pub(super) fn library(paths: &Paths) -> Library {
    Library::new(paths.role_library(), built_in_roles())
}

pub(super) struct Context {
    pub library: Library,
    /// The top of the site as messages name it: empty for the current directory. The error says why there is no master's tree either.
    dir: Result<PathBuf, NotMaster>,
}

impl Context {
    pub fn new(directory: Option<&Path>) -> Result<Context, Fail> {
        let paths = Paths::from_env();
        let start = directory.unwrap_or(Path::new("."));
        let real = start
            .canonicalize()
            .map_err(|error| Fail::usage(format!("cannot use {}", start.display())).because(error))?;

        // The work directory of an agent looks like a site, but each run overwrites its roles.
        let work = paths.work().canonicalize().ok();
        let is_site = |dir: &&Path| dir.join("inputs/cfagent.conf").exists() && Some(*dir) != work.as_deref();
        let dir = match (real.ancestors().find(is_site), directory) {
            (Some(top), _) if top == real => Ok(directory.unwrap_or(Path::new("")).into()),
            (Some(top), _) => Ok(top.into()),
            (None, Some(dir)) if dir.join(ROLES).is_dir() && work.as_ref() != Some(&real) => Ok(dir.into()),
            (None, Some(dir)) => {
                let fail = Fail::usage(format!("{} is not in a site", dir.display()));
                return Err(fail.hint("name the directory that has inputs and master_files"));
            }
            (None, None) => Master::find(&paths).map(|master| master.tree().into()),
        };
        Ok(Context {
            library: library(&paths),
            dir,
        })
    }

    /// `None` outside a site, on a machine that is not a master.
    pub fn optional_site(&self) -> Option<Site> {
        self.dir.as_deref().ok().map(Site::at)
    }

    pub fn site(&self) -> Result<Site, Fail> {
        self.optional_site().ok_or_else(|| {
            let fail = Fail::usage("the current directory is not in a site");
            let hint = "change to the directory that has inputs and master_files, or name it with -C";
            match self.dir {
                Err(why @ (NotMaster::NoAccess | NotMaster::Standby)) => fail.because(why).hint(hint),
                _ => fail.hint(hint),
            }
        })
    }

    /// A path of the site, as the user can type it.
    pub fn path(&self, below: &str) -> String {
        self.dir
            .as_deref()
            .unwrap_or(Path::new(""))
            .join(below)
            .display()
            .to_string()
    }

    /// Calls `visit` for the roles with these names, or without names for all that have a source. A failure is reported, and does not stop
    /// the others. Returns whether there was none.
    pub fn each_role(
        &self,
        site: &Site,
        names: &[String],
        verb: &str,
        mut visit: impl FnMut(&SiteRole) -> Result<(), RoleError>,
    ) -> bool {
        let is_named = !names.is_empty();
        let names = if is_named { Ok(role_names(names)) } else { site.names() };
        let names = match names {
            Ok(names) => names,
            Err(error) => {
                Fail::new(Exit::Failed, error).report(TOOL.name);
                return false;
            }
        };

        let mut is_complete = true;
        for name in names {
            let visited = site.role(&name, &self.library).and_then(|role| {
                let role = role.ok_or(RoleError::NotInSite)?;
                if is_named || role.check_updatable().is_ok() {
                    visit(&role)
                } else {
                    Ok(())
                }
            });
            if let Err(error) = visited {
                self.failure(verb, &name, error).report(TOOL.name);
                is_complete = false;
            }
        }
        is_complete
    }

    /// `cannot VERB NAME: ERROR`, with the files concerned and what to do.
    pub fn failure(&self, verb: &str, name: &str, error: RoleError) -> Fail {
        let exit = match error {
            RoleError::InvalidName | RoleError::Address { .. } | RoleError::NotFromGit => Exit::Usage,
            _ => Exit::Failed,
        };
        let mut fail =
            Fail::new(exit, printable(format!("cannot {verb} {name}"))).because(printable(error.to_string()));
        if let RoleError::Edited(edits) | RoleError::Conflict(edits) = &error {
            fail = edits.iter().fold(fail, |fail, edit| fail.show(&change_line(edit)));
        }
        self.hints(name, error)
            .into_iter()
            .fold(fail, |fail, hint| fail.hint(printable(hint)))
    }

    fn hints(&self, name: &str, error: RoleError) -> Vec<String> {
        let similar = |names: BTreeSet<String>| {
            let hint = did_you_mean(name.as_bytes(), names.iter().map(String::as_str));
            vec![hint.unwrap_or("'cfrole list' names the roles".into())]
        };
        let force = format!("'cfrole update --force {name}' saves the edited copy beside the role, and replaces it");
        let overrides = "your own values and golden files override a role without an edit; see cfroles(5)";

        let has_directory = || {
            self.optional_site()
                .is_some_and(|site| site.roles_dir().join(name).is_dir())
        };

        match error {
            RoleError::NotInLibrary | RoleError::NotInSite if has_directory() => {
                vec![format!(
                    "roles/{name} is a role only if it has a file role.cf, which may be empty"
                )]
            }
            RoleError::NotInLibrary => similar(self.library.names().unwrap_or_default()),
            RoleError::NotInSite => similar(
                self.optional_site()
                    .and_then(|site| site.names().ok())
                    .unwrap_or_default(),
            ),
            RoleError::Edited(_) => vec![
                format!("'cfrole update --merge {name}' keeps the edits, unless the update changes the same files"),
                force,
                overrides.into(),
            ],
            RoleError::Conflict(_) => vec![
                format!("'cfrole diff {name}' compares the files"),
                format!("merge each by hand, and then run 'cfrole update --resolved FILE {name}'"),
                force,
                overrides.into(),
            ],
            RoleError::Older { .. } | RoleError::NotDescendant { .. } => {
                vec![format!("'cfrole update --allow-older {name}' takes it nevertheless")]
            }
            RoleError::Exists(_) => vec![format!(
                "'cfrole update {name}' updates a copy, also from a new address with --git; to replace anything else, move it away first"
            )],
            RoleError::Own => vec![format!(
                "to replace it, move it out of the site, and run 'cfrole add {name}'"
            )],
            RoleError::Renamed(_) => vec![format!(
                "'cfrole diff {name}' shows the changes, which you can make by hand"
            )],
            RoleError::Link(_) => vec!["remove the link, and copy the roles with 'cfrole add'".into()],
            RoleError::Submodule => vec!["update it with git".into()],
            RoleError::InvalidRecord { .. } => {
                vec![format!(
                    "restore {RECORD} from git; a role of the library is also recognized without it"
                )]
            }
            RoleError::NotInRepository { found, .. } if !found.is_empty() => {
                vec![format!("it has roles in {}", abridged(&found))]
            }
            RoleError::NotInRepository { .. } if has_directory() => {
                vec![format!("if the role has moved, run 'cfrole update --path DIR {name}'")]
            }
            RoleError::NotInRepository { .. } => vec!["a role is a directory that has role.cf".into()],
            RoleError::TooLarge => vec!["large files belong in a download; see cfdownload(5)".into()],
            RoleError::ChangedMeanwhile => vec!["nothing was changed; run the command again".into()],
            RoleError::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                vec!["run this command as the owner of the site, or in a clone of your own".into()]
            }
            RoleError::Address { hint, .. } => Vec::from_iter(hint),
            RoleError::Fetch(error) => Vec::from_iter(error.hint),
            RoleError::Invalid(error) => Vec::from_iter(error.hint),
            _ => Vec::new(),
        }
    }
}

/// The names on a command line, each once. The shell completes a role to `roles/NAME/`, which is accepted too.
pub(super) fn role_names(words: &[String]) -> BTreeSet<String> {
    words.iter().map(|word| role_name(word).into()).collect()
}

pub(super) fn role_name(word: &str) -> &str {
    word.trim_prefix("roles/").trim_end_matches('/')
}

/// `library`, or the address with the ref after a `#`.
pub(super) fn source_of(record: &Record) -> String {
    match &record.git {
        None => "library".into(),
        Some(git) => match &git.reference {
            Some(reference) => format!("{}#{reference}", git.address),
            None => git.address.clone(),
        },
    }
}

/// Text from a role or a repository, which must not control the terminal.
pub(super) fn printable(text: impl AsRef<[u8]>) -> String {
    harmless(text.as_ref()).to_str_lossy().into()
}

pub(super) fn change_line((change, path): &(Change, BString)) -> String {
    format!("{change:<8}{}", printable(path))
}

/// Prints lines to standard output. [`Out`] keeps the error of its last flush for the exit status.
pub(super) fn print(lines: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    let mut out = Out::stdout();
    for line in lines {
        let _ = out.line(harmless(line.as_ref()));
    }
}
