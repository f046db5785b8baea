//! Whether class predicates can be true together on some machine at some time, by trying all values of their names.
//! Exclusive classes, such as two hours, are never true together.

use bstr::BStr;

use super::hard_classes::{self, Shape};
use crate::ClassExpr;

/// With more names the answer is "possible", because the work doubles with each name.
const MAX_NAMES: usize = 14;

/// Whether there can be a machine and a time at which each predicate has the wanted value. For example, `[(a, true), (b, false)]` asks
/// whether `a` can hold while `b` does not.
pub(crate) fn possible(wanted: &[(&ClassExpr, bool)]) -> bool {
    let mut names: Vec<&BStr> = Vec::new();
    for name in wanted.iter().flat_map(|(expr, _)| expr.names()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }

    // `any` is always true, and an impossible time class such as `Hr24` is always false. All other names are free to have either value.
    let never = |name: &BStr| matches!(hard_classes::shape(name), Shape::Never(_));
    let free: Vec<&BStr> = names
        .into_iter()
        .filter(|name| *name != "any" && !never(name))
        .collect();
    if free.len() > MAX_NAMES {
        return true;
    }

    // For each free name, the family of exclusive classes that it belongs to, if any: `Hr01` and `Hr02` both have "the hour". A combination
    // in which two names of one family are true is a clash, and cannot occur.
    let rivals: Vec<Option<&str>> = free.iter().map(|name| hard_classes::rivals(name)).collect();

    // Try every combination. Each bit of `bits` is the value of one name in `free`.
    (0u32..1 << free.len()).any(|bits| {
        let is_true = |at: usize| bits & (1 << at) != 0;
        let clash = (0..free.len()).any(|at| {
            is_true(at)
                && rivals[at].is_some()
                && (0..at).any(|earlier| is_true(earlier) && rivals[earlier] == rivals[at])
        });
        let is_defined = |name: &BStr| name == "any" || free.iter().position(|free| *free == name).is_some_and(is_true);
        !clash && wanted.iter().all(|(expr, value)| expr.eval(&is_defined) == *value)
    })
}

/// Whether both predicates can be true at once.
pub(crate) fn together(a: &ClassExpr, b: &ClassExpr) -> bool {
    (a.is_any() && b.is_any()) || possible(&[(a, true), (b, true)])
}

/// Whether `b` is true wherever `a` is.
pub(crate) fn implies(a: &ClassExpr, b: &ClassExpr) -> bool {
    b.is_any() || a == b || !possible(&[(a, true), (b, false)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expr(text: &str) -> ClassExpr {
        ClassExpr::parse(text).unwrap()
    }

    #[test]
    fn a_contradiction_can_never_hold() {
        for never in [
            "a.!a",
            "(a|b).!a.!b",
            "!any",
            "linux.hpux",
            "Monday.Tuesday",
            "a.Hr24",
            "Hr01&Hr02.x",
            "a..b",
        ] {
            assert!(!possible(&[(&expr(never), true)]), "{never}");
        }

        for fine in [
            "a",
            "!a",
            "a|!a",
            "linux|hpux",
            "!linux.!hpux",
            "Hr01.Hr01_Q2",
            "debian.ubuntu",
            "any",
        ] {
            assert!(possible(&[(&expr(fine), true)]), "{fine}");
        }
    }

    #[test]
    fn one_predicate_may_imply_another() {
        assert!(implies(&expr("a.b"), &expr("a")));
        assert!(implies(&expr("linux"), &expr("!hpux")));
        assert!(implies(&expr("a"), &expr("any")));
        assert!(!implies(&expr("a"), &expr("b")));
        assert!(!together(&expr("linux"), &expr("aix")));
        assert!(together(&expr("web"), &expr("db")));
    }

    #[test]
    fn large_predicates_are_not_tried() {
        let many: Vec<String> = (0..40).map(|number| format!("a{number}")).collect();
        assert!(possible(&[(&expr(&format!("{}.!a0", many.join("."))), true)]));
    }
}
