//! Natural sort order: n2 before n10.

use std::cmp::Ordering;

/// Compares runs of digits by value and everything else by bytes. Names that differ only in leading zeros are ordered by
/// their bytes, so that only identical names are equal.
pub fn natural(a: &[u8], b: &[u8]) -> Ordering {
    let mut rest_a = a;
    let mut rest_b = b;
    while let (Some(&byte_a), Some(&byte_b)) = (rest_a.first(), rest_b.first()) {
        if byte_a.is_ascii_digit() && byte_b.is_ascii_digit() {
            let len_a = count_digits(rest_a);
            let len_b = count_digits(rest_b);
            let number_a = without_zeros(&rest_a[..len_a]);
            let number_b = without_zeros(&rest_b[..len_b]);
            // Without leading zeros, the longer number is the larger one.
            let order = number_a.len().cmp(&number_b.len()).then_with(|| number_a.cmp(number_b));
            if order != Ordering::Equal {
                return order;
            }
            rest_a = &rest_a[len_a..];
            rest_b = &rest_b[len_b..];
        } else if byte_a != byte_b {
            return byte_a.cmp(&byte_b);
        } else {
            rest_a = &rest_a[1..];
            rest_b = &rest_b[1..];
        }
    }
    rest_a.len().cmp(&rest_b.len()).then_with(|| a.cmp(b))
}

fn count_digits(text: &[u8]) -> usize {
    text.iter().take_while(|b| b.is_ascii_digit()).count()
}

fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|&&b| b == b'0').count();
    &number[zeros..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_count_by_value() {
        let mut names = ["n10", "n2", "n02", "a", "n1x", "n1", "n99999999999999999999", "n"].map(str::as_bytes);
        names.sort_by(|a, b| natural(a, b));
        let wanted = ["a", "n", "n1", "n1x", "n02", "n2", "n10", "n99999999999999999999"].map(str::as_bytes);
        assert_eq!(names, wanted);
    }
}
