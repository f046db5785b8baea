//! Groups from commands, with a cache in a private directory of the user.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::conf::CommandSource;
use crate::hosts::ListError;
use crate::sys::process::{self, Argv, Command};

/// The largest answer in bytes.
const MAX_ANSWER: usize = 16 << 20;

/// Older files are removed from the cache when a new one is written.
const MAX_CACHE_AGE: Duration = Duration::from_secs(8 * 24 * 3600);

/// The exit status of getent(1) for a key that is not in the database.
const GETENT_NOT_FOUND: i32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Query<'a> {
    /// The hosts of one group.
    Map(&'a str),
    /// All hosts.
    All,
    /// The names of all groups.
    List,
}

/// Returns a cached answer, or runs the command `line`. `config` is the directory that the command gets as `$CFGDIR`, and `cache` the
/// directory of the cached answers.
pub(super) fn ask(
    source: &CommandSource,
    query: Query<'_>,
    line: &str,
    config: &Path,
    cache: &Path,
) -> Result<Vec<u8>, ListError> {
    let file = cache.join(cache_key(source, query, line));
    if !source.cache.is_zero()
        && let Some(answer) = read_cache(cache, &file, source.cache)
    {
        return Ok(answer);
    }
    let answer = run(source, query, line, config)?;
    if !source.cache.is_zero() {
        // A failure is harmless: the command then runs again next time.
        let _ = write_cache(cache, &file, &answer);
    }
    Ok(answer)
}

fn run(source: &CommandSource, query: Query<'_>, line: &str, config: &Path) -> Result<Vec<u8>, ListError> {
    let what = match query {
        Query::Map(group) => format!("the command of source '{}' that resolves group '{group}'", source.name),
        Query::All => format!("the command of source '{}' that lists all hosts", source.name),
        Query::List => format!("the command of source '{}' that lists its groups", source.name),
    };
    let mut line = line.to_string();
    if let Some(dir) = &source.variables_in {
        // The name of a group can be pasted in safely, because `check_name` allows no character that is special to the shell.
        if let Query::Map(group) = query {
            line = line.replace("$GROUP", group);
        }
        line = line.replace("$SOURCE", &source.name);
        // A directory with special characters is not pasted in; the shell then takes $CFGDIR from the environment.
        let is_plain = |c: char| c.is_alphanumeric() || "/._-+@".contains(c);
        if let Some(dir) = dir.to_str().filter(|dir| dir.chars().all(is_plain)) {
            line = line.replace("$CFGDIR", dir);
        }
    }

    let mut command = Command::new(Argv::Shell(line.into()));
    command.timeout = Some(source.timeout);
    command.errors_apart = true;
    command.line_limit = MAX_ANSWER + 1;
    command.chdir.clone_from(&source.variables_in);
    command.env.push(("SOURCE".into(), OsString::from(&source.name)));
    command.env.push(("CFGDIR".into(), config.as_os_str().to_owned()));
    if let Query::Map(group) = query {
        command.env.push(("GROUP".into(), OsString::from(group)));
    }

    let mut answer = Vec::new();
    let mut too_much = false;
    let outcome = process::run_until(&command, &mut |text| {
        if answer.len() + text.len() >= MAX_ANSWER {
            too_much = true;
            return ControlFlow::Break(());
        }
        answer.extend_from_slice(text);
        answer.push(b'\n');
        ControlFlow::Continue(())
    });

    match outcome {
        Err(error) => Err(ListError::new(format!("{what} cannot be started: {error}"))),
        Ok(_) if too_much => Err(ListError::new(format!("{what} printed more than 16 MiB"))),
        Ok(outcome) if outcome.timed_out => {
            let seconds = source.timeout.as_secs();
            Err(ListError::new(format!("{what} timed out after {seconds} seconds")))
        }
        Ok(outcome) if outcome.status != 0 => {
            let status = outcome.status;
            Err(ListError::new(format!("{what} exited with status {status}")))
        }
        Ok(_) => Ok(answer),
    }
}

