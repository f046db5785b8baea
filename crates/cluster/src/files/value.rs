//! Values of the configuration files: each reader gives the typed value, or the sentence that says what is wrong.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::Problem;
use super::line::Entry;
use crate::model::{Subnet, Thousandths};

/// The longest name of a cluster, node or package.
const NAME_MAX: usize = 39;
/// The largest number of seconds that Serviceguard accepts.
const SECONDS_MAX: u64 = 4294;

/// Whether a character may be part of an id in Pacemaker's configuration.
fn is_id_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || ".-_".contains(c)
}

impl Entry {
    /// The only word of the value.
    pub fn word(&self) -> Result<&str, Problem> {
        let value = self.text()?;
        match value.split_whitespace().nth(1) {
            None => Ok(value),
            Some(second) => Err(self.wrong(format!("{} takes one value; unexpected '{second}'", self.keyword))),
        }
    }

    /// The value, without quotation marks around the whole of it.
    pub fn text(&self) -> Result<&str, Problem> {
        let value = self.value.as_str();
        let inner = value.strip_circumfix('"', '"');
        // In `"a" and "b"` the outer quotation marks are not a pair, so they stay.
        match inner.filter(|inner| !inner.contains('"')).unwrap_or(value) {
            "" => Err(self.wrong(format!("{} has no value", self.keyword))),
            value => Ok(value),
        }
    }

    /// The value as free text, which may be empty. Between quotation marks around the whole of it, `\"` is a quotation mark.
    pub fn string(&self) -> String {
        let value = self.value.as_str();
        let inner = value.strip_circumfix('"', '"');
        match inner.filter(|inner| !inner.replace("\\\"", "").contains('"')) {
            Some(inner) => inner.replace("\\\"", "\""),
            None => value.to_string(),
        }
    }

    /// As [`Entry::string`], but not empty.
    pub fn required_string(&self) -> Result<String, Problem> {
        let value = self.string();
        if value.trim().is_empty() {
            return Err(self.wrong(format!("{} has no value", self.keyword)));
        }
        Ok(value)
    }

