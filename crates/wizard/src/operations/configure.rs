//! The run that configures clients of a master that is set up.

use dsau_base::sys::DeferredSignals;

use crate::clients::{install, resolve};
use crate::context::Wizard;
use crate::error::WizardError;
use crate::remote::fleet::Fleet;
use crate::role;
use crate::site::answers::{Action, Answers};
use crate::transaction::commit::set_up_run;
use crate::transaction::journal::Journal;
use crate::transaction::journal_copy;
use crate::transaction::run::Run;

/// Returns the completed run, and the names that cannot be used. The caller reports the clients that have failed.
pub(super) fn configure_clients<'w>(
    wizard: &mut Wizard<'w>,
    names: &[String],
) -> Result<(Run<'w>, Vec<String>), WizardError> {
    let (site, master) = role::require_master(wizard.env())?;
    let (members, unusable) = resolve::resolve_all(wizard.env(), wizard.dialog, names, &master, &site.clients)?;
    let mut fleet = Fleet::new(wizard.remote, members);
    install::probe_clients(wizard.env(), wizard.dialog, &wizard.options, &mut fleet)?;
    let mut run = Run {
        journal: Journal::default(),
        master,
        site,
        clients: fleet,
        nodes: Fleet::new(wizard.remote, Vec::new()),
        members: Vec::new(),
        policy_files: Vec::new(),
        own_first_run: None,
    };

    if run.clients.succeeded().next().is_some() {
        let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        wizard.dialog.detail("")?;
        let run_answers = Answers {
            action: Action::Add,
            policy_host: Some(run.master.name.clone()),
            clients: resolve::without_refused(wizard.env(), names, &unusable),
            package: None,
        };
        let is_running = run.site.running.is_some();
        run.journal = Journal::new(Some(run_answers), run.clients.succeeded_names(), is_running);
        journal_copy::name_members(wizard.paths, wizard.names, &mut run.journal)?;
        set_up_run(wizard.env(), wizard.dialog, &wizard.options, &mut run)?;
        deferred_signals.release();
    }
    Ok((run, unusable))
}
