//! A push without staging: the hosts read the working tree, and the history is only a record.

use std::io;

use super::site::Checked;
use super::{Kind, Notice, Operator, Pace, Prepared, PushError, Replaced, Request, Source};
use crate::history::{Push, Retention};
use crate::staging::{PrivateFiles, Review};

impl Prepared<'_> {
    pub(super) fn prepare_live(
        &mut self,
        source: &Source,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        // The number of the push that a rollback returns to; 0 if this is no rollback.
        let restores = match request.kind {
            Kind::Rollback(to) => self.restore_live(to, request, operator)?,
            Kind::Push | Kind::Rerun => 0,
        };
        let replaced = Replaced::by_live_push(self.master, request);
        // The dry run of a rollback has not restored the working tree, so there is nothing to check.
        let is_dry_rollback = request.pace == Pace::Preview && restores > 0;
        if is_dry_rollback {
            return Ok(());
        }
        let checked = request.check(self.master, source, replaced.as_ref(), &[], operator)?;

        if request.pace != Pace::Preview {
            let entry = Push {
                restores,
                ..self.entry(source, request, operator)
            };
            if let Err(error) = self.record_live(entry, &checked, request, operator) {
                operator.tell(Notice::Unrecorded(&error));
            }
        }
        Ok(())
    }

    fn record_live(
        &mut self,
        entry: Push,
        checked: &Checked,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> io::Result<()> {
        let log = self.master.push_log()?;
        let before = log.newest()?;
        let frozen = log.freeze(Retention::History)?;
        drop(log);

        let mut review = Review::of_modes(&before, &frozen, &PrivateFiles::read(self.master)?);
        review.opened(|paths| checked.stay_private(request, paths));
        operator.tell(Notice::Review(&review));
        PrivateFiles::remember(self.master, &frozen, &review, checked.closed_by_rules().cloned())?;

        let left = before.left_on_clients(&frozen);
        if !left.is_empty() {
            operator.tell(Notice::LeftOnClients(&left));
        }
        self.record(entry, &frozen).map(drop)
    }
}
