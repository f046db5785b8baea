//! `tidy`: removes old files. This file parses a rule, `sweep` carries it out.

mod sweep;

use std::path::PathBuf;

use bstr::{BStr, BString, ByteSlice};

use crate::objects::filters::Filters;
use crate::objects::selection::Ignore;
use crate::objects::suspicious::Suspicion;
use crate::objects::{filters, selection};
use crate::run::Planned;
use crate::{Action, BytesPath, Job, Outcome, Query, Run, Work};
use dsau_policy::Section;

pub static ACTION: Action = Action {
    name: "tidy",
    section: Section::Tidy,
    operator: "tidy",
    work: Work::Each(work),
    is_reversible: true,
    ..Action::DEFAULT
};

/// One day in nanoseconds.
const DAY: i128 = 24 * 3600 * 1_000_000_000;

/// `type=`: the time stamp that counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clock {
    Atime,
    Mtime,
    Ctime,
}

/// `rmdirs=`: what happens to empty directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EmptyDirs {
    Keep,
    Remove,
    /// They are removed, except for the directory that the rule names.
    Below,
}

/// `links=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Links {
    /// Treated like files, unless they lead to directories.
    Stop,
    /// Directories behind links are entered.
    Follow,
    /// Dead links are removed.
    Dead,
}

/// `size=`: files to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    AtLeast(u64),
    Below(u64),
    Empty,
}

/// A parsed rule.
#[derive(Debug)]
struct Plan {
    patterns: Vec<BString>,
    exclude: Vec<BString>,
    ignore: Ignore,
    suspicion: Suspicion,
    filters: Filters,
    /// The minimum age of a file, in nanoseconds.
    age: i128,
    clock: Clock,
    size: Size,
    empty_dirs: EmptyDirs,
    links: Links,
    /// `dirlinks=`: links to directories are treated like files.
    dir_links: bool,
    recurse: u32,
    xdev: bool,
    /// With `compress=true`, the command that compresses the files, which are then not removed.
    compress: Option<BString>,
    /// Set if removed files are to be listed in `.cfengine.rm` of the home directory. The number says how many levels the directory of
    /// the rule lies below that home directory.
    log: Option<usize>,
}

fn work(run: &mut Run<'_>, job: &Job) {
    if !run.is_absolute_or_home(job) {
        return;
    }

    let mut plan = match plan(&run.query, job) {
        Ok(plan) => plan,
        Err(why) => {
            run.effects.report.error(format_args!("{}: {why}", job.rule.pos));
            run.effects.broken = true;
            return run.record(job, Outcome::Failed);
        }
    };
    if let Some(levels) = levels_below_home(job.object.as_bstr())
        && run.query.is_on_by_default("LogTidyHomeFiles")
    {
        plan.log = Some(levels);
    }

    let places = folders(&run.effects.files, job.object.as_bstr(), || run.query.homes());
    let outcome = sweep::run(run, job, plan, &places);
    // [`Run::mark`] has counted each object.
    run.record_classes(job, outcome);
}

fn plan(query: &Query<'_>, job: &Job) -> Result<Plan, String> {
    let words = |name: &str| query.value(job, name).map(|word| word.to_ascii_lowercase());
    let bad = |name: &str, word: Vec<u8>| format!("invalid value for {name}: {}", word.as_bstr());
    if let Some(name) = query.empty_name(job.rule.promiser.as_bstr(), job.object.as_bstr()) {
        return Err(format!("{name} is empty: refusing to tidy {}", job.object));
    }
    if let Some(pattern) = query.empty_pattern(job, &["pattern", "include"]) {
        return Err(format!("{pattern} is empty: refusing to tidy {}", job.object));
    }

    let age = query.value(job, "age").ok_or("Must specify an age for tidy actions")?;
    let age: i128 = age
        .to_str()
        .ok()
        .and_then(|age| age.trim().parse::<u32>().ok())
        .ok_or_else(|| bad("age", age.to_vec()))?
        .into();
    let patterns = [query.values(job, "pattern"), query.values(job, "include")].concat();

    Ok(Plan {
        patterns: patterns
            .iter()
            .map(|pattern| plain_brackets(pattern.as_bstr()))
            .collect(),
        exclude: query.values(job, "exclude"),
        ignore: query.ignored(&query.values(job, "ignore")),
        suspicion: Suspicion::of(query),
        filters: filters::named_strictly(query, job)?,
        age: age * DAY,
        clock: match words("type") {
            None => Clock::Atime,
            Some(word) => match word.as_slice() {
                b"a" | b"atime" => Clock::Atime,
                b"m" | b"mtime" => Clock::Mtime,
                b"c" | b"ctime" => Clock::Ctime,
                _ => return Err(bad("type", word)),
            },
        },
        size: match words("size") {
            None => Size::AtLeast(0),
            Some(word) if word == b"empty" => Size::Empty,
            Some(word) => match word.strip_prefix(b"<") {
                Some(limit) => Size::Below(size(limit).ok_or_else(|| bad("size", word))?),
                None => Size::AtLeast(size(&word).ok_or_else(|| bad("size", word))?),
            },
        },
        empty_dirs: match words("rmdirs") {
            None => EmptyDirs::Keep,
            Some(word) => match word.as_slice() {
                b"true" | b"all" | b"on" | b"yes" => EmptyDirs::Remove,
                b"sub" => EmptyDirs::Below,
                b"false" | b"off" | b"no" => EmptyDirs::Keep,
                _ => return Err(bad("rmdirs", word)),
            },
        },
        links: match words("links") {
            None => Links::Stop,
            Some(word) => match word.as_slice() {
                b"stop" | b"keep" | b"false" => Links::Stop,
                b"traverse" | b"follow" | b"true" => Links::Follow,
                b"tidy" => Links::Dead,
                _ => return Err(bad("links", word)),
            },
        },
        dir_links: match words("dirlinks") {
            None => false,
            Some(word) => match word.as_slice() {
                b"keep" => false,
                b"tidy" | b"delete" => true,
                _ => return Err(bad("dirlinks", word)),
            },
        },
        recurse: query.recurse(job).map_err(|bad| bad.0)?,
        xdev: query.flag(job, "xdev", false),
        compress: query.flag(job, "compress", false).then(|| query.compress_command()),
        log: None,
    })
}

