//! Finds duplicates and gaps from journal cursors.
//!
//! A cursor is `s=SERIES;i=NUMBER;b=BOOT;m=MONOTONIC;t=TIME;x=HASH`. journald numbers its entries without holes, within a boot also
//! across the series of different files. systemd documents cursors as opaque: with another form, only the count is lost.

/// Whether a cursor is safe as an argument of `clog_source`.
pub fn is_valid(cursor: &str) -> bool {
    let allowed = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'z' | b'=' | b';');
    !cursor.is_empty() && cursor.bytes().all(allowed)
}

/// The journal's part of a cursor, and the position in the spool that [`crate::source`] adds.
pub fn split(cursor: &str) -> (&str, Option<&str>) {
    let parts = cursor.split_once(";p=");
    parts.map_or((cursor, None), |(journal, spool)| (journal, Some(spool)))
}

/// The time of the entry, in microseconds since the epoch.
pub fn time(cursor: &str) -> Option<u64> {
    u64::from_str_radix(cursor.split(';').find_map(|part| part.strip_prefix("t="))?, 16).ok()
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Store,
    /// The entry at the saved cursor, with which each connection starts.
    Duplicate,
    /// journalctl can skip entries that are written while it switches between files. A new connection fetches them if they exist.
    Reconnect,
    /// Entries before this one are gone; the number, if known.
    Gap(Option<u64>),
}

/// The entries of one connection.
#[derive(Debug, Default)]
pub struct Sequence {
    /// The connection has started with the entry at the saved cursor, so the journal still has that entry.
    anchored: bool,
    /// An entry has been stored.
    advanced: bool,
}

struct Cursor<'a> {
    series: &'a str,
    number: u64,
    boot: &'a str,
    /// Boot, times and hash, which stay the same when journald moves an entry from /run to /var.
    identity: &'a str,
}

fn parse(cursor: &str) -> Option<Cursor<'_>> {
    let (series, rest) = cursor.split_once(';')?;
    let (number, identity) = rest.split_once(';')?;
    Some(Cursor {
        series,
        number: u64::from_str_radix(number.strip_prefix("i=")?, 16).ok()?,
        boot: identity.split_once(';')?.0,
        identity,
    })
}

impl Sequence {
    /// Judges the entry at the cursor `next`. `last` is the cursor of the last stored entry.
    ///
    /// `is_live` says that the new entry was written after the login. Only before such an entry can a hole be a fault of journalctl,
    /// which a new connection cures. A hole before an older entry is in the journal itself, as after a vacuum that left a user's file.
    pub fn judge(&mut self, last: Option<&str>, next: &str, is_live: bool) -> Verdict {
        let last = last.map(|last| split(last).0);
        let next = split(next).0;
        let pair = last.and_then(parse).zip(parse(next));
        // A connection starts with the last stored entry, if the journal still has it. If journald has moved that entry to another file,
        // it has another series but the same identity.
        let is_moved = |(last, next): &(Cursor, Cursor)| last.series != next.series && last.identity == next.identity;
        let is_first = !self.advanced && !self.anchored;
        if is_first && (last == Some(next) || pair.as_ref().is_some_and(is_moved)) {
            self.anchored = true;
            return Verdict::Duplicate;
        }

        let advanced = std::mem::replace(&mut self.advanced, true);
        let Some((last, next)) = pair else {
            return Verdict::Store;
        };

        let same_series = last.series == next.series;
        // The number of entries between the two, if their numbers can be compared.
        let skipped = if same_series || last.boot == next.boot {
            next.number
                .checked_sub(last.number)
                .and_then(|distance| distance.checked_sub(1))
        } else {
            None
        };
        match skipped {
            Some(0) => Verdict::Store,
            // A jump to a new entry in the middle of a connection may be a fault of journalctl.
            Some(_) if advanced && is_live => Verdict::Reconnect,
            // Within a series, a jump is a loss. Between two series it counts only if the last stored entry is gone too.
            Some(count) if same_series || !self.anchored => Verdict::Gap(Some(count)),
            // The connection has not started with the last stored entry, and the numbers do not say how many are missing.
            None if is_first => Verdict::Gap(None),
            _ => Verdict::Store,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::*;
    use super::*;

    /// The verdicts after entry 5 of series 1 and boot 1, for entries of series, number and boot.
    fn verdicts(entries: &[(u32, u32, u32)]) -> Vec<Verdict> {
        let cursor = |&(s, i, b): &(u32, u32, u32)| format!("s={s};i={i:x};b={b};m={i};t=1;x=1");
        let mut sequence = Sequence::default();
        let mut last = cursor(&(1, 5, 1));
        let judge = |next: String| sequence.judge(Some(&std::mem::replace(&mut last, next.clone())), &next, true);
        entries.iter().map(cursor).map(judge).collect()
    }

    #[test]
    fn user_journals_and_reboots_are_not_gaps() {
        let entries = [(1, 5, 1), (2, 6, 1), (1, 7, 1), (1, 8, 2), (3, 1, 3)];
        assert_eq!(verdicts(&entries), [Duplicate, Store, Store, Store, Store]);
        assert_eq!(verdicts(&[(1, 6, 1)]), [Store]);
    }

    #[test]
    fn vacuumed_entries_are_counted() {
        assert_eq!(verdicts(&[(1, 106, 2)]), [Gap(Some(100))]);
        assert_eq!(verdicts(&[(1, 5, 1), (1, 8, 1)]), [Duplicate, Gap(Some(2))]);
        assert_eq!(verdicts(&[(2, 1, 2)]), [Gap(None)]);
    }

    #[test]
    fn skipped_entries_are_fetched_again() {
        assert_eq!(verdicts(&[(1, 6, 1), (1, 9, 1)]), [Store, Reconnect]);
    }
}