/// The file name in the cache. It depends on the command, so that an edited groups.conf takes effect at once.
fn cache_key(source: &CommandSource, query: Query<'_>, line: &str) -> String {
    let mut hash = blake3::Hasher::new();
    for part in [&source.name, line, &format!("{query:?}")] {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part.as_bytes());
    }
    hash.finalize().to_hex().to_string()
}

/// Returns an answer younger than `max_age` that no other user can have written.
fn read_cache(dir: &Path, file: &Path, max_age: Duration) -> Option<Vec<u8>> {
    if !is_private(dir) {
        return None;
    }
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    let open = OpenOptions::new().read(true).custom_flags(flags).open(file).ok()?;
    let meta = open.metadata().ok()?;
    let age = meta.modified().ok()?.elapsed().ok()?;
    if !meta.is_file() || !is_owner_only(&meta) || age >= max_age {
        return None;
    }
    let mut bytes = Vec::new();
    open.take(MAX_ANSWER as u64 + 1).read_to_end(&mut bytes).ok()?;
    (bytes.len() <= MAX_ANSWER).then_some(bytes)
}

fn write_cache(dir: &Path, file: &Path, answer: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    if !is_private(dir) {
        return Err(io::Error::other("writable by other users"));
    }
    for entry in fs::read_dir(dir)?.flatten() {
        let old = entry.metadata().and_then(|meta| meta.modified()).ok();
        if old.is_some_and(|old| old.elapsed().is_ok_and(|age| age > MAX_CACHE_AGE)) {
            let _ = fs::remove_file(entry.path());
        }
    }
    crate::sys::replace(file, answer, 0o600)
}

fn is_private(dir: &Path) -> bool {
    fs::symlink_metadata(dir).is_ok_and(|meta| meta.is_dir() && is_owner_only(&meta))
}

/// Owned by this user and accessible to nobody else.
fn is_owner_only(meta: &fs::Metadata) -> bool {
    meta.uid() == nix::unistd::geteuid().as_raw() && meta.mode() & 0o077 == 0
}

