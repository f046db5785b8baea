//! Compares one directory with the index of its repository.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::config::Config;
use super::filters;
use super::gap::{Gap, GapKind};
use super::git::{GitError, Repository, is_repository, records};
use super::index::{IndexEntry, Mode};
use super::umask::{Writer, with_other_umask};

/// The warnings with which git says that it could not read a directory or a file of patterns. Git then continues, and exits with 0.
const UNREAD: [&str; 2] = ["could not open directory", "unable to access"];

/// What a repository says about one directory. The paths are below that directory.
pub(super) struct WorkTree {
    /// The repository tracks files in the directory.
    pub is_tracked: bool,
    /// What differs from the last commit, tracked or not.
    pub edits: Vec<BString>,
    pub ignored: Vec<BString>,
    /// See [`with_other_umask`].
    pub other_umask: Vec<(BString, Writer)>,
    /// Set if git could not read everything.
    pub unread: Option<GitError>,
    pub gaps: Vec<Gap>,
}

impl Repository {
    /// Whether git tracks nothing of a site, and ignores its policy.
    pub(super) fn ignores_site(&self, dir: &Path) -> Result<bool, GitError> {
        let file = dir.join("inputs/cfagent.conf");
        // Git refuses to judge a path within a submodule.
        if file.parent().is_some_and(is_repository) {
            return Ok(false);
        }
        let pathspec = [b":(literal)", dir.as_os_str().as_encoded_bytes()].concat();
        Ok(
            self.holds(&[&b"check-ignore"[..], b"-q", b"--", file.as_os_str().as_encoded_bytes()])?
                && self.ask(&[&b"ls-files"[..], b"--", &pathspec], b"")?.is_empty(),
        )
    }
}

impl WorkTree {
    /// `dir` is at or below the top of the repository.
    pub fn read(repository: &Repository, dir: &Path) -> Result<WorkTree, GitError> {
        let scope = dir.trim_prefix(repository.top());
        let scope = scope.as_os_str().as_encoded_bytes();
        let pathspec = [b":(literal)./", scope].concat();
        let ask = |query: &str| {
            let words = query.split(' ').map(str::as_bytes);
            repository.succeed(&Vec::from_iter(words.chain([&b"--"[..], &pathspec])), b"")
        };
        let below_dir = |path: &[u8]| {
            let rest = path.strip_prefix(scope).unwrap_or_default();
            BString::from(rest.trim_with(|c| c == '/'))
        };

        // Edits within submodules are ignored here, because each submodule is read separately, with git running as its owner.
        let query =
            "status --porcelain -z --no-renames --untracked-files=all --ignored=matching --ignore-submodules=dirty";
        let status = ask(query)?;
        let (ignored, changes): (Vec<_>, Vec<_>) = records(&status.stdout).partition(|line| line.starts_with(b"!! "));

        // Unlike 'git status', this query also names a directory that has nothing but ignored files.
        let ignored_whole = ask("ls-files -z --others --ignored --exclude-standard --directory")?.stdout;
        let ignored = ignored
            .iter()
            .map(|line| status_path(line))
            .chain(records(&ignored_whole));
        let unread = status
            .stderr
            .lines()
            .find(|line| UNREAD.iter().any(|text| line.contains_str(text)));

        // Find the gaps: what differs from the commit although nobody has edited it.
        let index = ask("ls-files -z -v --stage")?.stdout;
        let index = Option::<Vec<_>>::from_iter(records(&index).map(IndexEntry::parse))
            .ok_or_else(|| repository.failure(b"cannot parse the output of 'git ls-files'"))?;
        let config = Config::read(repository)?;
        let mut gaps = find_gaps(repository, &config, &index)?;
        if gaps.is_empty() {
            gaps = line_end_gaps(repository, &ask("ls-files -z --eol")?.stdout, &changes)?;
        }
        for gap in &mut gaps {
            gap.path = below_dir(&gap.path);
        }
        // After a clone whose checkout has failed, the index is empty, and git reports the files of the commit as deleted.
        if index.is_empty() && changes.iter().any(|line| line.starts_with(b"D")) {
            gaps.push(Gap {
                path: BString::default(),
                kind: GapKind::NotCheckedOut,
            });
        }

        Ok(WorkTree {
            is_tracked: !index.is_empty(),
            edits: changes.iter().map(|line| below_dir(status_path(line))).collect(),
            ignored: ignored.map(below_dir).filter(|path| !path.is_empty()).collect(),
            other_umask: with_other_umask(repository, &index)
                .into_iter()
                .map(|(path, writer)| (below_dir(&path), writer))
                .collect(),
            unread: unread.map(|line| repository.failure(line.trim_prefix(b"warning: "))),
            gaps,
        })
    }
}

