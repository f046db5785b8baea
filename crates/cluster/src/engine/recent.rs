//! A short-lived cache of the cluster's state, shared by the consecutive steps of a package's start. Each call of crm_mon(8) evaluates
//! all packages, and many of them start together after the loss of a node.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use super::{Engine, EngineError, EngineState, LocalRunner};

/// This is short, so that the state is read again after a step that has waited, as for a dependency or for another node.
const MAX_AGE: Duration = Duration::from_millis(500);

/// The state that was read last, and when.
#[derive(Default)]
pub struct RecentState(RefCell<Option<(Instant, EngineState)>>);

impl RecentState {
    pub(crate) fn get(&self) -> Result<EngineState, EngineError> {
        if let Some((read, state)) = &*self.0.borrow()
            && read.elapsed() < MAX_AGE
        {
            return Ok(state.clone());
        }
        let state = Engine::new(&LocalRunner).state()?;
        self.0.replace(Some((Instant::now(), state.clone())));
        Ok(state)
    }
}
