//! Stops the units of a service.

use std::time::Duration;

use super::Systemd;
use crate::quiet_command::{Exit, Failed};
use crate::services::decisions::spec::key_of_name;
use crate::services::managers::family;
use crate::services::managers::history::History;
use crate::services::managers::unit::Unit;

impl Systemd {
    pub(super) fn stop(&self) -> Result<(), Failed> {
        self.outdate_daemons()?;
        let units = self.family.stoppable();
        self.systemctl("stop", units.filter(|unit| !unit.is_masked() || !unit.is_stopped()))?;
        self.check_stop_command()?;
        self.check_path_units()
    }

    /// Fails if the stop command of the unit has failed, which systemctl does not report. The run may have removed a file that it uses.
    fn check_stop_command(&self) -> Result<(), Failed> {
        let main = &self.family.main;
        if !self.spec.has_removals() || !main.is_active() {
            return Ok(());
        }
        if !family::show(&[main.id().into()], self.timeout)?
            .iter()
            .any(Unit::has_failed_stop)
        {
            return Ok(());
        }

        Err(Failed {
            exit: Exit::Status(1),
            output: vec!["its stop command has failed; name the files that it needs with watch=".into()],
        })
    }

    /// Before a socket stops: marks its daemons as outdated, because they keep its descriptors. The rule of such a daemon then restarts it.
    /// A daemon whose restart would start the socket again is left out.
    fn outdate_daemons(&self) -> Result<(), Failed> {
        let socket = &self.family.main;
        let dir = History::dir(&self.paths);
        let holds_socket = |daemon: &&Unit| socket.is_socket() && daemon.is_active() && !daemon.pulls_in(socket);
        for daemon in self.family.triggered_daemons().filter(holds_socket) {
            for key in daemon.names(&["Names"]).iter().filter_map(|name| key_of_name(name)) {
                let history = History {
                    outdated: Some(daemon.invocation().into()),
                    ..History::read(&dir, key)
                };
                history.write(&dir, key).map_err(|error| Failed {
                    exit: Exit::NotStarted(format!("cannot record the pending restart: {error}")),
                    output: Vec::new(),
                })?;
            }
        }
        Ok(())
    }

    /// After a stop: a path unit whose condition holds starts the service again at once.
    fn check_path_units(&self) -> Result<(), Failed> {
        let main = &self.family.main;
        let Some(path) = main
            .names(&["TriggeredBy"])
            .into_iter()
            .find(|name| name.ends_with(".path"))
        else {
            return Ok(());
        };

        std::thread::sleep(Duration::from_millis(500));
        if family::show(&[main.id().into()], self.timeout)?
            .iter()
            .all(Unit::is_stopped)
        {
            return Ok(());
        }

        Err(Failed {
            exit: Exit::Status(1),
            output: vec![format!("{path} has started it again; stop that unit first")],
        })
    }
}
