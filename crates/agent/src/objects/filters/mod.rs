//! `filters:`: conditions on files and processes, used by `filter=`.
//!
//! A filter names criteria, and `Result` combines them like classes. An unknown filter matches everything, as in cfengine 2.

mod bound;
mod facts;

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use crate::rules::mode::ModeChange;
use crate::rules::owner;
use crate::{Job, Query, Run};
use dsau_policy::{Body, ClassExpr, Criterion, Ere, Section};
use dsau_transfer::fsx::{Dir, EntryRef, Kind, Meta};
use facts::{Facts, FileType, Property, file_fits};

/// The filters of a rule. An object must match all of them.
#[derive(Debug, Default)]
pub struct Filters(Vec<Filter>);

#[derive(Debug)]
struct Filter {
    criteria: Vec<Condition>,
    result: ClassExpr,
    define: Vec<BString>,
    else_define: Vec<BString>,
}

/// One criterion of a filter.
#[derive(Debug)]
struct Condition {
    /// The name by which `Result` refers to it.
    name: &'static str,
    property: Option<Property>,
    test: Test,
}

impl Condition {
    fn new(name: &'static str, test: Test) -> Condition {
        let property = Property::of_criterion(name);
        Condition { name, property, test }
    }
}

/// What a criterion demands.
#[derive(Debug)]
enum Test {
    /// IDs of users or groups; `None`: those without a name.
    Ids(Vec<Option<u32>>),
    Mode(ModeChange),
    Types(Vec<FileType>),
    /// From and to, inclusive.
    Range(i128, i128),
    Regex(Ere),
    /// `ExecProgram`: the command must succeed.
    Program(BString),
    /// `ExecRegex`: a line of the command's output must match.
    Output(BString, Ere),
}

/// The columns of ps for one process, by criterion.
pub type Columns<'a> = dyn Fn(&str) -> Option<BString> + 'a;

/// The filters that a rule names with `filter=`.
pub(crate) fn named(query: &Query<'_>, job: &Job) -> Result<Filters, String> {
    by_name(query, &query.values(job, "filter"))
}

/// As [`named`], for rules that remove things or end processes. A filter that does not exist is an error here; elsewhere it lets
/// everything pass, as in cfengine 2.
pub(crate) fn named_strictly(query: &Query<'_>, job: &Job) -> Result<Filters, String> {
    let names = query.values(job, "filter");
    let exists = |name: &&BString| {
        query
            .rules(Section::Filters)
            .into_iter()
            .any(|rule| query.expand(rule.promiser.as_bstr()) == **name && query.holds(&rule.class))
    };
    match names.iter().find(|name| !exists(name)) {
        Some(name) => Err(format!("undefined filter {name}; the rule is skipped")),
        None => by_name(query, &names),
    }
}

pub(crate) fn by_name(query: &Query<'_>, names: &[BString]) -> Result<Filters, String> {
    let mut filters = Vec::new();
    if names.is_empty() {
        return Ok(Filters::default());
    }
    for rule in query.rules(Section::Filters) {
        if !names.contains(&query.expand(rule.promiser.as_bstr())) || !query.holds(&rule.class) {
            continue;
        }
        if let Body::Pairs(pairs) = &rule.body {
            let now = query.now.clone();
            let expand = |text: &BString| query.expand(text.as_bstr());
            let filter = read(pairs.iter().map(|(key, value, _)| (key.as_bstr(), expand(value))), &now);
            filters.push(filter.map_err(|why| format!("filter {}: {why}", rule.promiser))?);
        }
    }
    Ok(Filters(filters))
}

fn read<'a>(pairs: impl Iterator<Item = (&'a BStr, BString)>, now: &jiff::ZonedDateTime) -> Result<Filter, String> {
    let mut criteria: Vec<Condition> = Vec::new();
    let mut result = None;
    let mut define = Vec::new();
    let mut else_define = Vec::new();
    for (key, value) in pairs {
        let key = key.trim_end_with(|c| c == ':');
        let (name, criterion) = Criterion::find(key).ok_or_else(|| format!("unknown criterion {}", key.as_bstr()))?;
        let mut add = |test| criteria.push(Condition::new(name, test));
        match criterion {
            Criterion::From(range) => set_bounds(
                &mut criteria,
                range,
                Some(bound::read(range, value.as_bstr(), now)?),
                None,
            ),
            Criterion::To(range) => set_bounds(
                &mut criteria,
                range,
                None,
                Some(bound::read(range, value.as_bstr(), now)?),
            ),
            Criterion::Regex => add(Test::Regex(Ere::new(&value).map_err(|e| e.to_string())?)),
            Criterion::Owner => add(Test::Ids(ids(&value, owner::uid)?)),
            Criterion::Group => add(Test::Ids(ids(&value, owner::gid)?)),
            Criterion::Mode => add(Test::Mode(
                ModeChange::parse(&value).map_err(|error| error.to_string())?,
            )),
            Criterion::Type => add(Test::Types(file_types(&value))),
            Criterion::ExecProgram => add(Test::Program(value)),
            Criterion::ExecRegex => {
                let (command, regex) = exec_regex(&value)?;
                add(Test::Output(command, regex));
            }
            Criterion::Result => result = Some(ClassExpr::parse(&value).map_err(|e| e.to_string())?),
            Criterion::DefineClasses => define = classes(&value),
            Criterion::ElseDefineClasses => else_define = classes(&value),
        }
    }

    Ok(Filter {
        criteria,
        result: result.ok_or("it has no Result")?,
        define,
        else_define,
    })
}

