//! The sizes of the batches in which hosts take turns.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchSize {
    Hosts(usize),
    Percent(usize),
}

/// The sizes of the batches, such as `1,25%`. The last one is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchSizes(Vec<BatchSize>);

#[derive(Debug, thiserror::Error)]
#[error("invalid batch size '{0}': expected a number of hosts or a percentage from 1% to 100%")]
pub struct InvalidBatchSize(String);

impl FromStr for BatchSizes {
    type Err = InvalidBatchSize;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let size = |word: &str| match word.strip_suffix('%').map(str::parse) {
            Some(Ok(percent @ 1..=100)) => Some(BatchSize::Percent(percent)),
            Some(_) => None,
            None => word.parse().ok().filter(|hosts| *hosts > 0).map(BatchSize::Hosts),
        };
        text.split(',')
            .map(|word| size(word.trim()).ok_or_else(|| InvalidBatchSize(word.into())))
            .collect::<Result<_, _>>()
            .map(BatchSizes)
    }
}

impl fmt::Display for BatchSizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.0.iter().map(|size| match size {
            BatchSize::Hosts(count) => count.to_string(),
            BatchSize::Percent(percent) => format!("{percent}%"),
        });
        f.write_str(&Vec::from_iter(words).join(","))
    }
}

impl BatchSizes {
    /// Batches of this many hosts, but at least one.
    pub fn of(hosts: usize) -> BatchSizes {
        BatchSizes(vec![BatchSize::Hosts(hosts.max(1))])
    }

    /// The size of the batch with this index. Percentages are of all `hosts`, and are rounded up.
    pub fn size(&self, index: usize, hosts: usize) -> usize {
        match self.0.get(index).or(self.0.last()) {
            Some(BatchSize::Hosts(count)) => *count,
            Some(BatchSize::Percent(percent)) => (hosts * percent).div_ceil(100).max(1),
            None => hosts,
        }
    }

    /// The number of batches that the `rest` of all `hosts` needs, beginning with the batch that has this index.
    pub fn count(&self, index: usize, mut rest: usize, hosts: usize) -> usize {
        let mut count = 0;
        while rest > 0 {
            rest = rest.saturating_sub(self.size(index + count, hosts));
            count += 1;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_batch_size_repeats() {
        for (text, expected) in [
            ("1,25%", &[1, 3, 3, 3, 3][..]),
            ("5", &[5, 5, 5]),
            ("1%, 100%", &[1, 12]),
            ("99", &[99]),
        ] {
            let sizes = text.parse::<BatchSizes>().unwrap();
            let all = (0..sizes.count(0, 12, 12)).map(|index| sizes.size(index, 12));
            assert_eq!(all.collect::<Vec<_>>(), expected, "{text}");
        }
        for text in ["", "0", "0%", "101%", "1,", "-1", "1.5", "half"] {
            assert!(text.parse::<BatchSizes>().is_err(), "{text}");
        }
    }
}
