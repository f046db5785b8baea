//! The system clock, and whether it was set back.

use std::sync::OnceLock;
use std::time::SystemTime;

use nix::time::{ClockId, clock_gettime};

const NANOS: i128 = 1_000_000_000;
/// A step back of the clock by fewer nanoseconds than this is ignored, because reading two clocks takes time.
const SLACK: i128 = 20_000_000;
/// Bytes of the boot ID, see random(4).
const BOOT: usize = 36;

/// Nanoseconds since the epoch.
pub fn now() -> i128 {
    read(ClockId::CLOCK_REALTIME)
}

/// Seconds since the epoch.
pub fn seconds() -> i64 {
    milliseconds() / 1000
}

/// Seconds since the epoch at another time; `None` for one before it.
#[expect(clippy::disallowed_methods, reason = "this is the one implementation")]
pub fn seconds_at(time: SystemTime) -> Option<u64> {
    Some(time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs())
}

/// Milliseconds since the epoch.
pub fn milliseconds() -> i64 {
    i64::try_from(now() / 1_000_000).unwrap_or(i64::MAX)
}

/// Nanoseconds since the epoch at the last tick of the kernel. Files get their time stamps from this clock.
pub fn last_tick() -> i128 {
    read(ClockId::CLOCK_REALTIME_COARSE)
}

/// Waits until [`last_tick`] is later than `time`; no longer than three ticks of the slowest kernel.
pub fn wait_for_tick_after(time: i128) {
    for _ in 0..30 {
        if last_tick() > time {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

fn read(clock: ClockId) -> i128 {
    match clock_gettime(clock) {
        Ok(time) => i128::from(time.tv_sec()) * NANOS + i128::from(time.tv_nsec()),
        Err(_) => 0,
    }
}

/// A reading of the system clock and of the time since boot, which nobody can set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The ID of the current boot.
    boot: [u8; BOOT],
    /// Nanoseconds since the epoch.
    real: i128,
    /// Nanoseconds since boot, including suspend.
    up: i128,
}

impl Moment {
    /// Bytes of an encoded moment.
    pub const SIZE: usize = BOOT + 32;

    /// Reads the clock.
    pub fn now() -> Moment {
        static BOOT_ID: OnceLock<[u8; BOOT]> = OnceLock::new();
        // Only a successful read is cached. Without /proc the ID is all zeros.
        let read_id = || {
            let id = *std::fs::read("/proc/sys/kernel/random/boot_id").ok()?.first_chunk()?;
            Some(BOOT_ID.get_or_init(|| id))
        };
        Moment {
            boot: *BOOT_ID.get().or_else(read_id).unwrap_or(&[0; BOOT]),
            real: now(),
            up: read(ClockId::CLOCK_BOOTTIME),
        }
    }

    /// Nanoseconds since the epoch.
    pub fn real(&self) -> i128 {
        self.real
    }

    /// Whether the clock was not set back since an earlier reading, so that an old time stamp cannot come again. After a
    /// reboot only the system clock itself can tell.
    pub fn follows(&self, earlier: &Moment) -> bool {
        if self.boot == earlier.boot {
            // The time of the boot, as the system clock gives it, moves when that clock is set.
            let boot_time = |moment: &Moment| moment.real - moment.up;
            self.up >= earlier.up && boot_time(self) >= boot_time(earlier) - SLACK
        } else {
            self.real >= earlier.real
        }
    }

    /// As bytes.
    pub fn to_bytes(&self) -> [u8; Moment::SIZE] {
        let mut bytes = [0; Moment::SIZE];
        let parts = [&self.boot[..], &self.real.to_be_bytes(), &self.up.to_be_bytes()].concat();
        bytes.copy_from_slice(&parts);
        bytes
    }

    /// From bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Moment> {
        let (boot, times) = bytes.split_first_chunk()?;
        let (real, up) = times.split_first_chunk()?;
        Some(Moment {
            boot: *boot,
            real: i128::from_be_bytes(*real),
            up: i128::from_be_bytes(up.try_into().ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_set_back_is_noticed() {
        let then = Moment::now();
        assert!(Moment::now().follows(&then));
        let same = then.boot;
        let next = [7; BOOT];
        for (boot, real, up, follows) in [
            (same, 10, 10, true),
            (same, 3610, 10, true),
            // Set back by nine seconds: the clock still shows a later time than before.
            (same, 1, 10, false),
            (same, -5, 10, false),
            // After a reboot.
            (next, 1, -1000, true),
            (next, -1, -1000, false),
        ] {
            let now = Moment {
                boot,
                real: then.real + real * NANOS,
                up: then.up + up * NANOS,
            };
            assert_eq!(now.follows(&then), follows, "{real} {up}");
        }
    }

    #[test]
    fn moment_is_decoded_as_encoded() {
        let now = Moment::now();
        assert_eq!(Moment::from_bytes(&now.to_bytes()), Some(now));
        assert_eq!(Moment::from_bytes(&now.to_bytes()[1..]), None);
    }
}