/// Sets ends of the range `name`. Two criteria, such as `FromSize` and `ToSize`, make one range; an end that neither sets is open.
fn set_bounds(criteria: &mut Vec<Condition>, name: &'static str, from: Option<i128>, to: Option<i128>) {
    let known = criteria.iter_mut().find(|known| known.name == name);
    if let Some(Condition {
        test: Test::Range(low, high),
        ..
    }) = known
    {
        *low = from.unwrap_or(*low);
        *high = to.unwrap_or(*high);
    } else {
        let range = Test::Range(from.unwrap_or(i128::MIN), to.unwrap_or(i128::MAX));
        criteria.push(Condition::new(name, range));
    }
}

fn file_types(value: &[u8]) -> Vec<FileType> {
    value.split(|byte| *byte == b'|').filter_map(FileType::parse).collect()
}

fn classes(value: &[u8]) -> Vec<BString> {
    value
        .split(|byte| matches!(byte, b':' | b',' | b'.'))
        .map(|class| BString::from(class.trim()))
        .filter(|class| !class.is_empty())
        .collect()
}

fn ids(value: &[u8], find: fn(&BStr) -> Result<u32, String>) -> Result<Vec<Option<u32>>, String> {
    value
        .split(|byte| *byte == b'|')
        .map(|name| name.trim().as_bstr())
        .map(|name| {
            if name.eq_ignore_ascii_case(b"none") {
                Ok(None)
            } else {
                find(name).map(Some)
            }
        })
        .collect()
}

/// Splits the value of `ExecRegex`, which has the form `/command $(this) (regex)`.
fn exec_regex(value: &[u8]) -> Result<(BString, Ere), String> {
    let wrong = || "ExecRegex requires a command and a regular expression in parentheses".to_string();
    let text = value.trim_end().strip_suffix(b")").ok_or_else(wrong)?;
    // The search starts at the end, because the command may have parentheses too.
    let at = text.rfind(b" (").ok_or_else(wrong)?;
    Ok((text[..at].into(), Ere::new(&text[at + 2..]).map_err(|e| e.to_string())?))
}

impl Filters {
    /// Whether a file of this machine matches. This runs the programs of the filters and sets their classes.
    pub fn pass(&self, run: &mut Run<'_>, dir: &Dir, name: &BStr, path: &Path, meta: &Meta) -> bool {
        let target = || dir.read_link(name).ok();
        let facts = Facts {
            kind: Kind::of(meta),
            mode: meta.mode(),
            uid: meta.uid(),
            gid: meta.gid(),
            size: meta.size(),
            ctime: meta.ctime(),
            mtime: meta.mtime(),
            atime: Some(meta.atime()),
            name,
            path: Some(path),
            target: &target,
        };
        self.pass_facts(run, &facts)
    }

    /// As [`Filters::pass`], for an object in a manifest. What the source does not tell, such as access times, does not match.
    pub fn pass_entry(&self, run: &mut Run<'_>, entry: &EntryRef<'_>, path: &Path, local: bool) -> bool {
        let target = || Some(entry.target.to_owned());
        let facts = Facts {
            kind: entry.kind,
            mode: entry.mode,
            uid: entry.uid,
            gid: entry.gid,
            size: entry.size,
            ctime: entry.ctime,
            mtime: entry.mtime,
            atime: None,
            name: path
                .file_name()
                .map_or(BStr::new(""), |name| BStr::new(name.as_bytes())),
            path: local.then_some(path),
            target: &target,
        };
        self.pass_facts(run, &facts)
    }

    fn pass_facts(&self, run: &mut Run<'_>, facts: &Facts<'_>) -> bool {
        self.0.iter().all(|filter| {
            let holds = filter
                .result
                .eval(&|criterion: &BStr| filter.passes(criterion, |condition| file_fits(condition, facts)));
            filter.define_classes(run, holds)
        })
    }

