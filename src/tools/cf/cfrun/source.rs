//! Takes the push lock, and determines the tree that a call pushes: the working tree, a checkout or an earlier revision.
//!
//! A push that has to wait for the lock *pins* its tree first: it takes a snapshot, so that edits made during the wait are not pushed.

use super::remote::job;
use super::{Options, operator, role, secret_commands};
use crate::tools::fan::master::enclosing_site;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_master::push::{Kind, Offer, Pace, Source, SourceError};
use dsau_master::{Master, PushLock, staging};

pub fn failed(error: SourceError) -> Fail {
    operator::failed(error.into())
}

/// The checkout for a master on another machine: that of `--from`, or else the one that has the current directory.
pub fn offer(options: &Options) -> Result<Offer, Fail> {
    let Some(dir) = options.from.clone().or_else(enclosing_site) else {
        return Err(
            Fail::usage("the current directory is not in a site of yours, so there is nothing to push")
                .hint("name a clone with --from, or have the hosts run their revisions with --no-freeze"),
        );
    };
    let mut offer = Offer::of(&dir).map_err(failed)?;
    if offer.has_secret_commands() {
        let dir = offer.directory();
        offer.set_command_outputs(secret_commands::run_all(&dir, &dir)?);
    }
    Ok(offer)
}

fn receive_checkout(master: &Master) -> Result<Source, Fail> {
    let not_received = |error| Fail::new(Exit::Failed, "cannot receive the checkout").because(error);
    let mut client = job::Client::open().map_err(not_received)?;
    let offer = client.offer().map_err(not_received)?;
    Source::upload(master, offer, &mut client).map_err(failed)
}

/// The error for an option that needs a master with staging. `master` is `None` if this call is not that of a master.
pub fn needs_staging(master: Option<&Master>, what: &str) -> Fail {
    let paths = Paths::from_env();
    match role::master(&paths) {
        // The error says where to run the command.
        Err(elsewhere) => elsewhere,
        Ok(_)
            if master.is_none()
                && !nix::unistd::geteuid().is_root()
                && paths.work() != paths.at("/var/opt/dsau/cfengine") =>
        {
            Fail::new(Exit::Failed, "only root can push or preview").hint("run this command with sudo")
        }
        Ok(_) => Fail::usage(what).hint("'csync_wizard --enable staging' on the master enables it"),
    }
}

/// What a call holds when its turn has come. A machine that is not a master has neither a source nor a lock.
#[derive(Default)]
pub struct Turn {
    pub source: Option<Source>,
    pub lock: Option<PushLock>,
    /// The lock could not be taken because writing to the master's records failed, so the push will not be in the history.
    pub is_unrecorded: bool,
}

/// Chooses the tree to push, and waits until no other push holds the lock.
pub fn take_turn(master: Option<&Master>, options: &Options, kind: Kind, pace: Pace) -> Result<Turn, Fail> {
    let is_staged = master.is_some_and(staging::is_enabled);
    if (options.from.is_some() || options.revision.is_some()) && !is_staged {
        return Err(needs_staging(
            master,
            "--from and --revision need a master with staging",
        ));
    }
    if job::is_relayed() && !is_staged {
        return Err(needs_staging(master, "--master needs a master with staging"));
    }

    let Some(master) = master else {
        return Ok(Turn::default());
    };

    // Only a push that freezes a new revision needs a tree. A rerun, a rollback and `--revision` use existing revisions.
    let freezes = is_staged && kind == Kind::Push && options.revision.is_none();
    let mut source = match &options.from {
        _ if freezes && job::is_relayed() => receive_checkout(master)?,
        Some(dir) => Source::checkout(master, dir).map_err(failed)?,
        None => Source::working_tree(master),
    };
    if freezes
        && !job::is_relayed()
        && let Some(site) = source.with_secret_commands()
    {
        source.command_outputs = secret_commands::run_all(site, source.dir())?;
    }

    let mut before_waiting = || {
        if freezes {
            source.pin(master).map_err(failed)
        } else {
            Ok(())
        }
    };
    let purpose = if pace == Pace::Preview { "preview" } else { "push" };
    let lock = role::lock(master, purpose, &mut before_waiting)?;

    if let Some(number) = options.revision {
        source = Source::revision(master, number).map_err(failed)?;
    }
    let is_unrecorded = lock.as_ref().is_err_and(operator::report_unrecorded);
    Ok(Turn {
        source: Some(source),
        is_unrecorded,
        lock: lock.ok(),
    })
}
