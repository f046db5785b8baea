//! Folds a set of hosts to a list such as `n[1-3,7]`. Expanding the list gives the same set.
//!
//! A name is split into texts and numbers, and the position of a number in the name is its *place*. Hosts with the same texts, user and
//! port share a *template*. Their numbers are merged into *products*, which have a set of numbers for each place and stand for all
//! combinations: `r[1-2]n[1-3]` is one product of six hosts.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use super::host::Host;
use super::numbers::{Number, count_digits, split_numbers};

/// The numbers at one place, sorted and without duplicates.
pub(super) type Set = Vec<Number>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoldStyle {
    /// When to write steps such as `[0-10/2]`; `None`: never.
    pub steps: Option<StepThreshold>,
    /// The numbers of a name to fold, counted from 1, or from the end if negative. `None`: all.
    pub axes: Option<Vec<i32>>,
    /// Writes a separate list for every run of numbers.
    pub contiguous: bool,
    /// Sorts as nodeset does: lists that differ only in numbers by their number of hosts, and numbers by their count of digits.
    pub largest_first: bool,
}

impl FoldStyle {
    /// The order and form of nodeset.
    pub fn node_set() -> Self {
        FoldStyle {
            largest_first: true,
            ..FoldStyle::default()
        }
    }

    /// Whether to fold the number at `place`, counted from 0, in names with `places` numbers.
    pub(super) fn folds(&self, place: usize, places: usize) -> bool {
        // Axis 1 is the first place, and axis -1 the last.
        let names_place = |&axis: &i32| match axis {
            1.. => place == axis as usize - 1,
            _ => Some(place) == places.checked_sub(axis.unsigned_abs() as usize),
        };
        self.axes.as_ref().is_none_or(|axes| axes.iter().any(names_place))
    }
}

/// How many evenly spaced numbers it takes to write them with a step, `0-4/2` instead of `0,2,4`. A count below two is raised to two, and a
/// share to at least three numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepThreshold {
    Count(usize),
    /// Millionths of the numbers in the set.
    Millionths(u32),
}

/// Hosts that differ only in numbers.
struct Template<'a> {
    /// The first of the hosts. It has the user and port of all.
    host: &'a Host,
    texts: Vec<&'a str>,
    /// The numbers of all hosts, one host after the other.
    numbers: Vec<Number>,
}

/// Folds hosts into one list, sorted by name and number. IPv6 addresses are not folded.
pub fn fold<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> String {
    fold_parts(hosts, &FoldStyle::default()).join(",")
}

/// Folds hosts into disjoint lists that together are the set, in the order of [`fold`].
pub fn fold_parts<'a>(hosts: impl IntoIterator<Item = &'a Host>, style: &FoldStyle) -> Vec<String> {
    let mut written = Vec::new();
    for template in group_by_template(&mut hosts.into_iter()) {
        let places = template.texts.len() - 1;
        let products = merge_products(&template.numbers, places, style);
        written.extend(write_products(template.host, &template.texts, products, style));
    }
    written
}

/// Writes products of numbers as lists. `host` gives user and port, `texts` stand around the numbers.
pub(super) fn write_products(
    host: &Host,
    texts: &[&str],
    mut products: Vec<Vec<Set>>,
    style: &FoldStyle,
) -> Vec<String> {
    products.sort_unstable();
    if style.largest_first && style.axes.is_some() {
        // As nodeset does with `--axis`: sort by the numbers at the places that are not folded, comparing the last place first.
        products.sort_by_key(|sets| {
            (0..sets.len())
                .rev()
                .filter(|&place| !style.folds(place, sets.len()))
                .map(|place| sets[place].clone())
                .collect::<Vec<_>>()
        });
    } else if style.largest_first {
        products.sort_by_key(|sets| Reverse(sets.iter().map(Vec::len).product::<usize>()));
    }

    let mut written = Vec::new();
    for product in products {
        written.append(&mut write_product(host, texts, &product, style));
    }
    written
}

