//! Recognizes the names of hard classes: those that the agent detects by itself, for the system, the time, addresses and measurements.
//! It also knows which of them exclude each other, and which are misspelled.

use bstr::{BStr, ByteSlice};

use dsau_base::timeclass::{MONTHS, WEEKDAYS};

/// Reserved: a policy may not define these classes.
pub(crate) static RESERVED: &[&str] = &[
    "any",
    "sun4",
    "ultrix",
    "hpux",
    "aix",
    "linux",
    "solaris",
    "osf",
    "digital",
    "sun3",
    "irix4",
    "irix",
    "irix64",
    "freebsd",
    "solarisx86",
    "bsd4_3",
    "newsos",
    "netbsd",
    "aos",
    "bsdos",
    "nextstep",
    "cray",
    "gnu",
    "nt",
    "unix_sv",
    "openbsd",
    "sco",
    "darwin",
    "ux4800",
    "qnx",
    "dragonfly",
];

/// Hard classes of every agent. Policies import files under them.
pub const ALWAYS_DEFINED: [&str; 7] = [
    "dsau_services",
    "dsau_values",
    "dsau_hold",
    "dsau_roles",
    "dsau_releases",
    "dsau_databases",
    "dsau_when",
];

/// The hard class of a host on which the agent sees the cfexecd daemon. It spares a policy the call of the start script.
pub const SCHEDULER_CLASS: &str = "dsau_cfexecd";

/// The hard class of a container of cftest(1).
pub const TEST_CLASS: &str = "dsau_test";

/// Distributions, and other names to which `_` and more text may be added, as in `debian_12` or `ipv4_10_1`.
static DISTRIBUTIONS: &[&str] = &[
    "debian",
    "ubuntu",
    "redhat",
    "rhel",
    "fedora",
    "centos",
    "rocky",
    "almalinux",
    "oracle",
    "SuSE",
    "suse",
    "opensuse",
    "SLES",
    "sles",
    "Mandrake",
    "Mandriva",
    "slackware",
    "gentoo",
    "UnitedLinux",
    "arch",
    "alpine",
    "raspbian",
    "amzn",
    "scientific",
    "whitebox",
    "xen",
    "sunos",
    "SunOS",
    "cfengine",
    "net_iface",
    "compiled_on",
    "opt",
    "ipv4",
    "ipv6",
];

/// Hard classes that are recognized only by their exact name.
static SINGLE: &[&str] = &[
    "any",
    SCHEDULER_CLASS,
    TEST_CLASS,
    "VMware",
    "lsb_compliant",
    "undefined_domain",
    "no_default_route",
    "checksum_alerts",
    "from_cfexecd",
    "scheduled_run",
    "64_bit",
    "32_bit",
    "x86_64",
    "i386",
    "i486",
    "i586",
    "i686",
    "amd64",
    "ia64",
    "aarch64",
    "sparc",
    "sun4u",
    "sun4m",
    "alpha",
    "powerpc",
    "ppc64",
    "ppc64le",
    "s390x",
    "anomaly_hosts",
];

/// Top-level and other common domain suffixes.
static DOMAINS: &[&str] = &[
    "com",
    "org",
    "net",
    "edu",
    "gov",
    "mil",
    "int",
    "info",
    "biz",
    "arpa",
    "local",
    "lan",
    "localdomain",
    "domain",
    "internal",
    "home",
    "corp",
    "test",
    "example",
    "cloud",
];

/// What a class name looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A hard class that some machine can have.
    Possible,
    /// A time class that no moment has, such as `Hr24`; the text gives the valid form.
    Never(&'static str),
    /// A full host or domain name.
    Domain,
    /// Any other name.
    Free,
}

