//! The history as `cmviewcl --history` shows it.

use std::collections::BTreeSet;

use jiff::tz::TimeZone;

use super::table::Selection;
use crate::history::{Event, EventKind};
use dsau_base::text::columns;

/// The selected events. Two kinds of details are left out unless `all` is set: commands, which show as the causes of other events, and
/// the halt with which a move begins, which the event of the move includes.
pub fn entries<'a>(events: &'a [Event], selection: &Selection, all: bool) -> Vec<&'a Event> {
    // The events that a later one continues, each identified by its package and its `order`.
    let continued: BTreeSet<_> = events
        .iter()
        .filter_map(|event| Some((event.package.as_ref()?, event.follows?)))
        .collect();
    // Whether one of the selected names is in these fields or among the targets of the event. An empty selection matches all events.
    let mentions = |names: &[String], event: &Event, fields: &[&Option<String>]| {
        names.is_empty()
            || fields
                .iter()
                .copied()
                .flatten()
                .chain(&event.targets)
                .any(|name| names.contains(name))
    };
    let shown = |event: &&Event| {
        let begins_move = |package| continued.contains(&(package, event.order));
        let is_detail = event.kind == EventKind::Command || event.package.as_ref().is_some_and(begins_move);
        (all || !is_detail)
            && mentions(&selection.packages, event, &[&event.package])
            && mentions(&selection.nodes, event, &[&event.from, &event.to])
    };
    events.iter().filter(shown).collect()
}

/// One line for each event, below a header.
pub fn table(events: &[&Event], zone: &TimeZone) -> String {
    let header = ["TIME", "EVENT", "PACKAGE", "FROM", "TO", "WHO", "CAUSE"].map(String::from);
    let field = |text: Option<&str>| dsau_base::log::clean(text.unwrap_or("-"));
    let row = |event: &&Event| {
        let time = event.timestamp().to_zoned_datetime(zone.clone());
        [
            time.strftime("%Y-%m-%d %H:%M:%S").to_string(),
            event.kind.name().to_string(),
            field(event.package.as_deref()),
            field(event.from.as_deref()),
            field(event.to.as_deref()),
            field(event.user.as_deref()),
            field(Some(&event.cause)),
        ]
    };
    let rows: Vec<[String; 7]> = std::iter::once(header).chain(events.iter().map(row)).collect();
    columns(&rows, &[]).into_iter().map(|line| line + "\n").collect()
}
