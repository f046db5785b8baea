//! Polls for a condition, with a time limit.

use std::time::{Duration, Instant};

/// Calls `is_done` at this interval until it is true. False: the limit has passed. The last call begins at the limit or after it.
pub fn until(limit: Duration, interval: Duration, is_done: impl FnMut() -> bool) -> bool {
    poll(limit, interval, is_done, |result| *result)
}

/// As [`until`]; an error ends the wait.
pub fn try_until<E>(limit: Duration, interval: Duration, is_done: impl FnMut() -> Result<bool, E>) -> Result<bool, E> {
    poll(limit, interval, is_done, |result| !matches!(result, Ok(false)))
}

/// Repeats `look` until its result is final or the limit has passed, and returns the last result.
pub fn poll<T>(limit: Duration, interval: Duration, mut look: impl FnMut() -> T, is_final: impl Fn(&T) -> bool) -> T {
    let start = Instant::now();
    loop {
        let is_last = start.elapsed() >= limit;
        let result = look();
        if is_final(&result) || is_last {
            return result;
        }
        std::thread::sleep(interval.min(limit.saturating_sub(start.elapsed())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_checked_once_more_after_the_limit() {
        let limit = Duration::from_millis(20);
        let start = Instant::now();
        assert!(until(limit, Duration::from_secs(600), || start.elapsed() >= limit));
        assert!(until(Duration::ZERO, limit, || true));
        assert!(!until(limit, Duration::from_millis(1), || false));
        assert_eq!(try_until(Duration::MAX, limit, || Err(7)), Err(7));
    }
}
