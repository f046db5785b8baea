//! The measures of cfenvd without its daemon: users, processes, free disk space, load.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;

pub struct Measure {
    /// The name in variables: `users` in `value_users`.
    pub name: &'static str,
    /// The name in classes: `Users` in `Users_normal`.
    pub class: &'static str,
    /// The smallest deviation that counts, in the unit of the measure.
    pub noise: f64,
}

/// Users with processes; processes of root and of others; free percent of `/`; load of the last minute.
pub static MEASURES: [Measure; 5] = [
    Measure {
        name: "users",
        class: "Users",
        noise: 1.0,
    },
    Measure {
        name: "rootprocs",
        class: "RootProcs",
        noise: 5.0,
    },
    Measure {
        name: "otherprocs",
        class: "OtherProcs",
        noise: 5.0,
    },
    Measure {
        name: "diskfree",
        class: "DiskFree",
        noise: 1.0,
    },
    Measure {
        name: "loadavg",
        class: "LoadAvg",
        noise: 0.5,
    },
];

/// With fewer earlier values than this, the average says too little, so every value counts as normal.
const MIN_SAMPLES: u32 = 10;

/// The current values of [`MEASURES`], in their order; 0 for one that cannot be read.
pub fn measure() -> [f64; MEASURES.len()] {
    let mut users = HashSet::new();
    let mut of_root = 0_u32;
    let mut of_others = 0_u32;
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let is_process = entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit);
        if !is_process {
            continue;
        }
        // Processes may end meanwhile.
        let Ok(meta) = entry.metadata() else { continue };
        let uid = meta.uid();

        users.insert(uid);
        match uid {
            0 => of_root += 1,
            _ => of_others += 1,
        }
    }

    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split(' ').next().and_then(|load| load.parse().ok());
    let users = u32::try_from(users.len()).unwrap_or(u32::MAX);
    [
        f64::from(users),
        f64::from(of_root),
        f64::from(of_others),
        disk_free(),
        load.unwrap_or(0.0),
    ]
}

/// The percentage of `/` that is available to unprivileged users.
fn disk_free() -> f64 {
    match nix::sys::statvfs::statvfs("/") {
        Ok(disk) if disk.blocks() > 0 => disk.blocks_available() as f64 * 100.0 / disk.blocks() as f64,
        _ => 0.0,
    }
}

impl Measure {
    /// The classes that tell how unusual `value` is. `count`, `average` and `deviation` describe the earlier values of this measure.
    ///
    /// The distance from the average is counted in standard deviations. Up to 1, the class is `Users_normal`, for example. Beyond 1 it is
    /// `Users_high_dev1`; beyond 2, `Users_high_dev2` is added, and beyond 3, `Users_high_anomaly`. Below the average, `low` replaces
    /// `high`.
    /// A deviation smaller than `noise` counts as `noise`, so that a tiny change of a steady measure is no anomaly.
    pub fn classes(&self, value: f64, count: u32, average: f64, deviation: f64) -> Vec<String> {
        let distance = (value - average) / deviation.max(self.noise);
        if count < MIN_SAMPLES || distance.abs() <= 1.0 {
            return vec![format!("{}_normal", self.class)];
        }
        let side = if distance > 0.0 { "high" } else { "low" };
        let steps = [(1.0, "dev1"), (2.0, "dev2"), (3.0, "anomaly")];
        steps
            .into_iter()
            .filter(|(least, _)| distance.abs() > *least)
            .map(|(_, step)| format!("{}_{side}_{step}", self.class))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_depend_on_the_deviation() {
        let load = &MEASURES[4];
        let classes = |value| load.classes(value, 50, 10.0, 2.0).join(" ");
        assert_eq!(classes(11.9), "LoadAvg_normal");
        assert_eq!(classes(12.1), "LoadAvg_high_dev1");
        assert_eq!(classes(14.1), "LoadAvg_high_dev1 LoadAvg_high_dev2");
        assert_eq!(classes(3.0), "LoadAvg_low_dev1 LoadAvg_low_dev2 LoadAvg_low_anomaly");
        assert_eq!(load.classes(99.0, 9, 10.0, 2.0), ["LoadAvg_normal"], "still learning");
        let users = &MEASURES[0];
        assert_eq!(users.classes(4.0, 50, 3.0, 0.0), ["Users_normal"], "one more is noise");
        assert_eq!(users.classes(5.0, 50, 3.0, 0.0), ["Users_high_dev1"]);
    }

    #[test]
    fn measures_are_plausible() {
        let [users, of_root, of_others, free, load] = measure();
        assert!(
            users >= 1.0 && of_root + of_others >= 1.0,
            "{users} {of_root} {of_others}"
        );
        assert!((0.0..=100.0).contains(&free) && load >= 0.0, "{free} {load}");
    }
}
