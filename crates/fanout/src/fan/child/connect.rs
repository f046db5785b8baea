//! The steps from a new connection over its control master to a session on it.

use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Instant;

use super::{Child, Step, log_pipe};
use crate::fan::job::Job;
use crate::fan::pipes::OutputPipe;
use crate::ssh::multiplex::MasterSetup;
use crate::ssh::multiplex::master::{ControlMaster, PendingConnection};
use crate::ssh::{Launch, MuxTarget};
use dsau_base::sys;

impl Child {
    pub(super) fn connecting(
        index: usize,
        attempt: u32,
        launch: &Arc<Launch>,
        setup: &MasterSetup,
        own_group: bool,
    ) -> io::Result<Self> {
        let step = Step::Connecting(PendingConnection::start(setup)?);
        let over_ssh = true;
        let mut child = Self::new(index, attempt, step, over_ssh);
        child.launch = Some(Arc::clone(launch));
        child.own_group = own_group;
        Ok(child)
    }

    /// Starts the ssh that logs in on the connection and becomes the master.
    fn log_in(&self, target: &MuxTarget, setup: &MasterSetup, connection: TcpStream) -> io::Result<Self> {
        let socket = ControlMaster::temporary_socket(&target.socket);
        let (log, end, path) = log_pipe()?;
        let mut argv = setup.command(&socket).into_iter();
        let mut command = Command::new(argv.next().unwrap_or_default());
        command.arg("-E").arg(path).args(argv).stderr(Stdio::piped());

        let stdio = || io::Result::Ok(Stdio::from(OwnedFd::from(connection.try_clone()?)));
        command.stdin(stdio()?).stdout(stdio()?);
        let mut process = if self.own_group {
            sys::spawn_group(&mut command)?
        } else {
            command.spawn()?
        };
        let stderr = process
            .stderr
            .take()
            .map(|err| OutputPipe::new(err.into()))
            .transpose()?;

        let master = ControlMaster::new(process, connection, socket, &target.socket);
        let over_ssh = true;
        let mut child = Self::new(self.job, self.attempt, Step::LoggingIn(master), over_ssh);
        child.stderr = stderr;
        child.ssh_log = Some(log);
        child.log_end = Some(end);
        child.launch.clone_from(&self.launch);
        Ok(child)
    }

    /// Takes the next step if the present one is complete: connect, log in, open the session. `any_exited` is as in
    /// [`Child::exit`]. When this fails, nothing was started on the host.
    pub fn advance(&mut self, job: &Job, any_exited: bool, now: Instant) -> io::Result<()> {
        if self.stopping() {
            return Ok(());
        }
        let Some(launch) = self.launch.clone() else {
            return Ok(());
        };
        let Some(target) = &launch.mux else { return Ok(()) };
        let Some(setup) = &target.master else { return Ok(()) };

        let next = match &mut self.step {
            Step::Connecting(pending) => match pending.result(now) {
                // Still connecting.
                None => return Ok(()),
                Some(Some(connection)) => self.log_in(target, setup, connection)?,
                // The connection has failed. Let ssh try by itself: it knows further ways to connect, and says what is wrong.
                Some(None) => Self::with_master(self.job, job, self.attempt, &launch, self.own_group)?,
            },
            Step::LoggingIn(_) if !any_exited => return Ok(()),
            Step::LoggingIn(master) => {
                let Some((socket, connection)) = master.ready() else {
                    return Ok(());
                };
                let target = MuxTarget {
                    socket,
                    ..target.clone()
                };
                let mut child = Self::session(self.job, job, self.attempt, &target)?;
                child.connection = Some(connection);
                child
            }
            Step::Process(_) | Step::Session(_) => return Ok(()),
        };

        // The time-out counts from the first step.
        let started = self.started;
        *self = next;
        self.started = started;
        Ok(())
    }
}
