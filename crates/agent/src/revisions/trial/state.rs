//! The life of a generation. No I/O and no clock: times are milliseconds since the epoch, and come with the events.

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// On trial, and a run is applying it or was killed.
    Running { timeout: Duration },
    /// On trial: it is reverted unless the master confirms it before the deadline.
    Waiting { timeout: Duration, deadline: i64 },
    /// It stays until the master withdraws it.
    #[default]
    Kept,
    /// It is being reverted. Whoever finds this state finishes that.
    Reverting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A run was served this generation; with a timeout, on trial.
    Served {
        timeout: Option<Duration>,
        is_pushed: bool,
    },
    /// A run was served another generation.
    Replaced,
    /// No run is applying it at this time.
    Idle(i64),
    Confirmed,
    Withdrawn,
}

impl State {
    /// The state of a generation that a run is served for the first time.
    pub fn first(timeout: Option<Duration>) -> State {
        timeout.map_or(State::Kept, |timeout| State::Running { timeout })
    }

    pub fn after(self, event: Event) -> State {
        use State::{Kept, Reverting, Running, Waiting};
        match (self, event) {
            (Reverting, _) | (_, Event::Withdrawn) => Reverting,
            (Kept, _) => Kept,
            (_, Event::Confirmed | Event::Served { timeout: None, .. }) => Kept,
            (_, Event::Replaced) => Reverting,
            (
                _,
                Event::Served {
                    timeout: Some(timeout),
                    is_pushed: true,
                },
            ) => Running { timeout },
            // A scheduled run neither ends nor extends a trial.
            (_, Event::Served { .. }) => self,
            (Running { timeout }, Event::Idle(now)) => Waiting {
                timeout,
                deadline: now.saturating_add(i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX)),
            },
            (Waiting { deadline, .. }, Event::Idle(now)) if now >= deadline => Reverting,
            (Waiting { .. }, Event::Idle(_)) => self,
        }
    }

    /// `None` unless it is on trial.
    pub fn timeout(self) -> Option<Duration> {
        match self {
            State::Running { timeout } | State::Waiting { timeout, .. } => Some(timeout),
            State::Kept | State::Reverting => None,
        }
    }

    pub fn is_on_trial(self) -> bool {
        self.timeout().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::State::{Kept, Reverting};
    use super::*;

    #[test]
    fn every_transition_is_as_listed() {
        let timeout = Duration::from_secs(1);
        let running = State::Running { timeout };
        let waiting = |deadline| State::Waiting { timeout, deadline };
        let served = |timeout, is_pushed| Event::Served { timeout, is_pushed };
        let states = [running, waiting(500), Kept, Reverting];
        for (event, next) in [
            (served(Some(timeout), true), [running, running, Kept, Reverting]),
            (served(Some(timeout), false), states),
            (served(None, true), [Kept, Kept, Kept, Reverting]),
            (served(None, false), [Kept, Kept, Kept, Reverting]),
            (Event::Replaced, [Reverting, Reverting, Kept, Reverting]),
            (Event::Idle(499), [waiting(1499), waiting(500), Kept, Reverting]),
            (Event::Idle(500), [waiting(1500), Reverting, Kept, Reverting]),
            (Event::Confirmed, [Kept, Kept, Kept, Reverting]),
            (Event::Withdrawn, [Reverting; 4]),
        ] {
            assert_eq!(states.map(|state| state.after(event)), next, "{event:?}");
        }
    }
}
