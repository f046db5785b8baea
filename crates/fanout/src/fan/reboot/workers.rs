//! The turns of one batch, each on a thread of its own.
//!
//! A *turn* is the work on one host: its command, its reboot and the check of its health.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::remote::Remote;
use super::turn::Turn;
use super::{Access, Entry, Event};
use crate::fan::widest_window;

/// How many events may wait, which bounds the memory for output.
const QUEUE: usize = 256;
/// How often the observer is called when nothing happens.
const TICK: Duration = Duration::from_millis(200);

/// Gives each host its turn, as many at once as the window allows. `observe` gets the events that have come since its last call, each
/// with the index that is paired with its host in `batch`. Once it returns `Break`, no further turn begins.
pub fn run_batch(
    access: &Access<'_>,
    batch: &[(usize, Entry)],
    observe: &mut dyn FnMut(Vec<(usize, Event)>) -> ControlFlow<()>,
) -> io::Result<()> {
    let (sender, receiver) = mpsc::sync_channel(QUEUE);
    // Each turn has an event loop of its own, which needs descriptors too.
    let window = access.options.window.min(widest_window().div_ceil(2));
    let take_turn = |(index, entry): &(usize, Entry)| {
        let mut remote = Remote {
            access,
            entry,
            index: *index,
            events: &sender,
            began: Instant::now(),
            has_answered: false,
        };
        remote.send(Event::Began);

        let turn = Turn {
            machine: &mut remote,
            settings: access.settings,
            has_command: access.has_command(),
            progress: entry.progress.clone(),
        };
        let ending = turn.run();
        remote.send(Event::Ended(ending, remote.began.elapsed()));
    };
    thread::scope(|scope| {
        let mut waiting = VecDeque::from_iter(batch);
        let mut running = 0;
        while running > 0 || !waiting.is_empty() {
            while running < window
                && let Some(&next) = waiting.front()
            {
                match thread::Builder::new().spawn_scoped(scope, move || take_turn(next)) {
                    Ok(_) => running += 1,
                    Err(error) if running == 0 => return Err(error),
                    // No further thread can be started now. Try again while the running turns go on.
                    Err(_) => break,
                }
                waiting.pop_front();
            }

            // Wait for one event, and take those that are queued behind it.
            let first = receiver.recv_timeout(TICK);
            let events: Vec<_> = first.into_iter().chain(receiver.try_iter().take(QUEUE)).collect();
            running -= events
                .iter()
                .filter(|(_, event)| matches!(event, Event::Ended(..)))
                .count();
            if observe(events).is_break() {
                waiting.clear();
            }
        }
        Ok(())
    })
}
