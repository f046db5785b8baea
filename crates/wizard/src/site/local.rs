//! Programs, services and keys on the master.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::net::IpAddr;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use dsau_base::hosts::HostName;
use dsau_base::sys::{self, Paths, child, lock};
use dsau_setup::backup::private_dir;
use dsau_setup::process::STEP_TIMEOUT;
use dsau_setup::remote::ScriptOutput;
use dsau_transfer::keys::{KeyError, KeyStore, PublicKey};

use crate::error::WizardError;

/// The user that keys are trusted for: cfkey(8).
pub const USER: &str = "root";
/// Bytes of a program's output that are kept.
const MAX_OUTPUT: u64 = 64 * 1024;
/// The programs that the policy expects in `bin` below the work directory.
const PROGRAMS: [&str; 5] = ["cfagent", "cfexecd", "cfservd", "cfrun", "cfkey"];

/// Runs a program and waits for it. Output goes to a file, because a daemon that it starts would keep a pipe open.
pub(crate) fn run(paths: &Paths, program: &Path, args: &[&str]) -> Result<(), WizardError> {
    let failed = |why: String| WizardError::Program {
        program: program.to_path_buf(),
        why,
    };
    let output = capture(paths, program, args).map_err(|e| failed(e.to_string()))?;
    match output.status {
        0 => Ok(()),
        _ => Err(failed(output.last_line())),
    }
}

/// As [`run`], for a program whose status and output matter. The program leads its own process group, so that signals from the terminal
/// do not reach it.
pub(crate) fn capture(paths: &Paths, program: &Path, args: &[&str]) -> io::Result<ScriptOutput> {
    let dir = tmpdir(paths)?;
    let name = dir.join(format!(".said.{}", std::process::id()));
    let mut output_file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&name)?;
    fs::remove_file(&name)?;

    let mut command = Command::new(program);
    command
        .args(args)
        .stdin(Stdio::null())
        .stdout(output_file.try_clone()?)
        .stderr(output_file.try_clone()?);

    let root = paths.at("/");
    if root != Path::new("/") {
        command.env("DSAU_ROOT", root);
    }

    let mut process = sys::spawn_group(&mut command)?;
    let status = child::code(child::wait_or_kill(&mut process, STEP_TIMEOUT)?);
    output_file.rewind()?;
    let mut stdout = Vec::new();
    output_file.take(MAX_OUTPUT).read_to_end(&mut stdout)?;
    Ok(ScriptOutput {
        status,
        stdout,
        ..ScriptOutput::default()
    })
}

/// Atomically replaces a file, or makes it with its directories. It gets this mode.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), WizardError> {
    let dir = path.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(dir)
        .and_then(|()| sys::replace(path, bytes, mode))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .map_err(WizardError::io(format!("cannot write {}", path.display())))
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), WizardError> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(WizardError::io(format!("cannot remove {}", path.display()))(e))
        }
        _ => Ok(()),
    }
}

/// Replaces a directory by a copy of another one. What was there is kept beside it, as `NAME.v_TIME`.
pub(crate) fn replace_tree(paths: &Paths, from: &Path, to: &Path) -> Result<(), WizardError> {
    let failed = |what: &Path| WizardError::io(format!("cannot replace {}", what.display()));
    let mut new = to.as_os_str().to_os_string();
    new.push(".new");
    let new = std::path::PathBuf::from(new);
    if fs::symlink_metadata(&new).is_ok() {
        fs::remove_dir_all(&new).map_err(failed(&new))?;
    }
    fs::create_dir_all(&new).map_err(failed(&new))?;

    let from = from.join(".");
    let copy = ["-a", &from.to_string_lossy(), &new.to_string_lossy()];
    run(paths, Path::new("cp"), &copy)?;
    run(paths, Path::new("sync"), &["-f", &new.to_string_lossy()])?;
    keep_older(to)?;
    fs::rename(&new, to).map_err(failed(to))
}

/// Renames what is at a path, so that something else can get the name: `NAME.v_TIME`.
pub fn keep_older(path: &Path) -> Result<(), WizardError> {
    if fs::symlink_metadata(path).is_err() {
        return Ok(());
    }

    let stamp = jiff::ZonedDateTime::now().strftime(".v_%Y%m%d%H%M%S").to_string();
    let named = |n: u32| {
        let mut name = path.as_os_str().to_os_string();
        name.push(&stamp);
        if n > 0 {
            name.push(format!("_{n}"));
        }
        std::path::PathBuf::from(name)
    };
    let free = (0..).map(named).find(|old| fs::symlink_metadata(old).is_err());
    fs::rename(path, free.unwrap_or_else(|| named(0)))
        .map_err(WizardError::io(format!("cannot rename {}", path.display())))
}

/// Whether two directories hold different files.
pub(crate) fn trees_differ(paths: &Paths, one: &Path, other: &Path) -> bool {
    let args = ["-r", "-q", &one.to_string_lossy(), &other.to_string_lossy()];
    run(paths, Path::new("diff"), &args).is_err()
}

/// The line of /etc/hosts that [`crate::remote::scripts::PREPARE`] writes for a master.
fn hosts_line(name: &str, address: IpAddr) -> String {
    let short = HostName::new(name).short();
    format!("{address}\t{name} {short}")
}

/// Whether /etc/hosts has this address for a master only because the wizard has written it there.
pub(crate) fn is_own_hosts_line(paths: &Paths, name: &str, address: IpAddr) -> bool {
    let text = fs::read_to_string(paths.at("/etc/hosts")).unwrap_or_default();
    text.lines().any(|line| line == hosts_line(name, address))
}

