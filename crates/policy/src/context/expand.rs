//! Expansion of `$(name)` and `${name}`, and iteration over lists.
//!
//! A value may contain references that were unknown when it was assigned; they are expanded on use. The result of an
//! expansion is not expanded again, so `$(dollar)(x)` gives the text `$(x)`. Depth, size and number of substitutions
//! are limited; a text that exceeds a limit keeps its references.
//!
//! A list is a text with separators, by default `:`. For iteration, a text is cut into fragments: its references, and the literal parts
//! between them. With `x = ( a:b )`, the text `/etc/$(x)` has the fragments `/etc/` and `$(x)`, and the second has the choices `a` and `b`.

use bstr::{BStr, BString, ByteSlice};

use crate::Context;
use crate::keywords::builtin_variables;
use crate::syntax::lexer::Cursor;

/// How deep references may be nested in the values of other references.
const MAX_DEPTH: usize = 32;
/// The limit of substitutions in one text.
const MAX_STEPS: usize = 20_000;
/// The size limit of one expanded text, in bytes.
const MAX_LEN: usize = 4 << 20;
/// The limit of texts that the lists in one text may produce.
pub const MAX_PRODUCTS: usize = 100_000;
/// The limit of names that lists inside a variable name may produce.
const MAX_NAMES: usize = 1_000;
/// The size limit of all texts of one iteration, in bytes.
const MAX_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// The result is final, so everything is expanded.
    Use,
    /// The result is stored in a variable, and is expanded again when that variable is used. So `$(dollar)` and `$(colon)` stay as they
    /// are, or else their characters would later count as a reference or a separator.
    Assign,
    /// The result will be split at this separator. Where the character is not meant as a separator, as from `$(colon)`, it gets a
    /// backslash.
    Split(u8),
}

/// The substitutions and bytes that one expansion has left.
struct Budget {
    steps: usize,
    bytes: usize,
    /// Collects the references that could not be expanded. It is `Some` only for [`Context::unresolved`].
    unresolved: Option<Vec<BString>>,
}

impl Default for Budget {
    fn default() -> Self {
        Budget {
            steps: MAX_STEPS,
            bytes: MAX_LEN,
            unresolved: None,
        }
    }
}

impl Context {
    /// Expands known variables; unknown references stay as text.
    pub fn expand(&self, text: &BStr) -> BString {
        self.expand_as(text, Mode::Use)
    }

    /// [`Context::expand`] for a value that is assigned: `$(dollar)` and `$(colon)` stay.
    pub fn expand_value(&self, text: &BStr) -> BString {
        self.expand_as(text, Mode::Assign)
    }

    /// The references that [`Context::iterate`] leaves as text, also those within variables.
    pub(crate) fn unresolved(&self, text: &BStr) -> Vec<BString> {
        let mut budget = Budget {
            unresolved: Some(Vec::new()),
            ..Budget::default()
        };
        if text.contains(&b'$') {
            // The fragments are not needed: cutting the text records its unknown references in the budget.
            self.cut(text, self.split(), false, 0, &mut budget);
        }
        budget.unresolved.unwrap_or_default()
    }

    fn expand_as(&self, text: &BStr, mode: Mode) -> BString {
        if !text.contains(&b'$') {
            return text.into();
        }
        let mut out = Vec::with_capacity(text.len());
        self.expand_into(text, mode, 0, &mut Budget::default(), &mut out);
        out.into()
    }

    fn expand_into(&self, text: &[u8], mode: Mode, depth: usize, budget: &mut Budget, out: &mut Vec<u8>) {
        let mut rest = text;
        while let Some(at) = rest.find_byte(b'$') {
            append(&rest[..at], budget, out);
            let len = Cursor::reference_len(&rest[at..]);
            if len == 0 {
                append(b"$", budget, out);
                rest = &rest[at + 1..];
                continue;
            }
            self.reference(&rest[at..at + len], mode, depth, budget, out);
            rest = &rest[at + len..];
        }
        append(rest, budget, out);
    }