/// Writes one product: as one list, or with [`FoldStyle::contiguous`] as a list for each combination of runs.
fn write_product(host: &Host, texts: &[&str], product: &[Set], style: &FoldStyle) -> Vec<String> {
    // The lists are built from left to right, all at the same time.
    let mut lists = vec![String::new()];
    if let Some(user) = &host.user {
        lists[0] = format!("{user}@");
    }
    let is_ipv6_with_port = host.port.is_some() && texts[0].contains(':');
    if is_ipv6_with_port {
        append_to_all(&mut lists, "[");
    }

    for (index, piece) in texts.iter().enumerate() {
        append_to_all(&mut lists, piece);
        let Some(set) = product.get(index) else { continue };
        let parts = write_set(set, style);
        if style.contiguous {
            // Each list so far is continued once for each run at this place.
            let mut longer = Vec::new();
            for list in &lists {
                longer.extend(parts.iter().map(|part| format!("{list}{}", bracket(part))));
            }
            lists = longer;
        } else {
            append_to_all(&mut lists, &bracket(&parts.join(",")))
        }
    }

    if is_ipv6_with_port {
        append_to_all(&mut lists, "]");
    }
    if let Some(port) = host.port {
        append_to_all(&mut lists, &format!(":{port}"));
    }
    lists
}

fn append_to_all(lists: &mut [String], text: &str) {
    for list in lists {
        list.push_str(text);
    }
}

/// Puts brackets around anything but a single number.
fn bracket(text: &str) -> String {
    if text.bytes().all(|b| b.is_ascii_digit()) {
        text.to_string()
    } else {
        format!("[{text}]")
    }
}

/// Collects the hosts that differ only in numbers. The templates are sorted by their texts, user and port.
fn group_by_template<'a>(hosts: &mut dyn Iterator<Item = &'a Host>) -> Vec<Template<'a>> {
    let mut templates: Vec<Template<'a>> = Vec::new();
    let mut known: HashMap<Vec<u8>, usize> = HashMap::new();
    let mut key = Vec::new();
    let mut numbers = Vec::new();
    for host in hosts {
        // The key of a template is the name with a zero byte for each number, followed by user and port.
        key.clear();
        numbers.clear();
        split_numbers(&host.name, &mut |text, number| {
            key.extend_from_slice(text.as_bytes());
            if let Some(number) = number {
                key.push(0);
                numbers.push(number);
            }
        });

        // No name contains 0xff, so that byte can begin the user. The port begins with 0xff and 0, because no user name contains 0.
        if let Some(user) = &host.user {
            key.push(0xff);
            key.extend_from_slice(user.as_bytes());
        }
        if let Some(port) = host.port {
            key.extend_from_slice(&[0xff, 0]);
            key.extend_from_slice(&port.to_le_bytes());
        }

        let at = match known.get(&key) {
            Some(&at) => at,
            None => {
                let mut texts = Vec::new();
                split_numbers(&host.name, &mut |text, _| texts.push(text));
                templates.push(Template {
                    host,
                    texts,
                    numbers: Vec::new(),
                });
                known.insert(key.clone(), templates.len() - 1);
                templates.len() - 1
            }
        };
        templates[at].numbers.extend_from_slice(&numbers);
    }
    templates.sort_by(|a, b| (&a.texts, &a.host.user, a.host.port).cmp(&(&b.texts, &b.host.user, b.host.port)));
    templates
}

/// Merges the numbers of a template, `places` for each host, into products.
///
/// At first each host is a product of its own. Then, for each place from the last to the first, the products that agree in all other
/// places are merged into one.
fn merge_products(numbers: &[Number], places: usize, style: &FoldStyle) -> Vec<Vec<Set>> {
    if places == 0 {
        // A name without numbers is one product without sets.
        return vec![Vec::new()];
    }

    let folds = |place: usize| style.folds(place, places);
    if places == 1 && folds(0) {
        return vec![vec![sorted(numbers.to_vec())]];
    }

    // Each distinct set is stored once, and a product holds indices into `sets`. This makes comparing and hashing it cheap.
    let mut sets: Vec<Set> = Vec::new();
    let mut ids: HashMap<Set, u32> = HashMap::new();
    let mut intern = |set: Set, sets: &mut Vec<Set>| {
        *ids.entry(set).or_insert_with_key(|set| {
            sets.push(set.clone());
            (sets.len() - 1) as u32
        })
    };

    let mut products: Vec<Vec<u32>> = Vec::with_capacity(numbers.len() / places);
    for point in numbers.chunks_exact(places) {
        products.push(point.iter().map(|&number| intern(vec![number], &mut sets)).collect());
    }
    products.sort_unstable();
    products.dedup();
    for place in (0..places).rev().filter(|&place| folds(place)) {
        // The key is a product with this place blanked out; the value lists the sets that were found there.
        let mut merged: HashMap<Vec<u32>, Vec<u32>> = HashMap::new();
        for mut product in products {
            let set = std::mem::take(&mut product[place]);
            merged.entry(product).or_default().push(set);
        }
        products = Vec::with_capacity(merged.len());
        for (mut product, parts) in merged {
            let all = parts
                .iter()
                .flat_map(|&part| sets[part as usize].iter().copied())
                .collect();
            product[place] = intern(sorted(all), &mut sets);
            products.push(product);
        }
    }

    products
        .into_iter()
        .map(|product| product.into_iter().map(|id| sets[id as usize].clone()).collect())
        .collect()
}