/// Parses a size. The unit is kilobytes, unless the value has `b` or `m`. A `>` before it changes nothing.
fn size(word: &[u8]) -> Option<u64> {
    let word = word.trim_prefix(b">");
    crate::rules::promise::size(word, 1024)
}

/// Escapes square brackets, which have no meaning in these patterns.
fn plain_brackets(pattern: &BStr) -> BString {
    let mut plain = BString::default();
    for byte in pattern.bytes() {
        if matches!(byte, b'[' | b'\\') {
            plain.push(b'\\');
        }
        plain.push(byte);
    }
    plain
}

/// How many levels the directory of a rule lies below a home directory: 0 for `home`, 2 for `home/.cache/tmp`. `None` if the rule is not
/// about home directories.
fn levels_below_home(object: &BStr) -> Option<usize> {
    let rest = object.strip_prefix(b"home")?;
    (rest.is_empty() || rest.starts_with(b"/")).then(|| {
        rest.split(|byte| *byte == b'/')
            .filter(|part| !part.is_empty() && *part != b".")
            .count()
    })
}

/// The directories of a rule: what its wildcards match, or one in each home directory.
fn folders(files: &Planned, object: &BStr, homes: impl FnOnce() -> Vec<PathBuf>) -> Vec<PathBuf> {
    match object.strip_prefix(b"home") {
        Some(rest) if rest.is_empty() || rest.starts_with(b"/") => {
            let rest = rest.strip_prefix(b"/").unwrap_or_default().as_bstr();
            homes()
                .into_iter()
                .map(|home| {
                    if rest.is_empty() {
                        home
                    } else {
                        home.join(rest.as_path())
                    }
                })
                .collect()
        }
        _ if !object.contains(&b'*') && !object.contains(&b'?') => vec![object.as_path().to_path_buf()],
        _ => selection::expand(files, plain_brackets(object).as_bstr()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_transfer::fsx::matches;

    #[test]
    fn size_is_in_kilobytes() {
        assert_eq!(
            (size(b"2"), size(b">2"), size(b"2b"), size(b"1m")),
            (Some(2048), Some(2048), Some(2), Some(1 << 20))
        );
        assert_eq!(size(b"x"), None);
    }

    #[test]
    fn brackets_are_plain_characters() {
        let pattern = plain_brackets("[ab]*.o".into());
        assert!(!matches(&pattern, b"a1.o") && matches(&pattern, b"[ab]1.o"));
    }

    #[test]
    fn wildcard_in_the_directory() {
        let top = tempfile::tempdir().unwrap();
        for name in ["u1/tmp", "u2/tmp", "v/tmp"] {
            std::fs::create_dir_all(top.path().join(name)).unwrap();
        }
        let pattern = format!("{}/u*/tmp", top.path().display());
        let found = folders(&Planned::default(), BStr::new(&pattern), Vec::new);
        assert_eq!(found, [top.path().join("u1/tmp"), top.path().join("u2/tmp")]);
        assert_eq!(
            folders(&Planned::default(), "/no/wild".into(), Vec::new),
            [PathBuf::from("/no/wild")]
        );
    }
}