    /// One of several words; their case does not count.
    pub fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, Problem> {
        let word = self.word()?;
        if let Some((_, value)) = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)) {
            return Ok(*value);
        }
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        let (last, first) = names.split_last().unwrap_or((&"", &[]));
        Err(self.wrong(format!(
            "{} must be {} or {last}, not '{word}'",
            self.keyword,
            first.join(", ")
        )))
    }

    /// YES or NO.
    pub fn yes_no(&self) -> Result<bool, Problem> {
        self.choice(&[("YES", true), ("NO", false)])
    }

    /// A whole number within bounds.
    pub fn number(&self, least: u64, most: u64) -> Result<u64, Problem> {
        let word = self.word()?;
        match word.parse() {
            Ok(number) if (least..=most).contains(&number) => Ok(number),
            _ => Err(self.wrong(format!(
                "{} must be a number from {least} to {most}, not '{word}'",
                self.keyword
            ))),
        }
    }

    /// A time in microseconds within bounds, which are in microseconds, too.
    pub fn micros(&self, least: u64, most: u64) -> Result<Duration, Problem> {
        let word = self.word()?;
        let digits = word.trim_end_matches(|c: char| !c.is_ascii_digit());
        // A wrong value, such as `14` or `14s`, may have been meant in seconds.
        let hint = |seconds: u64| {
            let micros = seconds.checked_mul(1_000_000)?;
            let fits = seconds > 0 && (least..=most).contains(&micros);
            fits.then(|| format!("times are in microseconds: {seconds} s is {micros}"))
        };
        let Ok(number) = word.parse::<u64>() else {
            let wrong = format!("{} must be a number of microseconds, not '{word}'", self.keyword);
            return Err(self.wrong(wrong).with_hint(digits.parse().ok().and_then(hint)));
        };
        if (least..=most).contains(&number) {
            return Ok(Duration::from_micros(number));
        }

        let wrong = format!(
            "{} must be between {least} and {most} microseconds, not {number}",
            self.keyword
        );
        Err(self.wrong(wrong).with_hint(hint(number)))
    }

    /// Seconds.
    pub fn seconds(&self) -> Result<Duration, Problem> {
        let word = self.word()?;
        match word.parse() {
            Ok(seconds) if seconds <= SECONDS_MAX => Ok(Duration::from_secs(seconds)),
            Ok(micros) if micros >= 1_000_000 => {
                let hint = format!(
                    "package timeouts are in seconds: {micros} microseconds is {} s",
                    micros / 1_000_000
                );
                let wrong = format!("{} must be at most {SECONDS_MAX} seconds, not {micros}", self.keyword);
                Err(self.wrong(wrong).with_hint(Some(hint)))
            }
            _ => Err(self.wrong(format!(
                "{} must be a number of seconds up to {SECONDS_MAX}, not '{word}'",
                self.keyword
            ))),
        }
    }

    /// Seconds, or NO_TIMEOUT.
    pub fn timeout(&self) -> Result<Option<Duration>, Problem> {
        match self.word()? {
            word if word.eq_ignore_ascii_case("NO_TIMEOUT") => Ok(None),
            // A script that is killed at once can never succeed; 0 is how other tools write "no limit".
            "0" => Err(self
                .wrong(format!("{} must be at least 1 second", self.keyword))
                .with_hint(Some("for no limit, use NO_TIMEOUT".into()))),
            _ => self.seconds().map(Some),
        }
    }

    /// An address.
    pub fn ip(&self) -> Result<IpAddr, Problem> {
        let word = self.word()?;
        let wrong = || self.wrong(format!("{} must be an IP address, not '{word}'", self.keyword));
        let ip: IpAddr = word.parse().map_err(|_| match word.split_once('/') {
            Some((ip, _)) if ip.parse::<IpAddr>().is_ok() => {
                wrong().with_hint(Some(format!("use '{ip}', without the prefix length")))
            }
            _ => wrong(),
        })?;
        if ip.is_unspecified() || ip.is_multicast() || ip.is_loopback() {
            return Err(self.wrong(format!("{ip} is not the address of a network interface")));
        }
        Ok(ip)
    }

    /// A subnet by its address, or with a prefix.
    pub fn subnet(&self) -> Result<Subnet, Problem> {
        let word = self.word()?;
        let (address, prefix) = match word.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (word, None),
        };
        let wrong = || {
            self.wrong(format!(
                "{} must be the address of a subnet, such as 192.10.25.0, not '{word}'",
                self.keyword
            ))
        };
        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let address_bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix
            .map(|prefix| {
                prefix
                    .parse::<u8>()
                    .ok()
                    .filter(|p| *p <= address_bits)
                    .ok_or_else(wrong)
            })
            .transpose()?;
        let subnet = Subnet { address, prefix };
        // Without a written prefix, `network` derives one from the zero bits at the end of the address. A subnet needs at least two such
        // bits, so `192.10.25.1` and `192.10.25.2` must be hosts.
        let is_host = prefix.is_none() && subnet.network().prefix() > address_bits - 2;
        if is_host || address.is_unspecified() {
            return Err(wrong().with_hint(Some("the host bits of a subnet address must be zero".to_string())));
        }

        let first = subnet.network().network();
        if first == address {
            Ok(subnet)
        } else {
            Err(wrong().with_hint(Some(format!("{word} is an address in the subnet {first}"))))
        }
    }

    /// An absolute path.
    pub fn path(&self) -> Result<PathBuf, Problem> {
        let word = self.word()?;
        if word.starts_with('/') {
            Ok(PathBuf::from(word))
        } else {
            Err(self.wrong(format!("{} must be an absolute path, not '{word}'", self.keyword)))
        }
    }

    /// A number from 0 to 1000000 with up to three decimals.
    pub fn thousandths(&self) -> Result<Thousandths, Problem> {
        let word = self.word()?;
        let (whole, rest) = word.split_once('.').unwrap_or((word, ""));
        let digits = |text: &str| text.bytes().all(|c| c.is_ascii_digit());
        let number = if digits(whole) && digits(rest) && rest.len() <= 3 {
            // `1.5` is read as the digits `1500`.
            format!("{whole}{rest:0<3}").parse::<u32>().ok()
        } else {
            None
        };
        number
            .filter(|number| *number <= 1_000_000_000 && !whole.is_empty())
            .map(Thousandths)
            .ok_or_else(|| {
                let rule = "a number from 0 to 1000000 with at most three decimals";
                self.wrong(format!("{} must be {rule}, not '{word}'", self.keyword))
            })
    }

    /// The name of a cluster.
    pub fn cluster_name(&self) -> Result<String, Problem> {
        // Braces open sections in corosync.conf; quotation marks and the rest are Serviceguard's own rule.
        let word = self.name()?;
        match word.chars().find(|c| "/\\*{}\"".contains(*c) || c.is_control()) {
            Some(c) => Err(self.wrong(format!(
                "a cluster name cannot contain the character '{}'",
                c.escape_default()
            ))),
            None => Ok(word),
        }
    }

    /// The name of a node: a hostname without its domain.
    pub fn node_name(&self) -> Result<String, Problem> {
        let word = self.word()?;
        if let Some((host, _)) = word.split_once('.').filter(|(host, _)| !host.is_empty()) {
            let hint = match word.parse::<IpAddr>() {
                Ok(_) => "use the output of hostname(1) on that node".to_string(),
                Err(_) => format!("write '{host}'"),
            };
            let wrong = format!("{} must be a hostname without its domain, not '{word}'", self.keyword);
            return Err(self.wrong(wrong).with_hint(Some(hint)));
        }

        let name = self.name()?;
        if name.starts_with('-') || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(self.wrong(format!("'{name}' is not a hostname")));
        }
        Ok(name)
    }

    /// The name of a package. It becomes the id of a resource, which begins with a letter.
    pub fn package_name(&self) -> Result<String, Problem> {
        let name = self.name()?;
        let has_valid_ends =
            name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.ends_with(|c: char| c.is_ascii_alphanumeric());
        if !has_valid_ends || !name.chars().all(is_id_char) {
            return Err(self.wrong(format!(
                "invalid package name '{name}': it must begin with a letter, end with a letter or digit, \
                 and contain only letters, digits, '.', '-' and '_'"
            )));
        }
        if name.starts_with("sg-") {
            return Err(self.wrong(format!("invalid package name '{name}': the prefix 'sg-' is reserved")));
        }
        Ok(name)
    }

    /// The name of a capacity. It becomes part of an id.
    pub fn capacity_name(&self) -> Result<String, Problem> {
        let name = self.name()?;
        if !name.chars().all(is_id_char) {
            return Err(self.wrong(format!(
                "invalid capacity name '{name}': only letters, digits, '.', '-' and '_' are allowed"
            )));
        }
        Ok(name)
    }

    /// The name of a generic resource. It becomes part of an id, and the name of a file.
    pub fn resource_name(&self) -> Result<String, Problem> {
        let name = self.name()?;
        if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_id_char) {
            return Err(self.wrong(format!("invalid resource name '{name}'")));
        }
        Ok(name)
    }

    /// A word that is short enough for a name.
    fn name(&self) -> Result<String, Problem> {
        let word = self.word()?;
        if word.chars().count() > NAME_MAX {
            return Err(self.wrong(format!("{} must not exceed {NAME_MAX} characters", self.keyword)));
        }
        Ok(word.to_string())
    }
}
