//! Questions that take yes or no, progress lines, and errors on the screen.

use dsau_setup::dialog::{Dialog, DialogError, Question};

use crate::error::WizardError;

pub(crate) trait Prompt: Dialog {
    /// Shows a text during a change. Errors are ignored, because a closed terminal must not interrupt the changes.
    fn note(&mut self, text: &str) {
        if let Err(DialogError::Io(error)) = self.say(text) {
            ::log::debug!("cannot print progress: {error}");
        }
    }

    /// Shows a text as [`Prompt::note`] does, unless the dialog is brief.
    fn progress(&mut self, text: &str) {
        if !self.is_brief() {
            self.note(text);
        }
    }

    fn report_error(&mut self, error: &WizardError) -> Result<(), WizardError> {
        self.say(&format!("\nERROR: {error}."))?;
        for hint in error.hints() {
            self.say(&format!("  hint: {hint}"))?;
        }
        Ok(())
    }

    fn ask_yes(&mut self, question: &Question) -> Result<bool, WizardError> {
        loop {
            let answer = self.ask(question)?;
            match dsau_setup::dialog::yes(&answer) {
                Some(yes) => return Ok(yes),
                None => self.say("Please answer y or n.")?,
            }
        }
    }
}

impl Prompt for dyn Dialog + '_ {}