/// The path in a record of `git status --porcelain`, which follows two status letters and a space.
fn status_path(record: &[u8]) -> &[u8] {
    record.get(3..).unwrap_or_default()
}

/// The files whose line ends differ from the commit, although they were not edited and have no filter. `listing` is the output of
/// `git ls-files --eol`, and `changes` are the records of `git status`.
fn line_end_gaps(repository: &Repository, listing: &[u8], changes: &[&[u8]]) -> Result<Vec<Gap>, GitError> {
    let is_edited = |path: &[u8]| changes.iter().any(|line| status_path(line) == path);
    let mut converted: Vec<_> = records(listing).filter_map(path_with_other_line_ends).collect();
    converted.retain(|path| !is_edited(path));

    let filters = filters::names(repository, converted.iter().copied())?;
    Ok(converted
        .into_iter()
        .zip(filters)
        .filter(|(_, filter)| filter.is_none())
        .map(|(path, _)| Gap {
            path: path.into(),
            kind: GapKind::LineEnds,
        })
        .collect())
}

/// Compares the entries of the index with the disk. The paths of the gaps are below the top of the repository.
fn find_gaps(repository: &Repository, config: &Config, index: &[IndexEntry<'_>]) -> Result<Vec<Gap>, GitError> {
    let mut gaps = Vec::new();
    let mut files = Vec::new();
    for entry in index {
        let path = repository.top().join(entry.path.to_path_lossy());
        let kind = match (entry.mode, path.symlink_metadata()) {
            (_, Err(_)) if entry.is_hidden => Some(GapKind::Sparse),
            (Mode::Submodule, _) => submodule_gap(&path, entry.object)?,
            (mode, Ok(found)) => unsupported_setting(mode, &found, config).map(GapKind::Unsupported),
            // Somebody has deleted it, which is an edit.
            (_, Err(_)) => None,
        };
        match kind {
            Some(kind) => gaps.push(Gap {
                path: entry.path.into(),
                kind,
            }),
            None if matches!(entry.mode, Mode::File { .. }) => files.push(entry),
            None => {}
        }
    }
    gaps.extend(filters::find_gaps(repository, config, &files)?);
    Ok(gaps)
}

/// The path in a record of `git ls-files --eol`, if the file has CRLF, git stores it with LF, and no attribute asks for CRLF.
fn path_with_other_line_ends(record: &[u8]) -> Option<&[u8]> {
    let (fields, path) = record.split_once_str("\t")?;
    let (ends, attribute) = fields.split_once_str("attr/")?;
    let differs = matches!(Vec::from_iter(ends.fields())[..], [b"i/lf", b"w/crlf" | b"w/mixed"]);
    (differs && !attribute.trim().ends_with(b"eol=crlf")).then_some(path)
}

fn submodule_gap(dir: &Path, commit: &[u8]) -> Result<Option<GapKind>, GitError> {
    if !is_repository(dir) {
        return Ok(Some(GapKind::AbsentSubmodule));
    }
    let head = Repository::at(dir).ask(&["rev-list", "-1", "--ignore-missing", "HEAD", "--"], b"")?;
    Ok((head.trim() != commit).then_some(GapKind::MovedSubmodule))
}

/// The setting that hides from git that a file has the wrong type or mode. Git switches these settings off on a file system without links
/// or modes, such as a Windows share.
fn unsupported_setting(mode: Mode, found: &Metadata, config: &Config) -> Option<&'static str> {
    let setting = match mode {
        _ if !found.is_file() => None,
        Mode::Link => Some("core.symlinks"),
        Mode::File { is_executable } if is_executable != (found.mode() & 0o100 != 0) => Some("core.fileMode"),
        _ => None,
    };
    setting.filter(|setting| config.is_false(setting))
}
