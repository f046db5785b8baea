//! `SuspiciousNames`, `FileExtensions` and `NonAlphaNumFiles`: reports suspicious names in the trees that `files:` and
//! `tidy:` check.

use std::path::Path;

use bstr::{BStr, BString};

use crate::reporting::report::Level;
use crate::{Query, Run};
use dsau_transfer::fsx::any_matches;

#[derive(Clone, Debug, Default)]
pub struct Suspicion {
    names: Vec<BString>,
    extensions: Vec<BString>,
    /// `NonAlphaNumFiles`: a name without a letter or digit is suspicious.
    symbols: bool,
}

impl Suspicion {
    pub fn of(query: &Query<'_>) -> Suspicion {
        Suspicion {
            names: query.list("SuspiciousNames"),
            extensions: query.list("FileExtensions"),
            symbols: query.is_on("NonAlphaNumFiles"),
        }
    }

    /// Reports an object if its name is suspicious.
    pub fn look(&self, run: &mut Run<'_>, path: &Path, name: &BStr, is_dir: bool) {
        if let Some(why) = self.why(name, is_dir) {
            let shown = path.display();
            run.effects
                .report
                .say(Level::Silent, format_args!("Suspicious {why}: {shown}"));
        }
    }

    fn why(&self, name: &BStr, is_dir: bool) -> Option<&'static str> {
        let has_extension = |extension: &BString| {
            let extension = extension.trim_prefix(b".");
            name.strip_suffix(extension).is_some_and(|stem| stem.ends_with(b"."))
        };
        if any_matches(&self.names, name) {
            return Some("name");
        }
        if is_dir && self.extensions.iter().any(has_extension) {
            return Some("directory with a file name extension");
        }
        let plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte >= 0x80;
        (self.symbols && !name.iter().any(plain)).then_some("name without a letter or digit")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicious_names() {
        let suspicion = Suspicion {
            names: vec![".mo*".into(), "lrk3".into()],
            extensions: vec!["c".into(), ".o".into()],
            symbols: true,
        };
        for (name, is_dir, wanted) in [
            (".more", false, Some("name")),
            ("x.c", true, Some("directory with a file name extension")),
            ("x.o", true, Some("directory with a file name extension")),
            ("x.c", false, None),
            ("xc", true, None),
            ("...", true, Some("name without a letter or digit")),
            (". a", true, None),
        ] {
            assert_eq!(suspicion.why(name.into(), is_dir), wanted, "{name}");
        }
    }
}