    /// Expands one reference. `written` is the reference with its `$` and its brackets.
    fn reference(&self, written: &[u8], mode: Mode, depth: usize, budget: &mut Budget, out: &mut Vec<u8>) {
        let keep_as_text = |budget: &mut Budget, out: &mut Vec<u8>| {
            if let Some(unresolved) = &mut budget.unresolved {
                unresolved.push(written.into());
            }
            match mode {
                Mode::Split(separator) => append(&escape(written, separator), budget, out),
                _ => append(written, budget, out),
            }
        };
        if depth >= MAX_DEPTH || budget.steps == 0 || budget.bytes == 0 {
            return keep_as_text(budget, out);
        }
        budget.steps -= 1;

        // The name stands between `$(` and `)`, and may itself contain references.
        let inner = &written[2..written.len() - 1];
        let mut name = Vec::new();
        if inner.contains(&b'$') {
            self.expand_into(inner, Mode::Use, depth + 1, budget, &mut name);
        } else {
            name.extend_from_slice(inner);
        }
        if !is_name(&name) {
            // For example, the name still contains an unknown reference. A reference that is kept stays exactly as it is written, without
            // any expansion inside its name.
            return keep_as_text(budget, out);
        }

        // Names such as `dollar` and `colon` stand for a character, unless the policy sets them.
        let is_char = builtin_variables::character(&name).is_some() && !self.is_set(&name);
        if is_char && mode == Mode::Assign && (name == b"dollar" || name == b"colon") {
            return keep_as_text(budget, out);
        }
        match self.lookup(&name) {
            None => keep_as_text(budget, out),
            Some(value) => match mode {
                // A separator in these values is text, so it must not split the result.
                Mode::Split(separator) if is_char || name.eq_ignore_ascii_case(b"allclasses") => {
                    append(&escape(&value, separator), budget, out);
                }
                _ => self.expand_into(&value, mode, depth + 1, budget, out),
            },
        }
    }

    /// Expands a text to every combination of its lists; the left list changes slowest. Empty elements count, `\:` is a
    /// literal separator, and a separator counts only within one fragment. Returns at most [`MAX_PRODUCTS`] texts;
    /// the check of a policy reports the excess.
    pub fn iterate(&self, text: &BStr) -> Vec<BString> {
        product(&self.fragments(text), MAX_PRODUCTS)
    }

    /// Expands the source (left) and the destination (right) of a copy to pairs. With `x = ( a:b )` and `y = ( c:d )`:
    ///
    /// - `/$(x)` and `/to/$(x)` use the same list, which is then *tied*: `/a` goes to `/to/a`, and `/b` to `/to/b`. Any further list in the
    ///   destination gives a pair for each of its elements.
    /// - `/$(x)` and `/to/$(y)` have no tied list, but give equally many texts: `/a` goes to `/to/c`, and `/b` to `/to/d`.
    /// - In all other cases, every source goes with every destination.
    pub fn iterate_tied(&self, source: &BStr, destination: &BStr) -> Vec<(BString, BString)> {
        let left = self.fragments(source);
        let right = self.fragments(destination);
        let lists = |fragments: &[Fragment]| fragments.iter().filter(|f| f.choices.len() > 1).count();
        // With a list on at most one side, every source goes with every destination.
        if lists(&left) == 0 || lists(&right) == 0 {
            let left = product(&left, MAX_PRODUCTS);
            let right = product(&right, MAX_PRODUCTS);
            let pairs = left
                .iter()
                .flat_map(|a| right.iter().map(move |b| (a.clone(), b.clone())));
            return within_limits(pairs);
        }

        // Different lists that give the same number of texts are paired in order.
        let ties = tie_lists(&left, &right);
        if ties.iter().all(Option::is_none) && count(&left) == count(&right) {
            return product(&left, MAX_PRODUCTS)
                .into_iter()
                .zip(product(&right, MAX_PRODUCTS))
                .collect();
        }

        // Each text of the left side comes with the right side, in which the tied lists are reduced to their current element.
        let mut odometer = CartesianProduct::new(&left);
        let mut has_more = true;
        let pairs = std::iter::from_fn(|| {
            if !has_more {
                return None;
            }
            let narrowed_right: Vec<Fragment> = right
                .iter()
                .zip(&ties)
                .map(|(fragment, tie)| match tie {
                    Some(left_index) => {
                        let choice = odometer.at[*left_index];
                        Fragment::one(fragment.choices[choice].clone())
                    }
                    None => fragment.clone(),
                })
                .collect();
            let left_text = odometer.text(&left);
            has_more = odometer.step(&left);
            Some((left_text, narrowed_right))
        });
        within_limits(pairs.flat_map(|(left_text, narrowed_right)| {
            let right_texts = product(&narrowed_right, MAX_PRODUCTS);
            right_texts
                .into_iter()
                .map(move |right_text| (left_text.clone(), right_text))
        }))
    }