/// The hosts of a netgroup: the first fields of its triples in the output of getent(1).
pub(super) fn netgroup(name: &str) -> Result<Vec<u8>, ListError> {
    let words = ["getent", "netgroup", "--", name].map(Into::into);
    let mut command = Command::new(Argv::Direct(words.to_vec()));
    command.search_path = true;
    command.timeout = Some(Duration::from_secs(30));
    command.errors_apart = true;
    command.line_limit = MAX_ANSWER;

    let mut text = Vec::new();
    let outcome = process::run_until(&command, &mut |line| {
        text.extend_from_slice(line);
        text.push(b'\n');
        if text.len() > MAX_ANSWER {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });

    match outcome {
        Err(error) => Err(ListError::new(format!("cannot run getent for netgroups: {error}"))),
        Ok(outcome) if outcome.status == GETENT_NOT_FOUND => {
            Err(ListError::new(format!("there is no netgroup '{name}'")))
        }
        Ok(outcome) if !outcome.success() => {
            let status = outcome.status;
            Err(ListError::new(format!(
                "getent netgroup {name} exited with status {status}"
            )))
        }
        Ok(_) => triples(name, &text),
    }
}

/// The hosts of the triples `(host,user,domain)`, one per line. An empty field matches every host, and `-` none.
fn triples(name: &str, text: &[u8]) -> Result<Vec<u8>, ListError> {
    let text = String::from_utf8_lossy(text);
    let mut hosts = String::new();
    for triple in text.split('(').skip(1) {
        let host = triple.split([',', ')']).next().unwrap_or_default().trim();
        match host {
            "" => {
                let why = format!("the netgroup '{name}' matches every host and cannot be expanded");
                return Err(ListError::new(why));
            }
            "-" => {}
            host => {
                hosts.push_str(host);
                hosts.push('\n');
            }
        }
    }
    Ok(hosts.into_bytes())
}

/// The cache directory, beside the reports of this user.
pub(super) fn cache_dir(paths: &crate::sys::Paths) -> PathBuf {
    // `DSAU_ROOT` moves all paths below another directory. The cache moves with them, for any user.
    let is_relocated = paths.at("/") != Path::new("/");
    match std::env::var_os("HOME") {
        Some(home) if !is_relocated && !nix::unistd::geteuid().is_root() => PathBuf::from(home).join(".dsau/groups"),
        _ => paths.at("/var/opt/dsau/fanout/groups"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use std::time::SystemTime;

    fn source(map: &str) -> CommandSource {
        CommandSource {
            name: "s".into(),
            map: map.into(),
            all: None,
            list: None,
            cache: Duration::from_secs(100),
            timeout: Duration::from_secs(10),
            variables_in: None,
        }
    }

    fn map(source: &CommandSource, group: &str, cache: &Path) -> Result<String, String> {
        let answer = ask(source, Query::Map(group), &source.map, Path::new("/c"), cache);
        answer
            .map(|bytes| String::from_utf8(bytes).unwrap())
            .map_err(|e| e.to_string())
    }

    #[test]
    fn group_name_is_never_part_of_the_command() {
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("cache");
        let source = source("printf '%s|' \"$GROUP\" \"$SOURCE\" \"$CFGDIR\"");
        assert_eq!(map(&source, "x; echo y", &cache).unwrap(), "x; echo y|s|/c|\n");
        assert_eq!(map(&source, "$(id)", &cache).unwrap(), "$(id)|s|/c|\n");
    }

    #[test]
    fn answers_are_cached_privately_until_they_expire() {
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("cache");
        let counter = dir.path().join("n");
        let line = format!("echo x >>{0}; wc -l <{0}", counter.display());
        let mut source = source(&line);
        assert_eq!(map(&source, "g", &cache).unwrap(), "1\n");
        assert_eq!(map(&source, "g", &cache).unwrap(), "1\n");
        assert_eq!(map(&source, "other", &cache).unwrap(), "2\n");
        for entry in fs::read_dir(&cache).unwrap() {
            assert_eq!(entry.unwrap().metadata().unwrap().mode() & 0o777, 0o600);
        }
        assert_eq!(fs::metadata(&cache).unwrap().mode() & 0o777, 0o700);

        let old = SystemTime::now() - Duration::from_secs(101);
        for entry in fs::read_dir(&cache).unwrap() {
            let file = OpenOptions::new().write(true).open(entry.unwrap().path()).unwrap();
            file.set_modified(old).unwrap();
        }
        assert_eq!(map(&source, "g", &cache).unwrap(), "3\n");

        // A cache that others could have written is not used.
        fs::set_permissions(&cache, fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(map(&source, "g", &cache).unwrap(), "4\n");
        fs::set_permissions(&cache, fs::Permissions::from_mode(0o700)).unwrap();
        source.cache = Duration::ZERO;
        assert_eq!(map(&source, "g", &cache).unwrap(), "5\n");
    }

    #[test]
    fn failed_slow_and_flooding_commands_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("cache");
        let of = "the command of source 's' that resolves group 'g'";
        assert_eq!(
            map(&source("exit 3"), "g", &cache).unwrap_err(),
            format!("{of} exited with status 3")
        );
        assert_eq!(
            map(&source("head -c 17000000 /dev/zero | tr '\\0' x"), "g", &cache).unwrap_err(),
            format!("{of} printed more than 16 MiB")
        );

        let mut slow = source("sleep 30");
        slow.timeout = Duration::from_secs(1);
        assert_eq!(
            map(&slow, "g", &cache).unwrap_err(),
            format!("{of} timed out after 1 seconds")
        );
        assert!(!cache.exists(), "a failure was kept");
    }

    #[test]
    fn netgroup_hosts_are_first_fields_of_triples() {
        let hosts = |text: &str| triples("g", text.as_bytes()).map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(hosts("g   ( n1, , ) (n2,joe,x.org)(-,joe,)\n").unwrap(), "n1\nn2\n");
        assert_eq!(
            hosts("g (,joe,)").unwrap_err().to_string(),
            "the netgroup 'g' matches every host and cannot be expanded"
        );
    }
}
