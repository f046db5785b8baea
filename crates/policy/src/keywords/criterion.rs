//! The keys of `filters:`.

/// A criterion of files or processes, or something that a filter sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Criterion {
    Owner,
    Group,
    Mode,
    Type,
    ExecProgram,
    ExecRegex,
    /// The lower end of a range, with the name of the range in `Result`.
    From(&'static str),
    To(&'static str),
    /// A regular expression that must match the whole value.
    Regex,
    Result,
    DefineClasses,
    ElseDefineClasses,
}

static CRITERIA: &[(&str, Criterion)] = &[
    ("Owner", Criterion::Owner),
    ("Group", Criterion::Group),
    ("Mode", Criterion::Mode),
    ("Type", Criterion::Type),
    ("FromSize", Criterion::From("Size")),
    ("ToSize", Criterion::To("Size")),
    ("FromCtime", Criterion::From("Ctime")),
    ("ToCtime", Criterion::To("Ctime")),
    ("FromMtime", Criterion::From("Mtime")),
    ("ToMtime", Criterion::To("Mtime")),
    ("FromAtime", Criterion::From("Atime")),
    ("ToAtime", Criterion::To("Atime")),
    ("FromTTime", Criterion::From("TTime")),
    ("ToTTime", Criterion::To("TTime")),
    ("FromSTime", Criterion::From("STime")),
    ("ToSTime", Criterion::To("STime")),
    ("ExecRegex", Criterion::ExecRegex),
    ("ExecProgram", Criterion::ExecProgram),
    ("NameRegex", Criterion::Regex),
    ("IsSymLinkTo", Criterion::Regex),
    ("PID", Criterion::Regex),
    ("PPID", Criterion::Regex),
    ("PGID", Criterion::Regex),
    ("RSize", Criterion::Regex),
    ("VSize", Criterion::Regex),
    ("Status", Criterion::Regex),
    ("Command", Criterion::Regex),
    ("TTY", Criterion::Regex),
    ("Priority", Criterion::Regex),
    ("Threads", Criterion::Regex),
    ("Result", Criterion::Result),
    ("DefineClasses", Criterion::DefineClasses),
    ("ElseDefineClasses", Criterion::ElseDefineClasses),
];

impl Criterion {
    /// Finds a key in any case, and returns its usual spelling with it.
    pub fn find(key: &[u8]) -> Option<(&'static str, Criterion)> {
        CRITERIA
            .iter()
            .copied()
            .find(|(name, _)| key.eq_ignore_ascii_case(name.as_bytes()))
    }

    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        CRITERIA.iter().map(|(name, _)| *name)
    }
}
