//! `dsau setup`: for the programs of an archive or of `cargo install`, installs the other files of the suite as `make install` does.

mod layout;
mod obsolete;
mod services;

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use clap::Args;
use nix::sys::stat::{Mode, umask};

use self::layout::{Content, Entry};
use super::{InstallDir, Tool, all};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::{Paths, replace_link};
use dsau_base::text::counted;
use dsau_transfer::fsx::{self, FileAttributes};

/// This file tells an installation by `dsau setup` from one by a package or by `make install`.
const MARK: &str = "/opt/dsau/share/installed-by-dsau-setup";

/// The command line; `dsau` calls it by name.
static TOOL: Tool = Tool {
    name: "dsau setup",
    about: "Install templates, start scripts and manual pages",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Change nothing; list what is missing or differs
    #[arg(long, conflicts_with = "undo")]
    check: bool,
    /// Remove the installed files, except keys, policies and edited settings
    #[arg(long)]
    undo: bool,
}

/// Runs `dsau setup`; the first argument is `setup`.
pub(super) fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = super::options(&TOOL, args)?;
    let paths = Paths::from_env();
    let mark = paths.at(MARK);
    let installed = fs::symlink_metadata(paths.opt().join("bin/dsau")).is_ok();
    if installed && !mark.exists() {
        return Err(Fail::new(
            Exit::Failed,
            "dsau is already installed by a package or by 'make install'",
        )
        .hint("remove that installation first"));
    }

    let entries =
        layout::entries(&paths).map_err(|error| Fail::new(Exit::Failed, "cannot find the programs").because(error))?;
    if options.check {
        return Ok(check(&paths, &entries));
    }
    if options.undo {
        return undo(&paths, &entries);
    }
    for entry in &entries {
        refuse_foreign_program(&paths, entry)?;
    }
    umask(Mode::from_bits_truncate(0o022));

    for path in obsolete::directories(&paths, &entries) {
        let saved = obsolete::move_aside(&path).map_err(failed("rename", &path))?;
        let _ = Out::stdout().line(format!(
            "Moved {} to {}, because it has files that are not part of this version.",
            path.display(),
            saved.display()
        ));
    }

    // The mark is installed first. Without it, the next run would take an interrupted installation for that of a package.
    let mut changed = 0;
    let mark = Entry::file(MARK, 0o644, b"");
    for entry in std::iter::once(&mark).chain(&entries) {
        if difference(&paths, entry).is_some() {
            install(&paths, entry).map_err(failed("install", &paths.at(&entry.path)))?;
            changed += 1;
        }
    }

    services::prepare(&paths);
    if !installed {
        services::start(&paths);
    } else if changed > 0 {
        services::restart(&paths);
    }

    let _ = Out::stdout().line(match changed {
        0 => "Everything is installed.".to_string(),
        _ => format!(
            "Installed {} under /opt/dsau, /usr, /etc and /var/opt/dsau.",
            counted(changed, "file")
        ),
    });
    Ok(Exit::Done)
}

fn failed(what: &str, path: &Path) -> impl FnOnce(io::Error) -> Fail {
    let text = format!("cannot {what} {}", path.display());
    move |error| {
        let fail = Fail::new(Exit::Failed, text).because(&error);
        match error.kind() {
            io::ErrorKind::PermissionDenied => fail.hint("run it as root"),
            _ => fail,
        }
    }
}

/// Fails if `entry` is the link of a tool and would replace a file that is not ours. Another package, such as cfengine2, may have a
/// program of the same name.
fn refuse_foreign_program(paths: &Paths, entry: &Entry) -> Result<(), Fail> {
    let path = paths.at(&entry.path);
    let is_program = entry.path.starts_with("/usr/bin/") || entry.path.starts_with("/usr/sbin/");
    let ours =
        || fs::read_link(&path).is_ok_and(|target| target.as_os_str().as_encoded_bytes().contains_str("opt/dsau/"));
    let is_link_to_tool = is_program && matches!(entry.content, Content::Link(_));
    if is_link_to_tool && fs::symlink_metadata(&path).is_ok() && !ours() {
        return Err(
            Fail::new(Exit::Failed, format!("{} belongs to another program", path.display()))
                .hint("remove the package that owns it; find it with 'dpkg -S' or 'rpm -qf'"),
        );
    }
    Ok(())
}

