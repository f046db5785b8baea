//! How long a client waits before it tries a busy server again.

use std::time::Duration;

/// The first delay, and the longest one.
const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(16);
/// The longest delay that a server may ask for.
const MAX_REQUESTED: Duration = Duration::from_secs(60);

/// The delay after this many attempts: exponential, with jitter, so that clients that came together do not return together.
/// `again` is the minimum delay that the server has asked for. `jitter` is from 0 to 1.
pub fn backoff(attempts: u32, again: Option<Duration>, jitter: f64) -> Duration {
    let step = FIRST.saturating_mul(1 << attempts.min(8)).min(LONGEST);
    let jitter = jitter.clamp(0.0, 1.0);
    match again {
        Some(again) => again.min(MAX_REQUESTED) + step.mul_f64(jitter),
        None => step.mul_f64(0.5 + jitter / 2.0),
    }
}

/// A random number from 0 to 1.
pub fn jitter() -> f64 {
    (dsau_base::sys::random() >> 32) as f64 / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_a_limit() {
        let whole: Vec<u64> = (0..8).map(|n| backoff(n, None, 1.0).as_secs()).collect();
        assert_eq!(whole, [1, 2, 4, 8, 16, 16, 16, 16]);
        assert_eq!(backoff(0, None, 0.0), Duration::from_millis(500));
        for attempts in [0, 3, u32::MAX] {
            for said in [0, 7, 3600] {
                let again = Duration::from_secs(said);
                let least = backoff(attempts, Some(again), 0.0);
                let most = backoff(attempts, Some(again), 1.0);
                assert_eq!(least, again.min(MAX_REQUESTED));
                assert!(most > least && most <= MAX_REQUESTED + LONGEST);
            }
        }

        let chances: Vec<f64> = (0..100).map(|_| jitter()).collect();
        assert!(chances.iter().all(|jitter| (0.0..=1.0).contains(jitter)));
        assert!(chances.iter().any(|jitter| *jitter < 0.5) && chances.iter().any(|jitter| *jitter > 0.5));
    }
}
