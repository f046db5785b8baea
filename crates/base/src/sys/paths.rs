//! All paths of an installation; their manual pages list them under FILES. `DSAU_ROOT` puts them below another directory, for
//! tests.

use std::path::{Path, PathBuf};

/// The places of one installation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    root: PathBuf,
}

impl Default for Paths {
    fn default() -> Self {
        Paths::from_env()
    }
}

impl Paths {
    /// Paths under `/`, or under `DSAU_ROOT` when that is an absolute path.
    pub fn from_env() -> Self {
        match std::env::var_os("DSAU_ROOT") {
            Some(root) if Path::new(&root).is_absolute() => Paths::under(root),
            _ => Paths::under("/"),
        }
    }

    /// Paths under the given prefix.
    pub fn under(root: impl Into<PathBuf>) -> Self {
        Paths { root: root.into() }
    }

    /// An absolute path of the manuals, under the prefix.
    pub fn at(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }

    /// `/opt/dsau`.
    pub fn opt(&self) -> PathBuf {
        self.at("/opt/dsau")
    }

    /// The policy templates.
    pub fn templates(&self) -> PathBuf {
        self.at("/opt/dsau/share/cfengine/templates")
    }

    /// The library of roles.
    pub fn role_library(&self) -> PathBuf {
        self.at("/opt/dsau/share/roles")
    }

    /// The work directory; `$HOME/.cfagent` for users other than root.
    pub fn work(&self) -> PathBuf {
        if self.root == Path::new("/")
            && !nix::unistd::geteuid().is_root()
            && let Some(home) = std::env::var_os("HOME")
        {
            return PathBuf::from(home).join(".cfagent");
        }
        self.at("/var/opt/dsau/cfengine")
    }

    /// The policy of this machine; an absolute `CFINPUTS` overrides the path.
    pub fn inputs(&self) -> PathBuf {
        match std::env::var_os("CFINPUTS") {
            Some(dir) if Path::new(&dir).is_absolute() => PathBuf::from(dir),
            _ => self.work().join("inputs"),
        }
    }

    /// The policy that the administrator edits. On a master it is in the tree that is served, and [`Paths::inputs`] is only a copy.
    pub fn edited_inputs(&self) -> PathBuf {
        let master = self.master().join("inputs");
        // The master's tree counts only for the system's own policy: not in a user's work directory, and not if CFINPUTS is set.
        let is_system = self.work() == self.at("/var/opt/dsau/cfengine") && std::env::var_os("CFINPUTS").is_none();
        if is_system && master.join("cfagent.conf").is_file() {
            master
        } else {
            self.inputs()
        }
    }

    /// The `cfrun.hosts` of this machine, or the path where it belongs.
    pub fn cfrun_hosts(&self) -> PathBuf {
        let usual = [self.edited_inputs(), self.inputs(), self.master().join("inputs")];
        usual
            .into_iter()
            .map(|dir| dir.join("cfrun.hosts"))
            .find(|file| file.exists())
            .unwrap_or_else(|| self.inputs().join("cfrun.hosts"))
    }

    /// The output of agent runs that cfexecd started.
    pub fn outputs(&self) -> PathBuf {
        self.work().join("outputs")
    }

    /// The keys: our own and those of trusted hosts.
    pub fn ppkeys(&self) -> PathBuf {
        self.work().join("ppkeys")
    }

    /// Copies of the programs.
    pub fn work_bin(&self) -> PathBuf {
        self.work().join("bin")
    }

    /// The address at which this host has last reached its master.
    pub fn master_address(&self) -> PathBuf {
        self.work().join("master-address")
    }

    /// On a host on the route ssh: the home of the link's account, and the sockets of the link.
    pub fn link(&self) -> PathBuf {
        // The relay is not root, so this does not depend on the user.
        self.at("/var/opt/dsau/cfengine/link")
    }

    /// On a master: the sockets of its links, and the files that ssh reads for them.
    pub fn links(&self) -> PathBuf {
        self.state().join("links")
    }

    /// The last known full name of this host.
    pub fn host_name(&self) -> PathBuf {
        self.work().join("host-name")
    }

    /// Locks, digests, persistent classes.
    pub fn state(&self) -> PathBuf {
        self.work().join("state")
    }

    /// History and revisions of a single master.
    pub fn records(&self) -> PathBuf {
        self.at("/var/opt/dsau/cfengine/records")
    }

    /// The originals of adopted files.
    pub fn adopted(&self) -> PathBuf {
        self.work().join("adopted")
    }

    /// Backups of csync_wizard.
    pub fn backups(&self) -> PathBuf {
        self.work().join("backups")
    }

    /// The answers of the last run of csync_wizard.
    pub fn wizard_answers(&self) -> PathBuf {
        self.work().join("tmpdir/csync_wizard_input.txt")
    }

    /// The tree that a standalone master serves: policy and golden files.
    pub fn master(&self) -> PathBuf {
        self.at("/var/opt/dsau/cfengine_master")
    }

    /// Whether this machine is a container of cftest(1), whose image has the file.
    pub fn is_test_host(&self) -> bool {
        self.at("/opt/cftest/test-host").exists()
    }

    /// The start variables of cfservd.
    pub fn rc_cfservd(&self) -> PathBuf {
        self.at("/etc/rc.config.d/cfservd")
    }

    /// Start and stop scripts.
    pub fn init_d(&self) -> PathBuf {
        self.at("/sbin/init.d")
    }

    /// Pid files of the daemons.
    pub fn pid_file(&self, daemon: &str) -> PathBuf {
        self.work().join(format!("{daemon}.pid"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_below_the_prefix() {
        let paths = Paths::under("/lab/h1");
        assert_eq!(paths.ppkeys(), Path::new("/lab/h1/var/opt/dsau/cfengine/ppkeys"));
        assert_eq!(
            paths.templates(),
            Path::new("/lab/h1/opt/dsau/share/cfengine/templates")
        );
        assert_eq!(
            paths.wizard_answers(),
            Path::new("/lab/h1/var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt")
        );
    }
}
