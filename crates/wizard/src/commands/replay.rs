//! Runs the wizard without questions, with answers from a file (`-f`) or from the clients on the command line.

use dsau_base::diag::Exit;
use dsau_setup::dialog::fold;

use crate::cluster::requirements::require_owner;
use crate::context::Wizard;
use crate::dialog::text;
use crate::error::{WizardError, first_failure};
use crate::names::own_name;
use crate::operations::dispatch;
use crate::operations::recover::recover;
use crate::site::answers::{Action, Answers};
use crate::site::local;

impl Wizard<'_> {
    /// Executes recorded answers without questions (`-f`). After an error the master is as before.
    pub fn replay(&mut self, answers: &Answers) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let own = own_name(self.names)?;
        self.dialog.detail(&fold(&text::querying(&own)))?;
        let recovery_exit = recover(self)?;
        require_owner(self.env())?;
        self.dialog.detail("")?;
        if answers.action == Action::Master && answers.package.is_none() {
            self.dialog.detail(&fold(&text::configured_on(&own)))?;
        }
        Ok(first_failure(dispatch::execute(self, answers)?, recovery_exit))
    }
}
