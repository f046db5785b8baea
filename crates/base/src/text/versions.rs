//! Compares versions as rpm does.

use std::cmp::Ordering;

use bstr::ByteSlice;

/// Compares `[epoch:]version[-release]`. A wanted version without a release matches any.
pub fn rpm(installed: &[u8], wanted: &[u8]) -> Ordering {
    let parts = |text: &[u8]| {
        let (epoch, rest) = match text.split_once_str(":") {
            Some((epoch, rest)) => (
                epoch.to_str().ok().and_then(|e| e.parse().ok()).unwrap_or(0_u64),
                rest.to_vec(),
            ),
            None => (0, text.to_vec()),
        };
        let (version, release) = match rest.rfind_byte(b'-') {
            Some(at) => (rest[..at].to_vec(), Some(rest[at + 1..].to_vec())),
            None => (rest, None),
        };
        (epoch, version, release)
    };
    let a = parts(installed);
    let b = parts(wanted);
    let releases = || match (&a.2, &b.2) {
        (Some(a), Some(b)) => segments(a, b),
        _ => Ordering::Equal,
    };
    a.0.cmp(&b.0).then_with(|| segments(&a.1, &b.1)).then_with(releases)
}

/// As [`rpm`], for versions as people write them: `v1.2` is `1.2.0`, and the release begins at the first hyphen.
/// `None` if one does not begin with a number.
pub fn compare(version: &str, other: &str) -> Option<Ordering> {
    let normalized = |text: &str| {
        let text = text.trim().trim_start_matches('v');
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ':');
        let (numbers, rest) = text.split_at(end.unwrap_or(text.len()));
        let is_version = text.starts_with(|c: char| c.is_ascii_digit());
        is_version.then(|| {
            (
                numbers.to_string(),
                rest.split_once('-').map_or(rest.into(), |(end, release)| {
                    format!("{end}-{}", release.replace('-', "."))
                }),
            )
        })
    };
    let both = [normalized(version)?, normalized(other)?];
    let dots = |numbers: &str| numbers.trim_end_matches('.').matches('.').count();
    let most = dots(&both[0].0).max(dots(&both[1].0));
    let [version, other] = both.map(|(numbers, rest)| format!("{numbers}{}{rest}", ".0".repeat(most - dots(&numbers))));
    Some(rpm(version.as_bytes(), other.as_bytes()))
}

/// Digits compare as numbers, letters as text. Numbers are newer than letters, `~` is older than everything, and the longer
/// version is newer. `^` is newer than the end, and older than anything else, see rpm-version(7).
fn segments(mut a: &[u8], mut b: &[u8]) -> Ordering {
    loop {
        let skip = |text: &[u8]| {
            text.iter()
                .take_while(|byte| !byte.is_ascii_alphanumeric() && !b"~^".contains(byte))
                .count()
        };
        a = &a[skip(a)..];
        b = &b[skip(b)..];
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
            return a.len().min(1).cmp(&b.len().min(1));
        };

        let digits = first_a.is_ascii_digit();
        if digits != first_b.is_ascii_digit() {
            return if digits { Ordering::Greater } else { Ordering::Less };
        }

        let run = |text: &[u8]| {
            text.iter()
                .take_while(|byte| {
                    if digits {
                        byte.is_ascii_digit()
                    } else {
                        byte.is_ascii_alphabetic()
                    }
                })
                .count()
        };
        let (word_a, rest_a) = a.split_at(run(a));
        let (word_b, rest_b) = b.split_at(run(b));
        let order = if digits {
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