    /// Whether the text has a literal list separator outside of variables.
    pub fn splits_itself(&self, text: &BStr) -> bool {
        text.contains(&self.split())
            && self
                .fragments(text)
                .iter()
                .any(|fragment| fragment.reference.is_none() && fragment.choices.len() > 1)
    }

    /// Whether the text has too many combinations.
    pub(crate) fn too_many(&self, text: &BStr) -> bool {
        text.contains(&b'$') && count(&self.fragments(text)).is_none_or(|count| count > MAX_PRODUCTS)
    }

    /// Cuts a text at its references and splits each fragment.
    fn fragments(&self, text: &BStr) -> Vec<Fragment> {
        if is_ipv6(text) {
            return vec![Fragment::one(text.into())];
        }
        self.cut(text, self.split(), true, 0, &mut Budget::default())
    }

    /// As [`Context::fragments`]. The text between the references is split only with `splits_literals`.
    fn cut(
        &self,
        text: &[u8],
        separator: u8,
        splits_literals: bool,
        depth: usize,
        budget: &mut Budget,
    ) -> Vec<Fragment> {
        let literal = |text: &[u8]| {
            if splits_literals {
                Fragment::split(text, separator)
            } else {
                Fragment::one(text.into())
            }
        };
        let mut fragments = Vec::new();
        let mut rest = text;
        // The search goes on at `from`, which is behind any `$` that begins no reference.
        let mut from = 0;

        while let Some(at) = rest[from..].find_byte(b'$').map(|at| at + from) {
            let len = Cursor::reference_len(&rest[at..]);
            if len == 0 {
                from = at + 1;
                continue;
            }
            if at > 0 {
                fragments.push(literal(&rest[..at]));
            }
            fragments.push(self.fragment(&rest[at..at + len], separator, depth, budget));
            rest = &rest[at + len..];
            from = 0;
        }

        if !rest.is_empty() || fragments.is_empty() {
            fragments.push(literal(rest));
        }
        fragments
    }

    /// The fragment of one reference. Lists inside its name, as in `$(a[$(keys)])`, give several names.
    fn fragment(&self, written: &[u8], separator: u8, depth: usize, budget: &mut Budget) -> Fragment {
        let inner = &written[2..written.len() - 1];
        let names = if inner.contains(&b'$') && depth < MAX_DEPTH && budget.steps > 0 {
            product(&self.cut(inner, separator, false, depth + 1, budget), MAX_NAMES)
        } else {
            vec![inner.into()]
        };
        let mut choices = Vec::new();
        for name in &names {
            // The reference with this name between its original brackets.
            let mut reference = written[..2].to_vec();
            reference.extend_from_slice(name);
            reference.push(written[written.len() - 1]);
            let mut value = Vec::new();
            self.reference(&reference, Mode::Split(separator), 0, budget, &mut value);
            choices.append(&mut Fragment::split(&value, separator).choices);
        }

        Fragment {
            choices,
            reference: Some(written.into()),
        }
    }
}

/// For each fragment of `right`, the index of the fragment of `left` that names the same list, if there is one.
/// No fragment is tied twice.
fn tie_lists(left: &[Fragment], right: &[Fragment]) -> Vec<Option<usize>> {
    let mut ties = Vec::with_capacity(right.len());
    for fragment in right {
        let tie = if fragment.reference.is_some() && fragment.choices.len() > 1 {
            (0..left.len()).find(|&at| left[at].reference == fragment.reference && !ties.contains(&Some(at)))
        } else {
            None
        };
        ties.push(tie);
    }
    ties
}

