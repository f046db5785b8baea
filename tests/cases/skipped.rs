//! The report of skipped tests at the end of a run of nextest; see `.config/nextest.toml`.

use std::collections::BTreeMap;

use libtest_mimic::Trial;

/// `None` under other runners, which show each skip as it happens.
pub fn report() -> Option<Trial> {
    std::env::var_os("NEXTEST")?;
    Some(Trial::test("skipped_tests", || {
        let log = testkit::skip_log().ok_or("NEXTEST_RUN_ID is not set")?;
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        let _ = std::fs::remove_file(log);
        let reasons = BTreeMap::from_iter(text.lines().filter_map(|line| line.split_once('\t')));
        let mut counts = BTreeMap::<&str, usize>::new();
        for reason in reasons.values() {
            *counts.entry(reason).or_default() += 1;
        }
        println!("\nSkipped, but counted as passed: {}", reasons.len());
        for (reason, count) in counts {
            println!("{count:5} {reason}");
        }
        Ok(())
    }))
}
