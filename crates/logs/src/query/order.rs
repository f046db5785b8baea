//! Corrects the times by which the lines of one log are merged with those of other logs.
//!
//! A log keeps its order, so a few lines from a clock that was ahead would hold back all that follow them.

use crate::record::Stamp;

/// The length of a stamp up to its minutes. Smaller steps back are usual, because a host has several sources.
const MINUTE: usize = 16;

/// Finds the places where the time steps back, and gives the lines that were ahead the time of the line that follows them. For example,
/// the times 10:00, 15:00, 10:01, 10:02 become 10:00, 10:01, 10:01, 10:02.
///
/// At a step back, either side may have the wrong time. The lines before the step are taken to be wrong if they end later than `now`, or
/// if they are not the majority: at least as many lines after the step are earlier than the last line before it.
pub(super) fn level(stamps: &mut [Stamp], now: &Stamp) {
    for at in 1..stamps.len() {
        let high = stamps[at - 1];
        let low = stamps[at];
        if high[..MINUTE] <= low[..MINUTE] {
            continue;
        }

        // `ahead` counts the lines just before the step that are later than `low`. `behind` counts the lines after the step that are
        // earlier than `high`; more than `ahead` of them need not be counted.
        let ahead = stamps[..at].iter().rev().take_while(|stamp| **stamp > low).count();
        let behind = stamps[at..]
            .iter()
            .take(ahead)
            .take_while(|stamp| **stamp < high)
            .count();
        if high > *now || ahead <= behind {
            stamps[at - ahead..at].fill(low);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_odd_lines_move() {
        let hour = |hour: i64| crate::record::stamp(jiff::Timestamp::from_second(3600 * hour).unwrap());
        for (hours, expected) in [
            ([1, 8, 2, 3, 4], [1, 2, 2, 3, 4]),
            ([1, 20, 21, 22, 2], [1, 2, 2, 2, 2]),
            ([4, 5, 6, 0, 7], [4, 5, 6, 0, 7]),
        ] {
            let mut stamps = hours.map(hour);
            level(&mut stamps, &hour(10));
            assert_eq!(stamps, expected.map(hour));
        }
    }
}
