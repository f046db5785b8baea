//! Trust from this machine to each host: test, pin host keys, install the key, test again.

use std::io;

use super::{Setup, SetupOutcome, cause};
use crate::fan::State;
use crate::ssh::Cause;

impl Setup<'_> {
    /// Does what each host still needs. `report_success`: also print hosts that are set up.
    pub fn set_up_hosts(&mut self, report_success: bool) -> io::Result<()> {
        let all: Vec<usize> = (0..self.hosts.len()).collect();
        let mut states = self.check(&all)?;
        for (&index, state) in all.iter().zip(&states) {
            if state.is_ok() {
                self.results[index] = Some(SetupOutcome::Already);
            }
        }

        let with_cause = |states: &[State], wanted: Cause| -> Vec<usize> {
            all.iter()
                .copied()
                .filter(|&index| cause(&states[index]) == Some(wanted))
                .collect()
        };
        // An unknown host may be pinned under its other name, with or without the domain.
        let unknown = with_cause(&states, Cause::HostKeyUnknown);
        if !unknown.is_empty() {
            let pinned = self.take_from_other_names(&unknown)?;
            self.check_pinned(&pinned, &mut states)?;
        }

        // The keys of the remaining hosts must be fetched and confirmed.
        let mut to_pin = with_cause(&states, Cause::HostKeyUnknown);
        if self.options.replace_keys {
            to_pin.extend(with_cause(&states, Cause::HostKeyChanged));
        }
        to_pin.retain(|index| self.results[*index].is_none());
        if !to_pin.is_empty() {
            let pinned = self.pin(&to_pin)?;
            self.check_pinned(&pinned, &mut states)?;
        }

        // Hosts that refuse our key get it installed. Any other failure is final.
        let mut refused = Vec::new();
        for (&index, state) in all.iter().zip(&states) {
            if self.results[index].is_some() {
                continue;
            }
            self.results[index] = match (cause(state), state) {
                (Some(Cause::Auth), State::Unreachable(trouble)) => {
                    refused.push((index, trouble.said.clone()));
                    None
                }
                (Some(Cause::HostKeyChanged), _) => Some(SetupOutcome::Failed(self.key_changed_message(index))),
                (_, other) => Some(SetupOutcome::Failed(other.to_string())),
            };
        }

        self.install(refused)?;
        if self.options.small_files && !self.cancelled {
            self.move_keys()?;
        }
        if !self.cancelled {
            self.pin_other_names(&self.good_hosts())?;
        }

        self.print_results(report_success)
    }

    fn print_results(&mut self, report_success: bool) -> io::Result<()> {
        for index in 0..self.hosts.len() {
            match self.results[index].clone() {
                Some(SetupOutcome::Failed(why)) => self.failure(index, &why)?,
                Some(SetupOutcome::Already) if report_success => self.say(index, "already set up")?,
                Some(SetupOutcome::Moved) if report_success => {
                    self.say(
                        index,
                        "already set up; its host key was moved to a separate known_hosts file",
                    )?;
                }
                Some(SetupOutcome::Done) if report_success => self.say(index, "set up")?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Tries hosts again whose keys have just been pinned.
    fn check_pinned(&mut self, pinned: &[usize], states: &mut [State]) -> io::Result<()> {
        for (&index, state) in pinned.iter().zip(self.check(pinned)?) {
            if state.is_ok() {
                self.results[index] = Some(SetupOutcome::Done);
            }
            states[index] = state;
        }
        Ok(())
    }
}