    pub fn pass_process(&self, run: &mut Run<'_>, columns: &Columns<'_>) -> bool {
        self.0.iter().all(|filter| {
            let holds = filter
                .result
                .eval(&|criterion: &BStr| filter.passes(criterion, |condition| process_fits(condition, columns)));
            filter.define_classes(run, holds)
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Filter {
    /// Evaluates one name in `Result`, such as `Owner`. The name is true if the filter has criteria of that name, and all of them are
    /// met.
    fn passes(&self, name: &BStr, is_met: impl Fn(&Condition) -> bool) -> bool {
        let mut conditions = self
            .criteria
            .iter()
            .filter(|condition| condition.name.as_bytes().eq_ignore_ascii_case(name))
            .peekable();
        conditions.peek().is_some() && conditions.all(is_met)
    }

    /// Defines the classes for the result `holds`, and passes that result on.
    fn define_classes(&self, run: &mut Run<'_>, holds: bool) -> bool {
        for class in if holds { &self.define } else { &self.else_define } {
            run.define(class.as_bstr());
        }
        holds
    }
}

fn process_fits(condition: &Condition, columns: &Columns<'_>) -> bool {
    let Some(value) = columns(condition.name) else {
        return false;
    };
    match &condition.test {
        Test::Ids(ids) => ids.iter().any(|id| *id == owner::uid(value.as_bstr()).ok()),
        Test::Regex(ere) => ere.matches(&value),
        Test::Range(low, high) => {
            let value = value.to_str().ok().and_then(|text| text.parse::<i128>().ok());
            value.is_some_and(|value| (*low..=*high).contains(&value))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> jiff::ZonedDateTime {
        "2026-11-21T20:00:00+00:00[UTC]".parse().unwrap()
    }

    fn filter(pairs: &[(&str, &str)]) -> Result<Filter, String> {
        read(
            pairs
                .iter()
                .map(|(key, value)| (BStr::new(*key), BString::from(*value))),
            &now(),
        )
    }

    #[test]
    fn incomplete_filter_is_refused() {
        assert_eq!(filter(&[("Owner", "root")]).unwrap_err(), "it has no Result");
        assert_eq!(
            filter(&[("Colour", "red"), ("Result", "Colour")]).unwrap_err(),
            "unknown criterion Colour"
        );
    }

    #[test]
    fn criteria_and_results() {
        let top = tempfile::tempdir().unwrap();
        std::fs::write(top.path().join("a.c"), "x".repeat(300)).unwrap();
        std::fs::write(top.path().join("b.o"), "x".repeat(9000)).unwrap();
        std::os::unix::fs::symlink("a.c", top.path().join("ln")).unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let pass = |pairs: &[(&str, &str)], name: &str| {
            let filter = filter(pairs).unwrap();
            let meta = dir.meta(name.into()).unwrap();
            let path = top.path().join(name);
            let target = || dir.read_link(name.into()).ok();
            let facts = Facts {
                kind: Kind::of(&meta),
                mode: meta.mode(),
                uid: meta.uid(),
                gid: meta.gid(),
                size: meta.size(),
                ctime: meta.ctime(),
                mtime: meta.mtime(),
                atime: Some(meta.atime()),
                name: name.into(),
                path: Some(&path),
                target: &target,
            };
            filter
                .result
                .eval(&|criterion: &BStr| filter.passes(criterion, |condition| file_fits(condition, &facts)))
        };

        let sized = [
            ("FromSize", "5k"),
            ("ToSize", "inf"),
            ("NameRegex", r".*\.[co]"),
            ("Result", "Size.NameRegex"),
        ];
        assert!(pass(&sized, "b.o") && !pass(&sized, "a.c"));

        let links = [
            ("Type", "link|dir"),
            ("IsSymLinkTo", "a.*"),
            ("Result", "Type.IsSymLinkTo"),
        ];
        assert!(pass(&links, "ln") && !pass(&links, "a.c"));

        let either = [("Type", "link"), ("NameRegex", "b.*"), ("Result", "Type|NameRegex")];
        assert!(pass(&either, "ln") && pass(&either, "b.o") && !pass(&either, "a.c"));
        let program = [("ExecProgram", "/usr/bin/test -L $(this)"), ("Result", "!ExecProgram")];
        assert!(!pass(&program, "ln") && pass(&program, "b.o"));
        let output = [
            ("ExecRegex", r"/bin/echo size $(this) (size .*/a\.c)"),
            ("Result", "ExecRegex"),
        ];
        assert!(pass(&output, "a.c") && !pass(&output, "b.o"));
        let old = [("ToMtime", "tminus(0,0,1,0,0,0)"), ("Result", "Mtime")];
        // New files are younger than a day, unless the clock of the test is ahead.
        assert!(!pass(&old, "a.c") || now().timestamp() > jiff::Timestamp::now());
    }
}
