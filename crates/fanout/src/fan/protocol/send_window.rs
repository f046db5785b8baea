//! Flow control: how many bytes may be sent that the command has not read yet.
//!
//! sshd buffers what the command has not read, up to 2 MiB (the window of an SSH channel), and copies that buffer for each
//! packet that arrives. With a full buffer this costs the host more than the rest of a copy: 230 MB of memory traffic for
//! each connection. So the sender stays only a little ahead of the progress that the command reports. A larger window is faster only
//! over a long round trip. The round trip is unknown, so the window grows as long as that raises the speed.

use std::time::Instant;

/// The first and smallest window, in bytes.
pub const MIN_WINDOW: u64 = 512 << 10;

/// The largest window, in bytes: sshd accepts no more.
const MAX_WINDOW: u64 = 2 << 20;

/// How many bytes are sent before the first measurement: a shorter copy does not gain by it.
const FIRST_TRIAL: u64 = 4 << 20;

/// How many bytes are sent between two trials of a larger window.
const NEXT_TRIAL: u64 = 32 << 20;

/// The progress of the reader and the present window, both in bytes.
#[derive(Debug)]
pub struct SendWindow {
    read: u64,
    size: u64,
    /// The next measurement begins when this much is read.
    measure_from: u64,
    /// Where and when the present measurement began.
    since: Option<(u64, Instant)>,
    /// In bytes a second. It is set only during a *trial*: while a window that has just been doubled is measured.
    speed_with_half_window: Option<u64>,
}

impl Default for SendWindow {
    fn default() -> Self {
        SendWindow {
            read: 0,
            size: MIN_WINDOW,
            measure_from: FIRST_TRIAL,
            since: None,
            speed_with_half_window: None,
        }
    }
}

impl SendWindow {
    /// The command reports that it has read this many more bytes.
    pub fn acknowledge(&mut self, bytes: u64, now: Instant) {
        self.read = self.read.saturating_add(bytes);
        match self.since {
            None if self.read >= self.measure_from => self.since = Some((self.read, now)),
            // A measurement ends when two windows have been read since it began.
            Some((at, since)) if self.read - at >= 2 * self.size => {
                let took = now.saturating_duration_since(since).as_micros().max(1);
                let speed = u128::from(self.read - at) * 1_000_000 / took;
                self.adjust(u64::try_from(speed).unwrap_or(u64::MAX));
            }
            _ => {}
        }
    }

    /// Doubles the window as long as that makes the copy nearly twice as fast. A smaller gain may be chance on a busy host.
    fn adjust(&mut self, speed: u64) {
        // During a trial, the speed must be at least 7/4 of that with half the window. Outside a trial there is nothing to compare with,
        // and a doubling is always tried.
        let faster = self.speed_with_half_window.is_none_or(|before| speed / 7 >= before / 4);
        let bytes_to_skip = if faster && self.size < MAX_WINDOW {
            let old_size = self.size;
            self.speed_with_half_window = Some(speed);
            self.size *= 2;
            // The bytes in flight were sent with the old window, so they are not measured.
            old_size
        } else {
            // The trial ends. A doubling that has not paid is taken back.
            if !faster {
                self.size /= 2;
            }
            self.speed_with_half_window = None;
            NEXT_TRIAL
        };
        self.measure_from = self.read.saturating_add(bytes_to_skip);
        self.since = None;
    }

    /// How many bytes may be sent in all.
    pub fn limit(&self) -> u64 {
        self.read.saturating_add(self.size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const STEP: u64 = 128 << 10;

    /// The last and the largest window for a reader of `speed` bytes a millisecond whose reports take `away` milliseconds.
    fn settled(speed: u64, away: u64) -> (u64, u64) {
        let mut window = SendWindow::default();
        let start = Instant::now();
        let mut time = 0;
        let mut most = 0;

        // When each step was sent; the reader reports them in turn.
        let mut sent = std::collections::VecDeque::new();
        let mut busy = 0;
        for _ in 0..200 {
            while (sent.len() as u64 + 1) * STEP <= window.limit() - window.read {
                sent.push_back(time);
            }
            let told: u64 = sent.pop_front().unwrap();
            busy = busy.max(told + away) + STEP / speed;
            time = busy;
            window.acknowledge(STEP, start + Duration::from_millis(time));
            most = most.max(window.size);
        }
        (window.size, most)
    }

    #[test]
    fn window_grows_only_over_long_round_trips() {
        assert_eq!(settled(STEP, 0), (MIN_WINDOW, 2 * MIN_WINDOW));
        assert_eq!(settled(STEP / 50, 0), (MIN_WINDOW, 2 * MIN_WINDOW));
        assert_eq!(settled(STEP / 8, 1), (MIN_WINDOW, 2 * MIN_WINDOW));
        assert_eq!(settled(STEP, 100), (MAX_WINDOW, MAX_WINDOW));
        assert_eq!(settled(STEP / 50, 100), (MIN_WINDOW, 2 * MIN_WINDOW));
    }

    #[test]
    fn huge_acknowledgement_does_not_overflow() {
        let mut window = SendWindow::default();
        let now = Instant::now();
        assert_eq!(window.limit(), MIN_WINDOW);
        (0..9).for_each(|_| window.acknowledge(u64::MAX, now));
        assert_eq!(window.limit(), u64::MAX);
    }
}
