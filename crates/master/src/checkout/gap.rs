//! The ways in which a directory differs from its commit although nobody has edited it.

use std::fmt;

use bstr::{BString, ByteSlice};

use dsau_base::diag::harmless;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Empty for the directory itself.
    pub path: BString,
    pub kind: GapKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GapKind {
    /// The index is empty, as after a clone whose checkout has failed.
    NotCheckedOut,
    /// The file is missing, and its entry in the index tells git to ignore that.
    Sparse,
    AbsentSubmodule,
    /// The submodule has another commit than the index names.
    MovedSubmodule,
    /// The file is missing, or the filter with this name has not converted it from the form that the repository stores.
    Unfiltered(String),
    /// The file has CRLF where the commit has LF, and git does not count that as a change.
    LineEnds,
    /// The type or mode of the file is not that of the commit, and this setting hides the difference from git.
    Unsupported(&'static str),
}

impl Gap {
    /// Describes the first gap, and counts the others.
    pub fn summary(gaps: &[Gap]) -> String {
        match gaps {
            [] => String::new(),
            [gap] => gap.to_string(),
            [gap, others @ ..] => format!("{gap} (and {} more)", others.len()),
        }
    }

    pub fn hint(&self) -> String {
        match &self.kind {
            GapKind::NotCheckedOut => "clone it again, and mind the errors of git".into(),
            GapKind::Sparse => {
                "run 'git sparse-checkout disable'; 'git ls-files -v' marks such files with S or in lower case".into()
            }
            GapKind::AbsentSubmodule => "run 'git submodule update --init --recursive'".into(),
            GapKind::MovedSubmodule => {
                "run 'git submodule update --init --recursive', or 'git add' the submodule if its commit is intended"
                    .into()
            }
            GapKind::Unfiltered(name) if name == "lfs" => {
                "install git-lfs, and run 'git lfs install; git lfs pull' as the owner of the clone".into()
            }
            GapKind::Unfiltered(name) if name.starts_with("git-crypt") => "run 'git-crypt unlock'".into(),
            GapKind::Unfiltered(name) => format!(
                "set up the filter in this clone, and check the file out again; \
                 if it needs no conversion, run 'git config filter.{name}.smudge cat'"
            ),
            GapKind::LineEnds => "clone it again with 'git clone -c core.autocrlf=false'".into(),
            GapKind::Unsupported(setting) => format!("clone it on a Linux file system, with {setting}=true"),
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = harmless(&self.path);
        let path = path.as_bstr();
        match &self.kind {
            GapKind::NotCheckedOut if path.is_empty() => write!(f, "git has not finished checking it out"),
            GapKind::NotCheckedOut => write!(f, "git has not finished checking out {path}"),
            GapKind::LineEnds => write!(f, "{path} has CRLF line ends, and the commit has not"),
            GapKind::Sparse => write!(f, "a sparse checkout has left out {path}"),
            GapKind::AbsentSubmodule => write!(f, "the submodule {path} is not checked out"),
            GapKind::MovedSubmodule => write!(f, "the submodule {path} is not at its recorded commit"),
            GapKind::Unfiltered(name) => write!(f, "the filter '{name}' has not produced the content of {path}"),
            GapKind::Unsupported(setting) => {
                write!(
                    f,
                    "{path} lacks the type or mode of the commit, because {setting} is false"
                )
            }
        }
    }
}