/// The directory of the answer file.
pub(crate) fn tmpdir(paths: &Paths) -> io::Result<std::path::PathBuf> {
    let answers = paths.wizard_answers();
    let dir = answers.parent().unwrap_or(Path::new("/")).to_path_buf();
    private_dir(&dir)?;
    Ok(dir)
}

/// Prevents two wizards at once.
pub(crate) fn lock(paths: &Paths) -> Result<lock::LockGuard, WizardError> {
    let file = tmpdir(paths)
        .and_then(|dir| {
            fs::OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(dir.join("csync_wizard.lock"))
        })
        .map_err(WizardError::io("cannot create the lock file"))?;
    if !lock::try_exclusive(&file).map_err(WizardError::io("cannot lock"))? {
        return Err(WizardError::Busy { process: holder(file) });
    }

    // The process ID serves only for the message of another wizard that finds the lock taken.
    let _ = file.set_len(0).and_then(|()| writeln!(&file, "{}", std::process::id()));
    Ok(lock::LockGuard(file))
}

/// The process in a lock file, and its terminal: ` (process 12 on /dev/pts/3)`.
fn holder(file: File) -> String {
    let mut text = String::new();
    if file.take(20).read_to_string(&mut text).is_err() {
        return String::new();
    }
    let Ok(pid) = text.trim().parse::<u32>() else {
        return String::new();
    };
    match fs::read_link(format!("/proc/{pid}/fd/0")) {
        Ok(terminal) if terminal.starts_with("/dev/pts") || terminal.starts_with("/dev/tty") => {
            format!(" (process {pid} on {})", terminal.display())
        }
        _ => format!(" (process {pid})"),
    }
}

/// The pid in a pid file, if that process has the name of the daemon.
pub fn daemon_pid(paths: &Paths, name: &str) -> Option<u32> {
    let pid: u32 = fs::read_to_string(paths.pid_file(name)).ok()?.trim().parse().ok()?;
    let comm = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    (comm.trim() == name).then_some(pid)
}

/// Whether a program of this name has a file open below `directory`, which must have no links in it.
pub fn uses(name: &str, directory: &Path) -> bool {
    let entries = |path: &Path| {
        fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let named = |process: &std::path::PathBuf| {
        fs::read_to_string(process.join("comm")).is_ok_and(|comm| comm.trim_end() == name)
    };
    entries(Path::new("/proc"))
        .filter(named)
        .flat_map(|process| entries(&process.join("fd")))
        .any(|file| fs::read_link(file).is_ok_and(|target| target.starts_with(directory)))
}

/// Checks that all directories can be written, before any question is asked.
pub(crate) fn check_writable(paths: &Paths) -> Result<(), WizardError> {
    for dir in [paths.master(), paths.work(), paths.ppkeys(), paths.rc_cfservd()] {
        // A missing directory is created later, so its nearest existing parent counts.
        let Some(existing) = dir.ancestors().find(|dir| dir.exists()) else {
            continue;
        };
        nix::unistd::access(existing, nix::unistd::AccessFlags::W_OK)
            .map_err(|errno| WizardError::io(format!("cannot write to {}", existing.display()))(errno.into()))?;
    }
    Ok(())
}

/// Calls the start script of cfservd with `start`, `stop` or `restart`.
pub fn service(paths: &Paths, verb: &str) -> Result<(), WizardError> {
    run(paths, &paths.init_d().join("cfservd"), &[verb])
}

/// Runs cfagent on the master, which copies the policy from itself like any client.
pub fn run_agent(paths: &Paths) -> Result<(), WizardError> {
    run(
        paths,
        &paths.opt().join("sbin/cfagent"),
        &["--no-lock", "--no-splay", "--inform"],
    )
}

/// Creates `bin` below the work directory, with links to the installed programs.
pub(crate) fn link_programs(paths: &Paths) -> Result<(), WizardError> {
    let bin = paths.work_bin();
    let make = || -> io::Result<()> {
        fs::create_dir_all(&bin)?;
        for program in PROGRAMS {
            match symlink(paths.opt().join("sbin").join(program), bin.join(program)) {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
                other => other?,
            }
        }
        Ok(())
    };
    make().map_err(WizardError::io(format!("cannot create {}", bin.display())))
}

/// Returns the public key of the master. Creates the pair if there is none, never overwrites one, and trusts it at the
/// master's own addresses.
pub(crate) fn ensure_own_key(store: &KeyStore, addresses: &[IpAddr]) -> Result<PublicKey, WizardError> {
    store.prepare()?;
    let private = match store.load_local() {
        Ok(key) => key,
        Err(KeyError::Missing(_)) => KeyStore::create(&store.local())?,
        Err(other) => return Err(other.into()),
    };

    // The private and the public key are two files. After a crash between their writes, the public one is missing or old, so it is
    // written again.
    let public_file = store.local().with_extension("pub");
    let pem = private.public().pem();
    if fs::read(&public_file).ok().as_deref() != Some(pem.as_bytes()) {
        sys::replace(&public_file, pem.as_bytes(), 0o644)
            .map_err(WizardError::io(format!("cannot write {}", public_file.display())))?;
    }
    trust(store, addresses, &private.public())?;
    Ok(private.public())
}

/// Trusts a key for root at these addresses. It may replace an older one, because it came over ssh.
pub fn trust(store: &KeyStore, addresses: &[IpAddr], key: &PublicKey) -> Result<(), WizardError> {
    for address in addresses {
        if store.trusted(USER, *address)?.is_some_and(|old| old != *key) {
            distrust(store, &[*address])?;
        }
        store.trust(USER, *address, key)?;
    }
    Ok(())
}

/// Removes the trusted keys of these addresses.
pub fn distrust(store: &KeyStore, addresses: &[IpAddr]) -> Result<(), WizardError> {
    for address in addresses {
        remove(&store.trusted_file(USER, *address)?)?;
    }
    Ok(())
}