pub(crate) fn shape(name: &BStr) -> Shape {
    let text = name.to_str_lossy();
    let listed = |names: &[&str]| names.iter().any(|known| *known == text);
    if listed(RESERVED)
        || listed(&WEEKDAYS)
        || listed(&MONTHS)
        || listed(SINGLE)
        || listed(&ALWAYS_DEFINED)
        || listed(DISTRIBUTIONS)
    {
        return Shape::Possible;
    }
    if let Some(shape) = time(&text) {
        return shape;
    }
    if !text.contains('_') {
        return Shape::Free;
    }

    // Versions such as `debian_12`, and measurements such as `loadavg_high`.
    let begins = |names: &[&str]| {
        names
            .iter()
            .any(|known| text.strip_prefix(known).is_some_and(|rest| rest.starts_with('_')))
    };
    let measured = ["_high", "_low", "_normal", "_dev1", "_dev2", "_dev3", "_microanomaly"];
    if begins(RESERVED) || begins(DISTRIBUTIONS) || measured.iter().any(|part| text.contains(part)) {
        return Shape::Possible;
    }

    // Addresses such as `10_1_2`.
    let parts: Vec<&str> = text.split('_').collect();
    let digits = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if parts.len() > 1 && parts.iter().all(digits) {
        return Shape::Possible;
    }

    // A domain has at least two parts and a known suffix (`example_com`), or at least three parts and a country code (`www_example_de`).
    match parts.as_slice() {
        [_, .., last] if DOMAINS.contains(last) => Shape::Domain,
        [_, _, .., last] if last.len() == 2 && last.bytes().all(|byte| byte.is_ascii_lowercase()) => Shape::Domain,
        _ => Shape::Free,
    }
}

/// Whether a class is that of a Linux distribution or of one of its releases, such as `rocky` or `debian_12`.
pub(crate) fn is_of_distribution(class: &str) -> bool {
    let name = class.split('_').next().unwrap_or(class);
    DISTRIBUTIONS.contains(&name) && !["xen", "cfengine", "opt", "ipv4", "ipv6"].contains(&name)
}

/// Whether every host has this class at some time.
pub fn is_time_class(name: &BStr) -> bool {
    let text = &*name.to_str_lossy();
    WEEKDAYS.contains(&text) || MONTHS.contains(&text) || time(text) == Some(Shape::Possible)
}

/// `Possible` for a valid time class, `Never` for a name that only begins like one (`Hr24`, `Day01`), and `None` for any other name.
fn time(text: &str) -> Option<Shape> {
    let number = |digits: &str, from: u32, to: u32| {
        digits.bytes().all(|byte| byte.is_ascii_digit())
            && digits.parse().is_ok_and(|value| (from..=to).contains(&value))
    };
    let padded = |digits: &str, from, to| digits.len() == 2 && number(digits, from, to);
    let unpadded = |digits: &str, from, to| (digits.len() == 1 || !digits.starts_with('0')) && number(digits, from, to);
    let shape_if = |is_valid: bool, valid_form: &'static str| {
        if is_valid {
            Shape::Possible
        } else {
            Shape::Never(valid_form)
        }
    };
    let starts_with_digit = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());

    if let Some(rest) = text.strip_prefix("GMT_Hr").filter(|rest| starts_with_digit(rest)) {
        return Some(shape_if(unpadded(rest, 0, 23), "GMT_Hr0 to GMT_Hr23"));
    }
    if let Some(rest) = text.strip_prefix("Hr").filter(|rest| starts_with_digit(rest)) {
        // A plain hour has no quarter to check, so a valid one stands in.
        let (hour, quarter) = rest.split_once("_Q").unwrap_or((rest, "1"));
        let is_valid = padded(hour, 0, 23) && unpadded(quarter, 1, 4);
        return Some(shape_if(is_valid, "Hr00 to Hr23, or quarter hours Hr00_Q1 to Hr23_Q4"));
    }

    if let Some(rest) = text.strip_prefix("Min").filter(|rest| starts_with_digit(rest)) {
        let is_valid = match rest.split_once('_') {
            None => padded(rest, 0, 59),
            // An interval begins at a multiple of five and lasts five minutes. The last one wraps around: `Min55_00`.
            Some((from, to)) => {
                let both = padded(from, 0, 55) && padded(to, 0, 55);
                let ends = (from.parse::<u32>().ok(), to.parse::<u32>().ok());
                both && matches!(ends, (Some(a), Some(b)) if a % 5 == 0 && b == (a + 5) % 60)
            }
        };
        return Some(shape_if(
            is_valid,
            "Min00 to Min59, or five-minute intervals Min00_05 to Min55_00",
        ));
    }

    if let Some(rest) = text.strip_prefix("Day").filter(|rest| starts_with_digit(rest)) {
        return Some(shape_if(unpadded(rest, 1, 31), "Day1 to Day31, without a leading zero"));
    }
    if let Some(rest) = text.strip_prefix("Yr").filter(|rest| starts_with_digit(rest)) {
        return Some(shape_if(
            rest.len() == 4 && unpadded(rest, 1970, 9999),
            "Yr followed by four digits",
        ));
    }

    if let Some(rest) = text
        .strip_prefix('Q')
        .filter(|rest| starts_with_digit(rest) && rest.len() == 1)
    {
        return Some(shape_if(unpadded(rest, 1, 4), "Q1 to Q4"));
    }
    None
}

