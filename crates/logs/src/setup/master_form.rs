//! Takes the collector along when the master of csync becomes a package, or a single machine again. The key, the host list and the
//! cursors move with the logs, so collection continues where it has stopped.

use dsau_base::rcconf;

use super::package::{is_mount_point, write_limits};
use super::relocation::{self, Obstacle};
use super::{Server, SetupError, Wizard, host};
use crate::Error;
use crate::settings::{RC_FILE, Settings};
use crate::store::Store;

const REPLACE_DIRECTORY: &str = include_str!("replace_directory.sh");

impl Wizard<'_> {
    /// This machine's local log directory, if it is still in use although the master has become a cluster package.
    pub fn store_beside_package(&self) -> Result<Option<Store>, SetupError> {
        let Some(shared) = &self.master_dir else {
            return Ok(None);
        };
        let own = Store::at(Settings::load(self.paths)?.dir(self.paths));
        // With the package clog, the configured directory belongs to that package and is not local.
        let is_beside = own.dir() != self.paths.at(shared) && own.is_in_use() && !self.has_package()?;
        Ok(is_beside.then_some(own))
    }

    /// Hands the logs in `own`, this machine's local log directory, to the package csync, which runs here. If they cannot move, this
    /// machine keeps collecting.
    pub fn move_into_package(&mut self, own: &Store) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let dir = self.master_dir.clone().ok_or(SetupError::NotMember)?;
        let shared = Store::at(self.paths.at(&dir));
        let own_dir = own.dir().display();

        if !shared.dir().parent().is_some_and(is_mount_point) {
            return self.keep_beside_package(own, "the file system of the package is not mounted here");
        }

        // The package has a log directory from earlier. This machine's own collector is stopped, because two collectors would take each
        // other's lines from the spools of the hosts.
        if shared.is_in_use() {
            self.run_server(false)?;
            return self.say(&format!(
                "The package has its earlier logs in {dir}, and continues there. The logs of this system alone remain in {own_dir}; \
                 'clog -D {own_dir}' searches them."
            ));
        }

        if let Some(obstacle) = relocation::obstacle(own, &shared)? {
            return self.keep_beside_package(own, &obstacle.to_string());
        }

        self.say(&format!("Moving the logs from {own_dir} to {dir}."))?;
        self.run_server(false)?;
        if let Err(error) = relocation::relocate(own, &shared) {
            // Unless the copy was completed, the logs are still here, and this machine goes on collecting.
            if !shared.is_in_use() {
                self.run_server(true)?;
            }
            return Err(error);
        }

        self.set("CLOG_DIR", &dir)?;

        // No new limit is set, because it would remove logs earlier than before.
        if !shared.config("limits").exists() {
            write_limits(&shared, &Settings::load(self.paths)?)?;
        }
        self.mention_limits_file(&shared)
    }

    /// Keeps collecting into `own`, also after an interrupted move, and says why.
    pub fn keep_beside_package(&mut self, own: &Store, reason: &str) -> Result<(), SetupError> {
        self.run_server(true)?;
        self.say(&format!("The logs remain in {}: {reason}.", own.dir().display()))
    }

    /// Moves the logs from `dir`, on the mounted file system of a deleted package, to the default directory. If they cannot move,
    /// returns why.
    pub fn move_out_of_package(&mut self, dir: &str) -> Result<Option<Obstacle>, SetupError> {
        let _lock = self.begin()?;
        let Ok(shared) = Store::open(self.paths.at(dir)) else {
            return Ok(None);
        };
        let own = Store::at(Settings::default().dir(self.paths));
        if let Some(obstacle) = relocation::obstacle(&shared, &own)? {
            return Ok(Some(obstacle));
        }

        self.say(&format!("Moving the logs from {dir} to {}.", own.dir().display()))?;
        relocation::relocate(&shared, &own)?;
        self.mention_limits_file(&own)?;
        Ok(None)
    }

    /// Makes all members use the default directory instead of `dir`, which is now below an empty mount point. If the default
    /// directory has hosts, this machine collects from them.
    pub fn collect_without_package(&mut self, dir: &str) -> Result<(), SetupError> {
        let default = Settings::default().dir.to_string_lossy().into_owned();
        let mut others = self.members()?;
        others.retain(|member| !host::is_own(&member.name));
        let outputs = self.run_on(&others, REPLACE_DIRECTORY, &[dir, &default], || Ok(String::new()));
        for (member, output) in others.iter().zip(outputs) {
            if let Err(error) = output {
                let name = &member.name;
                self.say(&format!(
                    "Warning: {name}: set CLOG_DIR={default} in {RC_FILE} there: {error}"
                ))?;
            }
        }

        // This machine's `CLOG_DIR` is changed last. As long as it names the package's directory, the next run takes up the move again.
        if Store::at(self.paths.at(&default)).is_in_use() {
            self.set_up(Server {
                dir: Some(default),
                ..Server::default()
            })
        } else {
            self.set("CLOG_DIR", &default)
        }
    }

    /// Starts or stops clogd.service, now and at boot.
    fn run_server(&self, is_on: bool) -> Result<(), SetupError> {
        self.set("CLOG_SERVER", if is_on { "1" } else { "0" })?;
        self.on_this_host(&["services"]).map(drop)
    }

    fn set(&self, key: &str, value: &str) -> Result<(), SetupError> {
        rcconf::set_in_file(&self.paths.at(RC_FILE), key, value).map_err(Error::from)?;
        Ok(())
    }

    fn mention_limits_file(&mut self, store: &Store) -> Result<(), SetupError> {
        let limits = store.config("limits");
        if !limits.exists() {
            return Ok(());
        }
        self.say(&format!("{} has the limits of their age and size.", limits.display()))
    }
}
