//! Runs `cflink --keep` while this machine is the master and has hosts on the route ssh. In a cluster, the links thus follow the package.

use std::io;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use log::warn;

use dsau_base::sys::{Paths, child, parent_exit};
use dsau_master::Master;
use dsau_server::{LinkEnd, Server};
use dsau_transfer::keys::KeyStore;

/// The shortest time between two checks. It is below the interval at which the daemon wakes up.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Keeper {
    child: Option<Child>,
    checked: Option<Instant>,
    /// The last failure that was logged, which is not logged again.
    failure: Option<String>,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Keeper {
    /// Makes the next [`Keeper::supervise`] check at once.
    pub fn hurry(&mut self) {
        self.checked = None;
    }

    /// Starts or stops the keeper as needed. To be called from the main thread, with which it ends.
    pub fn supervise(&mut self, paths: &Paths, server: &Server) {
        if self.checked.is_some_and(|checked| checked.elapsed() < INTERVAL) {
            return;
        }
        self.checked = Some(Instant::now());

        let has_links = || {
            KeyStore::at(paths.ppkeys())
                .linked_hosts()
                .is_ok_and(|hosts| !hosts.is_empty())
        };
        // The link to the tree is the cheapest sign, and most machines are clients.
        if !paths.master().exists() || !has_links() || Master::find(paths).is_err() {
            return self.stop();
        }

        let failure = self.keep_running(paths, server).err().map(|error| error.to_string());
        if let Some(why) = failure.as_ref().filter(|why| self.failure.as_ref() != Some(why)) {
            warn!("the links of the route ssh are down: {why}");
        }
        self.failure = failure;
    }

    fn keep_running(&mut self, paths: &Paths, server: &Server) -> io::Result<()> {
        let ended = match &mut self.child {
            Some(child) => match child.try_wait()? {
                None => return Ok(()),
                ended => ended,
            },
            None => None,
        };
        self.child = None;

        dsau_link::login::private_dir(&paths.links())?;
        server.listen_for_links(paths, LinkEnd::Master)?;
        let mut command = Command::new(paths.opt().join("sbin/cflink"));
        parent_exit::kill_on_parent_exit(command.arg("--keep").stdin(Stdio::null()));
        self.child = Some(command.spawn()?);
        match ended {
            Some(status) => Err(io::Error::other(format!(
                "cflink has ended ({status}), and was started again"
            ))),
            None => Ok(()),
        }
    }

    fn stop(&mut self) {
        if let Some(mut keeper) = self.child.take() {
            // It keeps nothing that a kill could damage.
            let _ = child::kill(&mut keeper);
        }
    }
}