/// The family of mutually exclusive classes that a name belongs to, such as "the hour" for `Hr03`. Two different classes of one family are
/// never true together.
pub(crate) fn rivals(name: &BStr) -> Option<&'static str> {
    let text = name.to_str().ok()?;
    if text != "any" && RESERVED.contains(&text) {
        return Some("the system");
    }
    if WEEKDAYS.contains(&text) {
        return Some("the day of the week");
    }
    if MONTHS.contains(&text) {
        return Some("the month");
    }
    if text == "64_bit" || text == "32_bit" {
        return Some("the word size");
    }
    if time(text) != Some(Shape::Possible) {
        return None;
    }

    // It is a valid time class, so its first letter tells the kind: `GMT_Hr`, `Hr`, `Min`, `Day`, `Yr` or `Q`.
    Some(match text.as_bytes() {
        [b'G', ..] => "the hour in UTC",
        [b'H', ..] if text.contains('_') => "the quarter hour",
        [b'H', ..] => "the hour",
        [b'M', ..] if text.contains('_') => "the five minutes",
        [b'M', ..] => "the minute",
        [b'D', ..] => "the day of the month",
        [b'Y', ..] => "the year",
        _ => "the quarter",
    })
}

/// Candidates for "did you mean".
pub(crate) fn well_known() -> impl Iterator<Item = &'static str> {
    let all = [RESERVED, &WEEKDAYS, &MONTHS, SINGLE, &ALWAYS_DEFINED, DISTRIBUTIONS];
    all.into_iter().flatten().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_time_are_possible_or_never() {
        for fine in [
            "Hr00", "Hr23_Q4", "Min59", "Min55_00", "Day5", "Yr2026", "Q4", "GMT_Hr6", "Monday", "May",
        ] {
            assert_eq!(shape(fine.into()), Shape::Possible, "{fine}");
        }
        for never in [
            "Hr24", "Hr7", "Min60", "Min05_11", "Min5_10", "Day05", "Day32", "Hr01_Q5", "GMT_Hr06", "Q5",
        ] {
            assert!(matches!(shape(never.into()), Shape::Never(_)), "{never}");
        }
        for free in ["Mondy", "web1", "Quarter", "Minimal", "Hrvatska", "Daily"] {
            assert_eq!(shape(free.into()), Shape::Free, "{free}");
        }
    }

    #[test]
    fn hard_class_names_are_recognized() {
        for fine in [
            "linux_6_1",
            "debian_12",
            "ipv4_10_1",
            "192_168_1",
            "net_iface_eth0",
            "RootProcs_high_dev2",
            "cfengine_2_2",
        ] {
            assert_eq!(shape(fine.into()), Shape::Possible, "{fine}");
        }

        for domain in ["www_example_org", "example_com", "host_uio_no"] {
            assert_eq!(shape(domain.into()), Shape::Domain, "{domain}");
        }
        assert_eq!(shape("needs_restart".into()), Shape::Free);
        assert_eq!(rivals("Hr03".into()), rivals("Hr04".into()));
        assert_ne!(rivals("Hr03".into()), rivals("Hr03_Q1".into()));
        assert_eq!(rivals("debian".into()), None);
    }
}
