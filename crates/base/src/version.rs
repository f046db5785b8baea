//! The version of dsau. Machines work together only if they run the same *release*, which is the MAJOR.MINOR of their version.

use std::fmt;

/// The version of this program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// MAJOR.MINOR of a version of dsau.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// The release of this program.
    pub fn ours() -> Release {
        Release::of(VERSION)
    }

    /// The release of a version such as `0.9.1` or `0.9`. Any other text gives 0.0, which is older than all releases.
    pub fn of(version: &str) -> Release {
        let mut numbers = version.split('.').map_while(|number| number.parse().ok());
        numbers
            .next()
            .zip(numbers.next())
            .map_or_default(|(major, minor)| Release { major, minor })
    }

    /// Whether a machine of this release works with this program.
    pub fn is_ours(self) -> bool {
        self == Release::ours()
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_major_and_minor_count() {
        assert!(Release::of(&format!("{}.77", Release::ours())).is_ours());
        assert!(Release::of("0.9.7") < Release::of("0.10.0"));
        assert_eq!(Release::of("1.2.0-rc1").to_string(), "1.2");
    }

    #[test]
    fn unknown_version_is_the_oldest() {
        for version in ["", "9", "x.9.0", "0.x"] {
            assert!(Release::of(version) < Release::of("0.1.0"), "{version}");
        }
    }
}
