//! One run of the wizard at a time, and the rollback of a run that failed or was killed.

use std::fs::{self, File};

use dsau_base::sys::{DeferredSignals, lock};
use dsau_setup::backup::Backups;

use super::{SetupError, Wizard};
use crate::Error;
use crate::settings::RC_FILE;
use crate::store::Store;

const WORK_DIR: &str = "/var/opt/dsau/clog";

impl Wizard<'_> {
    fn backups(&self) -> Backups {
        Backups::at(self.paths.at(WORK_DIR).join("backups"))
    }

    /// Whether another run is under way. It may be waiting for a password.
    pub(super) fn is_busy(&self) -> bool {
        let file = File::open(self.paths.at(WORK_DIR).join("wizard.lock"));
        file.and_then(lock::is_held).unwrap_or(false)
    }

    /// Waits for other runs and rolls back an interrupted one. The lock lasts as long as the file is open.
    pub(super) fn begin(&mut self) -> Result<File, SetupError> {
        use std::os::unix::fs::OpenOptionsExt;
        let dir = self.paths.at(WORK_DIR);
        let lock = || {
            fs::create_dir_all(&dir)?;
            let file = File::options()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(dir.join("wizard.lock"))?;
            lock::exclusive(&file).map(|()| file)
        };
        let lock = lock().map_err(Error::io("lock", &dir))?;
        if self.backups().unfinished() {
            self.roll_back()?;
            self.say("The last run of clog_wizard was interrupted; its changes have been rolled back.")?;
        }
        Ok(lock)
    }

    /// Saves the settings and the host list, and restores them if `change` fails.
    pub(super) fn transact(
        &mut self,
        store: &Store,
        change: impl FnOnce(&mut Self) -> Result<(), SetupError>,
    ) -> Result<(), SetupError> {
        let backups = self.backups();
        let signals = DeferredSignals::new().map_err(Error::io("defer signals for", backups.dir()))?;
        let files = [
            ("rc.config.d_clog", self.paths.at(RC_FILE)),
            ("hosts", store.config("hosts")),
        ];
        let begun = backups.begin(&files.map(|(name, path)| (name.to_string(), path)));
        begun.map_err(Error::io("save the configuration in", backups.dir()))?;

        let result = match change(self) {
            Ok(()) => Ok(backups.finish().map_err(Error::io("write to", backups.dir()))?),
            Err(cause) => Err(match self.roll_back() {
                Ok(()) => cause,
                Err(rollback) => SetupError::Rollback {
                    cause: cause.into(),
                    rollback: rollback.into(),
                },
            }),
        };
        signals.release();
        result
    }

    fn roll_back(&mut self) -> Result<(), SetupError> {
        let backups = self.backups();
        let restore = || backups.read(None)?.iter().try_for_each(|file| file.put_back());
        restore().map_err(Error::io("restore the configuration from", backups.dir()))?;
        backups.finish().map_err(Error::io("write to", backups.dir()))?;
        // Apply the restored settings to the services. An error is ignored: if the services have made the run fail, they fail here too,
        // and that is reported already.
        let _ = self.on_this_host(&["services"]);
        Ok(())
    }
}