fn sorted(mut set: Set) -> Set {
    set.sort_unstable();
    set.dedup();
    set
}

/// Writes a set of numbers as ranges. A padded range continues into numbers without zeros: `08-11`.
fn write_set(set: &[Number], style: &FoldStyle) -> Vec<String> {
    let steps = style.steps;
    let padded = |&(value, digits): &Number| digits > count_digits(value);
    let width = set.first().map_or(0, |&(_, digits)| digits);
    // Two simple cases: all numbers have the same width, or none is padded with zeros.
    if set.iter().all(|&(_, digits)| digits == width) {
        return runs(set, usize::from(width), steps);
    }
    if !set.iter().any(padded) {
        return runs(set, 0, steps);
    }

    // Padded and plain numbers of several widths are mixed, as in `7,08-11,001`. They are written as ranges without steps.
    let mut remaining: BTreeSet<Number> = set.iter().copied().collect();
    let mut parts = Vec::new();
    // Padded numbers first, because a padded range must begin with one. An earlier range may have taken the number already.
    for number in set.iter().filter(|number| padded(number)) {
        if remaining.contains(number) {
            let (_, digits) = *number;
            parts.push(take_run(&mut remaining, *number, digits));
        }
    }
    // The numbers that remain have no padding, so their minimum width is one digit.
    while let Some(&number) = remaining.first() {
        parts.push(take_run(&mut remaining, number, 1));
    }

    if style.largest_first {
        // As nodeset does: by the digits of the first number as it is written, then by its value.
        parts.sort_by_key(|run| (count_digits(run.first).max(run.width), run.first))
    } else {
        parts.sort_by_key(|run| (run.first, run.width))
    }
    parts.into_iter().map(|run| run.text).collect()
}

/// Consecutive numbers that are written as one range, such as `08-11`.
struct WrittenRun {
    first: u64,
    /// Numbers with fewer digits are padded with zeros to this width.
    width: u8,
    text: String,
}

/// Removes a number and its successors from `remaining`, up to the first gap. A successor counts only if it is padded to `width`: with
/// a width of 2, `08` is followed by `09` and `10`, but not by `9` or `009`.
fn take_run(remaining: &mut BTreeSet<Number>, (first, digits): Number, width: u8) -> WrittenRun {
    remaining.remove(&(first, digits));
    let mut last = first;
    loop {
        let next = last + 1;
        let next_digits = width.max(count_digits(next));
        if !remaining.remove(&(next, next_digits)) {
            break;
        }
        last = next;
    }
    let text = write_run(first, last, 1, usize::from(width));
    WrittenRun { first, width, text }
}

/// Writes numbers as ranges. They all have `width` digits, or `width` is 0 and none has leading zeros. A *run* is a sequence of numbers
/// with equal distances.
fn runs(set: &[Number], width: usize, steps: Option<StepThreshold>) -> Vec<String> {
    let min_stepped_run = match steps {
        None => usize::MAX,
        Some(StepThreshold::Count(count)) => count.max(2),
        Some(StepThreshold::Millionths(share)) => (set.len() * share as usize).div_ceil(1_000_000).max(3),
    };
    let mut parts = Vec::new();
    let value = |index: usize| set[index].0;
    let mut at = 0;
    while at < set.len() {
        // The first two numbers set the step, and `set[at..end]` is the longest run with that step.
        let first = value(at);
        let step = set.get(at + 1).map_or(1, |(second, _)| second - first);
        let mut end = at + 1;
        while end < set.len() && value(end) - value(end - 1) == step {
            end += 1;
        }
        if step != 1 && end - at < min_stepped_run {
            // The run is too short to be written with a step, and so is any later part of it. Its last number may begin another run.
            parts.extend(
                set[at..end - 1]
                    .iter()
                    .map(|&(number, _)| write_run(number, number, 1, width)),
            );
            at = end - 1;
            continue;
        }
        parts.push(write_run(first, value(end - 1), step, width));
        at = end;
    }
    parts
}

fn write_run(first: u64, last: u64, step: u64, width: usize) -> String {
    match (first == last, step) {
        (true, _) => format!("{first:0width$}"),
        (_, 1) => format!("{first:0width$}-{last:0width$}"),
        _ => format!("{first:0width$}-{last:0width$}/{step}"),
    }
}
