//! Says what a test is doing, and for how long it has run: in one line on a terminal, and otherwise in a line for each activity.

use std::io::{IsTerminal, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use dsau_base::diag::stderr_line;
use dsau_site_test::Observer;

/// Returns to the start of the line, and erases it.
const CLEAR: &str = "\r\x1b[K";
/// A longer activity is cut, because a line that wraps cannot be erased.
const MAX_CHARACTERS: usize = 64;

struct Line {
    start: Instant,
    /// `None` while no line is shown.
    activity: Option<String>,
}

impl Line {
    fn stamped(&self, activity: &str) -> String {
        let seconds = self.start.elapsed().as_secs();
        format!("[{}:{:02}] {activity}", seconds / 60, seconds % 60)
    }

    fn draw(&self) {
        if let Some(activity) = &self.activity {
            let _ = write!(std::io::stderr(), "{CLEAR}{}", self.stamped(activity));
        }
    }

    fn erase(&self) {
        if self.activity.is_some() {
            let _ = write!(std::io::stderr(), "{CLEAR}");
        }
    }
}

pub(super) struct Progress {
    line: Arc<Mutex<Line>>,
    is_terminal: bool,
}

fn lock(line: &Mutex<Line>) -> MutexGuard<'_, Line> {
    line.lock().unwrap_or_else(PoisonError::into_inner)
}

fn tick(line: &Weak<Mutex<Line>>) {
    while let Some(line) = line.upgrade() {
        lock(&line).draw();
        drop(line);
        std::thread::sleep(Duration::from_secs(1));
    }
}

impl Progress {
    pub fn start() -> Progress {
        let line = Arc::new(Mutex::new(Line {
            start: Instant::now(),
            activity: None,
        }));
        let is_terminal = std::io::stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb");
        if is_terminal {
            let line = Arc::downgrade(&line);
            std::thread::spawn(move || tick(&line));
        }
        Progress { line, is_terminal }
    }

    /// Erases the line until the next activity, so that something else can be printed.
    pub fn pause(&self) {
        let mut line = lock(&self.line);
        line.erase();
        line.activity = None;
    }
}

impl Observer for Progress {
    fn progress(&self, activity: &str) {
        let mut line = lock(&self.line);
        let printable = activity.chars().filter(|character| !character.is_control());
        if self.is_terminal {
            line.activity = Some(printable.take(MAX_CHARACTERS).collect());
            line.draw();
        } else {
            stderr_line(&format!("cftest: {}", line.stamped(&String::from_iter(printable))));
        }
    }

    fn note(&self, text: &str) {
        let line = lock(&self.line);
        line.erase();
        stderr_line(&format!("cftest: {text}"));
        line.draw();
    }
}
