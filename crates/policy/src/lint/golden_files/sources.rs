//! Which parts of the tree the rules of a policy copy.

use bstr::ByteSlice;

use crate::lint::file_classes::ALL;
use crate::{Finding, Pos, Program, Section};

/// The finding that no rule copies the directory `all` of the tree `dir`, which has the files for every machine.
pub fn uncopied_golden_files(program: &Program, dir: &str) -> Option<Finding> {
    let all = format!("{dir}/{ALL}");
    let holds = |top: &[u8], path: &[u8]| {
        let rest = path.strip_prefix(top.trim_end_with(|c| c == '/'));
        rest.is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
    };
    let is_copied = program.section(Section::Copy).any(|rule| {
        let from = program.context.expand(rule.promiser.as_bstr());
        holds(&from, all.as_bytes()) || holds(all.as_bytes(), &from)
    });
    if is_copied {
        return None;
    }

    let pos = Pos {
        file: all.into(),
        line: 1,
        col: 1,
    };
    let message = format!("no rule copies the files of {ALL}, so no host gets them");
    let hint = "'csync_wizard --enable files' enables that rule".to_string();
    Some(Finding::warning("golden-directory", &pos, message, Some(hint)))
}

/// Whether a rule copies from this name at the top of the tree, as from `master_files/etc`: then it is not meant as a class.
pub(super) fn is_source_of_rule(program: &Program, dir: &str, name: &[u8]) -> bool {
    // The policy may reach the tree by another path, such as a link to the disk of a cluster.
    let tree_name = dir.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let top = [b"/", tree_name.as_bytes(), b"/", name, b"/"].concat();
    program
        .section(Section::Copy)
        .flat_map(|rule| program.context.iterate(rule.promiser.as_bstr()))
        .any(|source| [source.as_slice(), b"/"].concat().contains_str(&top))
}
