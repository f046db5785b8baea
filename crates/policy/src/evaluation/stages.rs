//! The action sequence of a strict site. cfagent.conf(5), "Strict sites", has the rules.
//!
//! The sequence gets this order: the rules that packages depend on, the packages, missing accounts, and then all other actions.
//! For example, `( shellcommands users copy packages )` becomes:
//!
//! 1. `shellcommands`, which keeps its place at the start;
//! 2. `copy users shellcommands packages`, in [`Stage::BeforePackages`];
//! 3. `packages`;
//! 4. `users`, in [`Stage::Accounts`];
//! 5. `copy users`.

use bstr::ByteSlice;

use crate::{BEFORE_PACKAGES, ClassExpr, Program, Rule, Section, SequenceEntry, Stage, actions_of};

/// Actions that set up the machine for all others. They act even without a rule, so a missing one is added only under the classes of
/// its rules, not under `any`.
const MACHINE_ACTIONS: [&str; 6] = ["netconfig", "resolve", "unmount", "addmounts", "mountall", "mailcheck"];
/// Actions that may need packages and accounts, and that may provide the files of `users`.
const FILE_ACTIONS: [&str; 5] = ["directories", "links", "copy", "files", "editfiles"];
const OTHER_ACTIONS: [&str; 8] = [
    "users",
    "packages",
    "disable",
    "tidy",
    "required",
    "methods",
    "processes",
    "shellcommands",
];

impl SequenceEntry {
    /// Whether the entry names one of these actions and defines no class: `copy` and `copy.IfElapsed5` are plain, `copy.early` is not.
    /// Only plain entries are moved or repeated. The others keep the place that their author chose.
    fn is_plain(&self, actions: &[&str]) -> bool {
        let is_lock_option = |suffix: &[u8]| suffix.starts_with(b"IfElapsed") || suffix.starts_with(b"ExpireAfter");
        actions.iter().any(|action| self.is_of(action)) && self.text.split_str(".").skip(1).all(is_lock_option)
    }

    fn in_stage(&self, stage: Stage) -> SequenceEntry {
        SequenceEntry { stage, ..self.clone() }
    }
}

/// Gives a strict policy its action sequence.
pub(crate) fn arrange(program: &mut Program) {
    add_unnamed(program);
    program.context.may_set(BEFORE_PACKAGES.as_bytes());

    // The entries before the first one for files, packages or accounts keep their place.
    let is_dependent = |entry: &SequenceEntry| entry.is_plain(&FILE_ACTIONS) || entry.is_plain(&["packages", "users"]);
    let start = program.sequence.iter().position(is_dependent).unwrap_or(0);
    let mut rest = program.sequence.split_off(start);

    // Each plain action is repeated in an early stage, in which it carries out only the rules that the packages depend on.
    let mut early: Vec<_> = program
        .sequence
        .iter()
        .chain(&rest)
        .filter(|entry| entry.is_plain(&FILE_ACTIONS) || entry.is_plain(&OTHER_ACTIONS))
        .map(|entry| entry.in_stage(Stage::BeforePackages))
        .collect();
    // Files come first, because useradd(8) reads some of them. Users come next, before a package can take a fixed user ID.
    // The keys are negated because `false` sorts first.
    early.sort_by_key(|entry| (!entry.is_plain(&FILE_ACTIONS), !entry.is_of("users")));
    program.sequence.extend(early);

    // Packages move ahead of the remaining entries, and missing accounts are created after them.
    program
        .sequence
        .extend(rest.extract_if(.., |entry| entry.is_plain(&["packages"])));
    program.sequence.extend(
        rest.iter()
            .filter(|entry| entry.is_plain(&["users"]))
            .map(|entry| entry.in_stage(Stage::Accounts)),
    );

    // `users` moves behind the last action for files, because keys, passwords and shells may be golden files.
    // The sort is stable, and puts `true` last.
    let files_end = rest
        .iter()
        .rposition(|entry| entry.is_plain(&FILE_ACTIONS))
        .map_or(0, |last| last + 1);
    rest[..files_end].sort_by_key(|entry| entry.is_plain(&["users"]));
    program.sequence.append(&mut rest);
}

/// On a strict site every section runs. So if a section has rules but the sequence lacks its action, this adds an entry for the action.
fn add_unnamed(program: &mut Program) {
    // Find the sections for which the sequence has no action.
    let is_named = |word: &&str| program.sequence.iter().any(|entry| entry.is_of(word));
    let mut sections: Vec<Section> = program.rules.iter().map(|rule| rule.section).collect();
    sections.sort_unstable();
    sections.dedup();
    sections.retain(|section| !actions_of(*section).is_empty() && !actions_of(*section).iter().any(is_named));

    // Go through the actions in their usual order. A missing action gets one entry, or one for each class if it is a machine action.
    let order = [&MACHINE_ACTIONS[..], &FILE_ACTIONS, &OTHER_ACTIONS].concat();
    for (rank, word) in order.iter().enumerate() {
        let mut entries: Vec<SequenceEntry> = Vec::new();
        let needs_action = |rule: &&Rule| sections.contains(&rule.section) && actions_of(rule.section).contains(word);
        for rule in program.rules.iter().filter(needs_action) {
            let class = if MACHINE_ACTIONS.contains(word) {
                rule.class.clone()
            } else {
                ClassExpr::any()
            };
            if entries.iter().all(|entry| entry.class != class) {
                entries.push(SequenceEntry::new(class, (*word).into(), rule.pos.clone()));
            }
        }

        // Insert the entries before the first action that comes later in `order`.
        let next = program
            .sequence
            .iter()
            .position(|entry| entry.is_plain(&order[rank + 1..]))
            .unwrap_or(program.sequence.len());
        program.sequence.splice(next..next, entries);
    }
    program.unnamed_sections = sections;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{errors, loaded};

    /// Without the entries before packages; `+users` creates accounts.
    fn sequence(policy: &str) -> String {
        let program = loaded(&format!("control: StrictSite = ( on ) {policy}"));
        let words = program.sequence.iter().filter_map(|entry| match entry.stage {
            Stage::BeforePackages => None,
            Stage::Accounts => Some(format!("+{}", entry.text)),
            Stage::Main => Some(entry.text.to_string()),
        });
        Vec::from_iter(words).join(" ")
    }

    #[test]
    fn packages_and_accounts_precede_files() {
        assert_eq!(
            sequence("actionsequence = ( resolve users files copy packages.IfElapsed5 tidy )"),
            "resolve packages.IfElapsed5 +users files copy users tidy"
        );
    }

    #[test]
    fn entries_with_classes_keep_their_place() {
        assert_eq!(
            sequence("actionsequence = ( copy.first copy packages shellcommands packages.last )"),
            "copy.first packages copy shellcommands packages.last"
        );
    }

    #[test]
    fn unnamed_sections_are_added() {
        assert_eq!(
            sequence(
                "actionsequence = ( copy shellcommands ) users: a packages: b files: /c miscmounts: h:/d /d mode=ro"
            ),
            "addmounts mountall packages +users copy files users shellcommands"
        );
        assert_eq!(
            sequence("Hr02:: actionsequence = ( tidy ) tidy: /a pattern=* age=1"),
            "tidy"
        );
    }

    #[test]
    fn misspelled_switch_is_an_error() {
        assert!(errors("control: StrictSite = ( onn )")[0].contains("must be on or off"));
    }
}
