//! One state of the cluster for the steps of a start that follow each other at once. Each call of crm_mon(8) evaluates all packages, and
//! many start together after the loss of a node.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use super::{Engine, EngineError, EngineState, LocalRunner};

/// A step that has waited, as for a dependency or for another node, is followed by a new state.
const MAX_AGE: Duration = Duration::from_millis(500);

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
