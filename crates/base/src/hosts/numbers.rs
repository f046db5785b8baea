//! The numbers within a host name.

/// A longer run of digits is treated as text.
const MAX_DIGITS: usize = 18;

/// Numbers that are folded in one name; further ones are treated as text.
pub(super) const MAX_NUMBERS: usize = 8;

/// The value of a number and its count of digits, which keeps leading zeros.
pub(super) type Number = (u64, u8);

/// Splits a name into n texts around n - 1 numbers. `piece` gets each text with the number after it.
pub(super) fn split_numbers<'a>(name: &'a str, piece: &mut dyn FnMut(&'a str, Option<Number>)) {
    let mut start = 0;
    let mut at = 0;
    let mut places = 0;
    let bytes = name.as_bytes();
    // An IPv6 address stays one text.
    let is_ipv6 = name.contains(':');
    while at < bytes.len() && !is_ipv6 && places < MAX_NUMBERS {
        if !bytes[at].is_ascii_digit() {
            at += 1;
            continue;
        }
        let end = at + bytes[at..].iter().take_while(|b| b.is_ascii_digit()).count();
        if end - at <= MAX_DIGITS
            && let Ok(value) = name[at..end].parse()
        {
            piece(&name[start..at], Some((value, (end - at) as u8)));
            places += 1;
            start = end;
        }
        at = end;
    }
    piece(&name[start..], None);
}

pub(super) fn count_digits(value: u64) -> u8 {
    value.checked_ilog10().map_or(1, |n| n as u8 + 1)
}
