//! The settings of the sbd daemon: variables, and options in `SBD_OPTS` that override them. See sbd(8).

use std::fs;

use dsau_base::sys::Paths;

/// Where distributions keep them.
const FILES: [&str; 2] = ["/etc/default/sbd", "/etc/sysconfig/sbd"];
/// The options that take a value.
const WITH_VALUE: &str = "12345CFISdnprstw";
const DEFAULT_TIMEOUT: u64 = 5;

pub(super) struct Settings {
    pub file: &'static str,
    pub devices: Vec<String>,
    pub watchdog: String,
    /// The watchdog timeout without a device, in seconds; `None` if it is not a number.
    pub timeout: Option<u64>,
    /// A setting that keeps sbd from resetting the node.
    pub disarmed: Option<&'static str>,
    /// A setting that is safe only with a lock device.
    pub needs_device: Option<&'static str>,
}

/// The last value of a variable, unless it is empty.
fn variable<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, raw) = text
        .lines()
        .filter_map(|line| line.split_once('='))
        .rfind(|(other, _)| other.trim() == name)?;
    let value = raw.trim().trim_matches(['"', '\'']);
    (!value.is_empty()).then_some(value)
}

/// Letters and values, as getopt(3) reads them.
fn options(text: &str) -> Vec<(char, &str)> {
    let mut options = Vec::new();
    let mut words = text.split_whitespace();
    while let Some(word) = words.next() {
        let letters = word.strip_prefix('-').unwrap_or_default();
        for (at, letter) in letters.char_indices() {
            if WITH_VALUE.contains(letter) {
                // The value is the rest of this word, or else the next word.
                let value = match &letters[at + 1..] {
                    "" => words.next().unwrap_or_default(),
                    attached => attached,
                };
                options.push((letter, value));
                break;
            }
            options.push((letter, ""));
        }
    }
    options
}

impl Settings {
    pub fn read(paths: &Paths) -> Settings {
        let file = FILES
            .into_iter()
            .find(|file| paths.at(file).exists())
            .unwrap_or(FILES[0]);
        Settings::parse(&fs::read_to_string(paths.at(file)).unwrap_or_default(), file)
    }

    pub fn parse(text: &str, file: &'static str) -> Settings {
        let options = options(variable(text, "SBD_OPTS").unwrap_or_default());
        // All values of an option, one for each time that it is given.
        let values = |letter: char| {
            options
                .iter()
                .filter(move |(other, _)| *other == letter)
                .map(|(_, value)| *value)
        };
        // A setting that has both an option and a variable. The last use of the option wins over the variable.
        let value = |letter: char, name: &str| values(letter).next_back().or(variable(text, name));
        let is_off = |name: &str| {
            let is_on = |value: &str| ["yes", "y", "true", "on", "1"].contains(&value.to_lowercase().as_str());
            variable(text, name).is_some_and(|value| !is_on(value))
        };

        // The name of the first setting that is present.
        let first_present = |settings: [(bool, &'static str); 3]| {
            settings
                .into_iter()
                .find(|(is_present, _)| *is_present)
                .map(|(_, name)| name)
        };
        let devices = variable(text, "SBD_DEVICE")
            .into_iter()
            .chain(values('d'))
            .flat_map(|list| list.split(';'))
            .map(str::trim);
        Settings {
            file,
            devices: devices.filter(|device| !device.is_empty()).map(String::from).collect(),
            watchdog: value('w', "SBD_WATCHDOG_DEV").unwrap_or("/dev/watchdog").to_string(),
            timeout: value('1', "SBD_WATCHDOG_TIMEOUT").map_or(Some(DEFAULT_TIMEOUT), |value| value.parse().ok()),
            // An option that is given twice has another meaning: `-W -W` switches the watchdog off, for example.
            disarmed: first_present([
                (is_off("SBD_WATCHDOG"), "SBD_WATCHDOG=no"),
                (values('W').count() > 1, "-W -W in SBD_OPTS"),
                (values('Z').count() > 1, "-Z -Z in SBD_OPTS"),
            ]),
            needs_device: first_present([
                (is_off("SBD_PACEMAKER"), "SBD_PACEMAKER=no"),
                (values('P').count() > 1, "-P -P in SBD_OPTS"),
                (values('T').count() > 0, "-T in SBD_OPTS"),
            ]),
        }
    }
}
