//! Compares versions as rpm does.

use std::cmp::Ordering;

use bstr::ByteSlice;

/// Compares `[epoch:]version[-release]`. A wanted version without a release matches any.
pub fn rpm(installed: &[u8], wanted: &[u8]) -> Ordering {
    let a = Version::parse(installed);
    let b = Version::parse(wanted);
    let releases = || match (a.release, b.release) {
        (Some(a), Some(b)) => segments(a, b),
        _ => Ordering::Equal,
    };
    a.epoch
        .cmp(&b.epoch)
        .then_with(|| segments(a.version, b.version))
        .then_with(releases)
}

struct Version<'a> {
    epoch: u64,
    version: &'a [u8],
    release: Option<&'a [u8]>,
}

impl<'a> Version<'a> {
    fn parse(text: &'a [u8]) -> Self {
        let (epoch, rest) = match text.split_once_str(":") {
            Some((epoch, rest)) => (epoch.to_str().ok().and_then(|e| e.parse().ok()).unwrap_or(0), rest),
            None => (0, text),
        };
        let (version, release) = match rest.rfind_byte(b'-') {
            Some(at) => (&rest[..at], Some(&rest[at + 1..])),
            None => (rest, None),
        };
        Version {
            epoch,
            version,
            release,
        }
    }
}

/// As [`rpm`], for versions as people write them: `v1.2` is `1.2.0`, and the release begins at the first hyphen.
/// `None` if one does not begin with a number.
pub fn compare(version: &str, other: &str) -> Option<Ordering> {
    let (numbers, rest) = split_numbers(version)?;
    let (other_numbers, other_rest) = split_numbers(other)?;

    // The version with fewer numbers is filled up with zeros.
    let dots = |numbers: &str| numbers.trim_end_matches('.').matches('.').count();
    let most = dots(numbers).max(dots(other_numbers));
    let padded = |numbers: &str, rest: &str| format!("{numbers}{}{rest}", ".0".repeat(most - dots(numbers)));
    Some(rpm(
        padded(numbers, &rest).as_bytes(),
        padded(other_numbers, &other_rest).as_bytes(),
    ))
}

/// Splits a version into its leading numbers and the rest. All hyphens but the first become dots, because [`rpm`] splits at the last.
fn split_numbers(text: &str) -> Option<(&str, String)> {
    let text = text.trim().trim_start_matches('v');
    if !text.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ':');
    let (numbers, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = match rest.split_once('-') {
        Some((end, release)) => format!("{end}-{}", release.replace('-', ".")),
        None => rest.into(),
    };
    Some((numbers, rest))
}

/// Digits compare as numbers, letters as text. Numbers are newer than letters, `~` is older than everything, and the longer
/// version is newer. `^` is newer than the end, and older than anything else, see rpm-version(7).
fn segments(mut a: &[u8], mut b: &[u8]) -> Ordering {
    loop {
        let count_separators = |text: &[u8]| {
            text.iter()
                .take_while(|byte| !byte.is_ascii_alphanumeric() && !b"~^".contains(byte))
                .count()
        };
        a = &a[count_separators(a)..];
        b = &b[count_separators(b)..];

        // A tilde is older than anything, even than the end.
        match (a.first() == Some(&b'~'), b.first() == Some(&b'~')) {
            (true, true) => {
                a = &a[1..];
                b = &b[1..];
                continue;
            }
            (true, false) => return Ordering::Less,
            (false, true) => return Ordering::Greater,
            (false, false) => {}
        }

        // A caret is newer than the end, and older than anything else.
        match (a.first(), b.first()) {
            (Some(b'^'), Some(b'^')) => {
                a = &a[1..];
                b = &b[1..];
                continue;
            }
            (Some(b'^'), None) | (Some(_), Some(b'^')) => return Ordering::Greater,
            (None, Some(b'^')) | (Some(b'^'), Some(_)) => return Ordering::Less,
            _ => {}
        }

        let (Some(first_a), Some(first_b)) = (a.first(), b.first()) else {
            // At least one has ended; one that goes on is newer.
            return a.len().cmp(&b.len());
        };

        let is_number = first_a.is_ascii_digit();
        if is_number != first_b.is_ascii_digit() {
            return if is_number { Ordering::Greater } else { Ordering::Less };
        }

        // Compare the next run of digits, or of letters.
        let segment_length = |text: &[u8]| {
            text.iter()
                .take_while(|byte| {
                    if is_number {
                        byte.is_ascii_digit()
                    } else {
                        byte.is_ascii_alphabetic()
                    }
                })
                .count()
        };
        let (word_a, rest_a) = a.split_at(segment_length(a));
        let (word_b, rest_b) = b.split_at(segment_length(b));
        let order = if is_number {
            // Numbers may have any length. Without leading zeros, the longer one is the larger.
            let trim = |word: &[u8]| {
                word.iter()
                    .skip_while(|byte| **byte == b'0')
                    .copied()
                    .collect::<Vec<u8>>()
            };
            let x = trim(word_a);
            let y = trim(word_b);
            x.len().cmp(&y.len()).then_with(|| x.cmp(&y))
        } else {
            word_a.cmp(word_b)
        };
        if order.is_ne() {
            return order;
        }
        a = rest_a;
        b = rest_b;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rpm_version_order() {
        for (a, b, wanted) in [
            ("1.0", "1.0", Ordering::Equal),
            ("1.10", "1.9", Ordering::Greater),
            ("1.0a", "1.0", Ordering::Greater),
            ("1.0", "1.0a", Ordering::Less),
            ("1.0~rc1", "1.0", Ordering::Less),
            ("1.0^git1", "1.0", Ordering::Greater),
            ("1.0^git1", "1.0.1", Ordering::Less),
            ("1.0^git2", "1.0^git1", Ordering::Greater),
            ("1.0^", "1.0~rc1", Ordering::Greater),
            ("2:1.0", "1:9.0", Ordering::Greater),
            ("0:3.0-4.el9", "3.0", Ordering::Equal),
            ("0:3.0-4.el9", "3.0-5", Ordering::Less),
            ("1.001", "1.1", Ordering::Equal),
            ("1.a", "1.1", Ordering::Less),
            ("5.5p2", "5.5p10", Ordering::Less),
        ] {
            assert_eq!(rpm(a.as_bytes(), b.as_bytes()), wanted, "{a} {b}");
        }
    }
}
