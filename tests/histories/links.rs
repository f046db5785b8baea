//! Watches the links of the built releases of a host during a step. The kernel reports every change of a link, however short it lasts.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use crate::tree::APPLICATIONS;

const POLL: Duration = Duration::from_millis(5);

#[derive(Clone, Debug, PartialEq)]
pub enum LinkEvent {
    Removed,
    /// The link was replaced, and leads to a release that is built.
    Switched,
    SwitchedToPart,
}

/// Whether the link of an application leads to a release that lacks the result of its build.
fn is_broken(root: &Path, application: &str) -> bool {
    let link = root.join("opt").join(application);
    let Ok(target) = link.read_link() else { return false };
    let is_built = root.join(target.strip_prefix("/").unwrap()).join("built").exists();
    // A release that the link has left since may be gone.
    !is_built && link.read_link().is_ok_and(|now| now == target)
}

/// Does the work, and returns what has happened to the links below each of the roots meanwhile.
pub fn watch<T>(roots: [&Path; 2], work: impl FnOnce() -> T) -> (T, [Vec<(&'static str, LinkEvent)>; 2]) {
    let removal = AddWatchFlags::IN_DELETE | AddWatchFlags::IN_MOVED_FROM;
    let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).unwrap();
    let flags = removal | AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO;
    let watches = roots.map(|root| inotify.add_watch(&root.join("opt"), flags).unwrap());

    let is_done = AtomicBool::new(false);
    let follow = || {
        let mut all = [Vec::new(), Vec::new()];
        loop {
            let was_done = is_done.load(Ordering::SeqCst);
            let Ok(events) = inotify.read_events() else {
                if was_done {
                    return all;
                }
                thread::sleep(POLL);
                continue;
            };
            for event in events {
                let name = event.name.unwrap_or_default();
                let Some(application) = APPLICATIONS.into_iter().find(|application| name == *application) else {
                    continue;
                };
                let host = usize::from(event.wd == watches[1]);
                let what = if event.mask.intersects(removal) {
                    LinkEvent::Removed
                } else if is_broken(roots[host], application) {
                    LinkEvent::SwitchedToPart
                } else {
                    LinkEvent::Switched
                };
                all[host].push((application, what));
            }
        }
    };

    thread::scope(|scope| {
        let follower = scope.spawn(follow);
        // The follower must also end if the work panics.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_done.store(true, Ordering::SeqCst);
        let events = follower.join().unwrap();
        (result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)), events)
    })
}
