//! `checktimezone`: compares the time zone of this machine with `timezone`.

use bstr::{BString, ByteSlice};

use crate::action::whole;
use crate::{Action, Outcome, Promises, Run, Work};
use dsau_policy::Section;

pub static ACTION: Action = Action {
    name: "checktimezone",
    section: Section::Control,
    operator: "checktimezone",
    expand: whole,
    once: true,
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

fn work(run: &mut Run<'_>, _: &mut dyn Promises) {
    let wanted = run.query.placed_list("timezone");
    let place = wanted
        .iter()
        .rev()
        .find_map(|(_, pos)| pos.as_ref())
        .map_or_default(|pos| format!("{}:{}: ", pos.file, pos.line));
    if wanted.is_empty() {
        run.effects
            .report
            .error("checktimezone: timezone is not set in control; nothing to check");
        run.effects.count(Outcome::Failed);
        return;
    }

    let names = names(&run.query.now);
    let is_local_zone = |zone: &BString| names.iter().any(|name| name.as_bytes() == zone.as_bytes());
    if wanted.iter().any(|(zone, _)| is_local_zone(zone)) {
        return run.effects.count(Outcome::Kept);
    }
    run.effects.count(Outcome::Failed);

    let wanted: Vec<BString> = wanted.into_iter().map(|(zone, _)| zone).collect();
    run.effects.report.error(format_args!(
        "{place}the time zone of this machine is {}, expected one of {}",
        names.join(" or "),
        bstr::join(" ", wanted).as_bstr()
    ));
}

/// The names of the time zone: its current abbreviation, the one in the other half of the year, and the name (`Europe/Oslo`).
fn names(now: &jiff::ZonedDateTime) -> Vec<String> {
    let mut names = vec![now.strftime("%Z").to_string()];
    let half = now.checked_add(jiff::Span::new().weeks(26));
    names.extend(half.map(|then| then.strftime("%Z").to_string()));
    names.extend(now.time_zone().iana_name().map(str::to_string));
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_has_a_summer_and_a_winter_name() {
        let now: jiff::ZonedDateTime = "2026-11-22T03:00:00+01:00[Europe/Oslo]".parse().unwrap();
        assert_eq!(names(&now), ["CET", "CEST", "Europe/Oslo"]);
    }
}