fn append(bytes: &[u8], budget: &mut Budget, out: &mut Vec<u8>) {
    budget.bytes = budget.bytes.saturating_sub(bytes.len());
    out.extend_from_slice(bytes);
}

fn escape(text: &[u8], separator: u8) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for &byte in text {
        if byte == separator {
            out.push(b'\\');
        }
        out.push(byte);
    }
    out
}

/// True for an IPv6 address or network, whose colons are no list separators.
fn is_ipv6(text: &[u8]) -> bool {
    let address = text.split_once_str("/").map_or(text, |(address, _)| address);
    text.len() <= 64
        && address.contains_str("::")
        && address.to_str().is_ok_and(|a| a.parse::<std::net::Ipv6Addr>().is_ok())
}

/// Whether a variable can have this name.
fn is_name(name: &[u8]) -> bool {
    !name.is_empty()
        && name.len() <= 1024
        && name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_[].:-/ ".contains(byte) || *byte >= 0x80)
}

/// A part of a text and its possible values.
#[derive(Clone)]
struct Fragment {
    choices: Vec<BString>,
    /// The reference as written; `None` for literal text.
    reference: Option<BString>,
}

impl Fragment {
    fn one(text: BString) -> Self {
        Fragment {
            choices: vec![text],
            reference: None,
        }
    }

    fn split(text: &[u8], separator: u8) -> Self {
        Fragment {
            choices: split_list(text, separator),
            reference: None,
        }
    }
}

/// Splits at a separator that has no backslash before it. Empty elements count.
pub fn split_list(text: &[u8], separator: u8) -> Vec<BString> {
    let mut choices = Vec::new();
    let mut current = Vec::new();
    let mut at = 0;
    while at < text.len() {
        if text[at] == b'\\' && text.get(at + 1) == Some(&separator) {
            current.push(separator);
            at += 2;
        } else if text[at] == separator {
            choices.push(std::mem::take(&mut current).into());
            at += 1;
        } else {
            current.push(text[at]);
            at += 1;
        }
    }
    choices.push(current.into());
    choices
}

/// Number of combinations; `None` on overflow.
fn count(fragments: &[Fragment]) -> Option<usize> {
    fragments
        .iter()
        .try_fold(1usize, |count, fragment| count.checked_mul(fragment.choices.len()))
}

fn product(fragments: &[Fragment], limit: usize) -> Vec<BString> {
    let mut odometer = CartesianProduct::new(fragments);
    let mut texts = Vec::new();
    let mut bytes = 0usize;
    while texts.len() < limit && bytes < MAX_BYTES {
        let text = odometer.text(fragments);
        bytes += text.len();
        texts.push(text);
        if !odometer.step(fragments) {
            break;
        }
    }
    texts
}

/// Limits the pairs to [`MAX_PRODUCTS`] and to the byte limit of one iteration.
fn within_limits(pairs: impl Iterator<Item = (BString, BString)>) -> Vec<(BString, BString)> {
    let mut bytes = 0usize;
    let fits = |(a, b): &(BString, BString)| {
        let has_room = bytes < MAX_BYTES;
        bytes += a.len() + b.len();
        has_room
    };
    pairs.take(MAX_PRODUCTS).take_while(fits).collect()
}

/// Counts through all combinations, the leftmost slowest.
struct CartesianProduct {
    /// The index of the current choice of each fragment.
    at: Vec<usize>,
}

impl CartesianProduct {
    fn new(fragments: &[Fragment]) -> Self {
        CartesianProduct {
            at: vec![0; fragments.len()],
        }
    }

    fn text(&self, fragments: &[Fragment]) -> BString {
        let parts = fragments
            .iter()
            .zip(&self.at)
            .map(|(fragment, at)| &fragment.choices[*at]);
        bstr::concat(parts).into()
    }

    /// Moves to the next combination. Returns false after the last one.
    fn step(&mut self, fragments: &[Fragment]) -> bool {
        for (at, fragment) in self.at.iter_mut().zip(fragments).rev() {
            *at += 1;
            if *at < fragment.choices.len() {
                return true;
            }
            *at = 0;
        }
        false
    }
}
