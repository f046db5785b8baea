//! Names with number ranges: `rack[1-3]n[01-12/2]`.

use std::fmt::Write;

use super::numbers::{MAX_NUMBERS, count_digits, split_numbers};
use super::product::{Spans, joined};

/// A name with more spans (runs of consecutive numbers) is not kept as a product, but expanded.
const MAX_SPANS: usize = 4096;

/// The limit for the digits of a number in a range.
const MAX_DIGITS: usize = 18;

/// The longest name in bytes (RFC 1035, section 2.3.4).
const MAX_NAME: usize = 253;

/// The limit for the ranges in one name. Each stands for at least one host.
const MAX_RANGES: usize = super::HOST_LIMIT;

/// A parsed name with ranges.
pub(super) struct Pattern<'a> {
    pieces: Vec<Piece<'a>>,
}

enum Piece<'a> {
    Text(&'a str),
    Ranges(Vec<Range>),
}

/// `first-last/step`, printed with at least `width` digits.
struct Range {
    first: u64,
    last: u64,
    step: u64,
    width: usize,
}

impl Range {
    /// The numbers as spans. With a step each number is a span of its own, and the result is `None` if there are too many.
    fn spans(&self) -> Option<Spans> {
        let width = self.width as u8;
        if self.step > 1 {
            let all = (self.first..=self.last).step_by(usize::try_from(self.step).ok()?);
            let span = |value| (count_digits(value).max(width), value, value);
            return (self.count() <= MAX_SPANS as u128).then(|| all.map(span).collect());
        }

        // A new span begins wherever the numbers get another digit.
        let mut spans = Vec::new();
        let mut first = self.first;
        while first <= self.last {
            let digits = count_digits(first).max(width);
            let last = self.last.min(10u64.pow(digits.into()) - 1);
            spans.push((digits, first, last));
            first = last + 1;
        }
        Some(spans)
    }

    fn count(&self) -> u128 {
        u128::from((self.last - self.first) / self.step) + 1
    }

    /// Digits of its longest number.
    fn digits(&self) -> usize {
        self.last.checked_ilog10().map_or(1, |n| n as usize + 1).max(self.width)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let (span, step) = match text.split_once('/') {
            Some((span, step)) => (span, number(step, text)?),
            None => (text, 1),
        };
        if step == 0 {
            return Err(format!("the step in '{text}' must not be 0"));
        }

        let (low, high) = span.split_once('-').unwrap_or((span, span));
        let first = number(low, text)?;
        let last = number(high, text)?;
        if first > last {
            return Err(format!("'{text}' runs backwards"));
        }

        let padded = |digits: &str| digits.len() > 1 && digits.starts_with('0');
        if padded(high) && high.len() != low.len() {
            return Err(format!("the two ends of '{text}' have different numbers of digits"));
        }
        Ok(Range {
            first,
            last,
            step,
            width: if padded(low) { low.len() } else { 0 },
        })
    }
}

fn number(digits: &str, whole: &str) -> Result<u64, String> {
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("'{whole}' is not a range of numbers"));
    }
    if digits.len() > MAX_DIGITS {
        return Err(format!("'{whole}' contains a number of more than {MAX_DIGITS} digits"));
    }
    digits
        .parse()
        .map_err(|_| format!("'{whole}' is not a range of numbers"))
}

/// The limit for the groups that one word may name.
const MAX_GROUPS: u128 = 10_000;

/// The names of groups in a word that may have ranges.
pub(super) fn group_names(word: &str) -> Result<Vec<String>, String> {
    if !word.contains('[') {
        return Ok(vec![word.to_string()]);
    }
    let pattern = Pattern::parse(word)?;
    match pattern.count() {
        0..=MAX_GROUPS => Ok(pattern.names()),
        _ => Err(format!("'@{word}' expands to more than {MAX_GROUPS} groups")),
    }
}

/// The names that a name with ranges stands for. `None` if it is invalid, or if there are more than `limit`.
pub fn names_in_ranges(name: &str, limit: usize) -> Option<Vec<String>> {
    let pattern = Pattern::parse(name).ok()?;
    (pattern.count() <= limit as u128).then(|| pattern.names())
}

/// The indices below `len` in ranges such as `0-3,9` or `1-9/2`, in ascending order without duplicates.
pub fn indices(text: &str, len: usize) -> Result<Vec<usize>, super::ListError> {
    let mut found = std::collections::BTreeSet::new();
    for part in text.split(',') {
        let range = Range::parse(part.trim()).map_err(super::ListError::new)?;
        let last = range.last.min((len as u64).saturating_sub(1));
        if range.first < len as u64 {
            found.extend((range.first..=last).step_by(range.step as usize).map(|n| n as usize));
        }
    }
    Ok(found.into_iter().collect())
}