/// How an installed file differs from what it must be; `None` if it does not. Settings may have any content.
fn difference(paths: &Paths, entry: &Entry) -> Option<&'static str> {
    let path = paths.at(&entry.path);
    let Ok(meta) = fs::symlink_metadata(&path) else {
        return Some("missing");
    };

    let same = entry.setting
        || match &entry.content {
            Content::Link(target) => fs::read_link(&path).is_ok_and(|found| found == *target),
            Content::Directory => path.is_dir(),
            Content::Bytes(bytes) => meta.is_file() && fs::read(&path).is_ok_and(|found| found == *bytes),
            Content::Program(from) => meta.is_file() && same_file(from, &path),
        };
    let is_mode_checked = !entry.setting && !matches!(entry.content, Content::Link(_));
    let has_wrong_mode = is_mode_checked && meta.mode() & 0o7777 != entry.mode;
    (!same || has_wrong_mode).then_some("different")
}

/// Whether two paths are one file, or have the same content.
fn same_file(a: &Path, b: &Path) -> bool {
    let id = |path: &Path| fs::metadata(path).map(|meta| (meta.dev(), meta.ino()));
    let same_inode = matches!((id(a), id(b)), (Ok(a), Ok(b)) if a == b);
    same_inode || matches!((fs::read(a), fs::read(b)), (Ok(a), Ok(b)) if a == b)
}

fn install(paths: &Paths, entry: &Entry) -> io::Result<()> {
    let path = paths.at(&entry.path);
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }

    let write = |content: &[u8]| {
        let place = fsx::Place::of(&path)?;
        let wanted = FileAttributes {
            mode: entry.mode,
            ..FileAttributes::default()
        };
        fsx::write_whole(&place.dir, place.name(), content, &wanted, None).map(|_| ())
    };
    match &entry.content {
        Content::Bytes(bytes) => write(bytes),
        Content::Program(from) => write(&fs::read(from)?),
        Content::Directory => {
            fs::DirBuilder::new().recursive(true).mode(entry.mode).create(&path)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(entry.mode))
        }
        Content::Link(target) => replace_link(&path, target),
    }
}

fn check(paths: &Paths, entries: &[Entry]) -> Exit {
    let mut out = Out::stdout();
    let mut exit = Exit::Done;
    for entry in entries {
        if let Some(difference) = difference(paths, entry) {
            let _ = out.line(format!("{difference}: {}", entry.path));
            exit = Exit::Failed;
        }
    }
    exit
}

/// Stops the services and removes the files. What others wrote stays: edited settings, and the work directory.
fn undo(paths: &Paths, entries: &[Entry]) -> Result<Exit, Fail> {
    if !paths.at(MARK).exists() {
        let _ = Out::stdout().line("Nothing is installed.");
        return Ok(Exit::Done);
    }
    services::remove(paths);

    let mut directories: Vec<PathBuf> = Vec::new();
    for entry in entries {
        let path = paths.at(&entry.path);
        let is_kept = match &entry.content {
            Content::Bytes(bytes) => entry.setting && fs::read(&path).is_ok_and(|found| found != *bytes),
            Content::Directory => true,
            _ => refuse_foreign_program(paths, entry).is_err(),
        };
        // /opt/dsau is removed as a whole below.
        if is_kept || entry.path.starts_with("/opt/dsau/") {
            continue;
        }
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed("remove", &path)(error)),
            _ => directories.extend(path.parent().map(Path::to_path_buf)),
        }
    }

    let opt = paths.opt();
    fs::remove_dir_all(&opt).map_err(failed("remove", &opt))?;

    // Remove the directories that this command may have created. `remove_dir` fails for one that still has files, which then stays.
    directories.sort_unstable();
    directories.dedup();
    let may_be_ours =
        |path: &&PathBuf| path.ends_with("init.d") || path.ends_with("dsau") || path.ends_with("rc.config.d");
    for directory in directories.iter().filter(may_be_ours) {
        let _ = fs::remove_dir(directory);
    }
    let _ = Out::stdout().line("Removed. Keys and policies are still in /var/opt/dsau.");
    Ok(Exit::Done)
}

/// Whether the arguments of `dsau` ask for this command.
pub(super) fn is_requested(args: &[OsString]) -> bool {
    args.get(1).is_some_and(|word| word == "setup")
}

/// The name of each tool, with its directory: `bin` or `sbin`.
fn tools() -> impl Iterator<Item = (&'static str, &'static str)> {
    all().into_iter().map(|tool| {
        let directory = if tool.place == InstallDir::Bin { "bin" } else { "sbin" };
        (tool.name, directory)
    })
}