impl<'a> Pattern<'a> {
    /// The error is one sentence.
    pub(super) fn parse(name: &'a str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = name;
        // A short text can expand to a million names, so the length of the longest name is checked here, before any name is built.
        let mut longest = 0;
        let mut count = 0;
        let mut add_length = |by: usize| {
            longest += by;
            match longest {
                0..=MAX_NAME => Ok(()),
                _ => Err(format!("a host name may have at most {MAX_NAME} characters")),
            }
        };

        while let Some(open) = rest.find('[') {
            let close = rest
                .find(']')
                .filter(|&c| c > open)
                .ok_or_else(|| "the brackets do not match".to_string())?;
            pieces.push(Piece::Text(&rest[..open]));

            let inside = &rest[open + 1..close];
            count += 1 + inside.bytes().filter(|&b| b == b',').count();
            if count > MAX_RANGES {
                return Err(format!("more than {MAX_RANGES} ranges"));
            }

            let ranges = inside
                .split(',')
                .map(str::trim)
                .map(Range::parse)
                .collect::<Result<Vec<_>, _>>()?;
            add_length(open + ranges.iter().map(Range::digits).max().unwrap_or(0))?;
            pieces.push(Piece::Ranges(ranges));
            rest = &rest[close + 1..];
        }
        add_length(rest.len())?;
        pieces.push(Piece::Text(rest));
        Ok(Pattern { pieces })
    }

    /// The number of names; saturates.
    pub fn count(&self) -> u128 {
        self.pieces.iter().fold(1u128, |product, piece| match piece {
            Piece::Text(_) => product,
            Piece::Ranges(ranges) => {
                let sum = ranges
                    .iter()
                    .fold(0u128, |sum, range| sum.saturating_add(range.count()));
                product.saturating_mul(sum)
            }
        })
    }

    /// The first of the names.
    pub fn first(&self) -> String {
        let mut name = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => name.push_str(text),
                Piece::Ranges(ranges) => {
                    if let Some(Range { first, width, .. }) = ranges.first() {
                        name.push_str(&format!("{first:0width$}"));
                    }
                }
            }
        }
        name
    }

    /// The names as a product: the texts around their numbers, and the set of numbers at each place.
    ///
    /// `None` if the names have to be expanded instead: a range touches other digits, as in `n1[2-3]`; the names may be addresses, each
    /// of which must be checked; or there are too many numbers or spans.
    pub fn product(&self) -> Option<(Vec<String>, Vec<Spans>)> {
        let mut texts: Vec<String> = vec![String::new()];
        let mut numbers: Vec<Spans> = Vec::new();
        // Whether the pieces so far end in a digit or a range.
        let mut after_number = false;
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => {
                    if after_number && text.starts_with(|c: char| c.is_ascii_digit()) {
                        return None;
                    }
                    split_numbers(text, &mut |text, number| {
                        if let Some(last) = texts.last_mut() {
                            last.push_str(text);
                        }
                        if let Some((value, digits)) = number {
                            numbers.push(vec![(digits, value, value)]);
                            texts.push(String::new());
                        }
                    });
                    if !text.is_empty() {
                        after_number = text.ends_with(|c: char| c.is_ascii_digit());
                    }
                }
                Piece::Ranges(_) if after_number => return None,
                Piece::Ranges(ranges) => {
                    let spans: Option<Vec<Spans>> = ranges.iter().map(Range::spans).collect();
                    numbers.push(joined(spans?.concat()));
                    texts.push(String::new());
                    after_number = true;
                }
            }
        }

        let spans: usize = numbers.iter().map(Vec::len).sum();
        // With only dots between the numbers, as in `10.1.0.[1-9]`, the names may be IPv4 addresses.
        let may_be_address = texts.iter().all(|text| text.bytes().all(|b| b == b'.'));
        (numbers.len() <= MAX_NUMBERS && spans <= MAX_SPANS && !may_be_address).then_some((texts, numbers))
    }

    /// All names; the last bracket counts fastest. Check [`Pattern::count`] first, as memory is not limited here.
    pub fn names(&self) -> Vec<String> {
        let mut names = vec![String::new()];
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => {
                    for name in &mut names {
                        name.push_str(text);
                    }
                }
                Piece::Ranges(ranges) => {
                    let mut longer = Vec::with_capacity(names.len());
                    for name in &names {
                        for range in ranges {
                            for k in 0..range.count() as u64 {
                                let width = range.width;
                                let number = range.first + k * range.step;
                                let mut text = String::with_capacity(name.len() + 24);
                                text.push_str(name);
                                let _ = write!(text, "{number:0width$}");
                                longer.push(text);
                            }
                        }
                    }
                    names = longer;
                }
            }
        }
        names
    }
}
