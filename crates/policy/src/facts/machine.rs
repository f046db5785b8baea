//! [`Machine`]: files, commands, users and network for the policy language.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::{Gid, Group, Uid, User};

use super::host::HostFacts;
use crate::{CommandOutput, Context, FileFacts, FileKind, World};
use dsau_base::sys::at::Dir;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_base::sys::{Paths, names};

/// The largest policy file in bytes.
const POLICY_LIMIT: u64 = 64 << 20;
/// Bytes of output that a variable gets from a command.
const OUTPUT_LIMIT: usize = 1 << 20;
/// The time-out of ExecResult and ReturnsZero.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The time-out of each step of ReadTCP.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

/// The [`World`] of a real run.
pub struct Machine {
    inputs: PathBuf,
    modules: PathBuf,
    host: HostFacts,
    /// Verbose messages that [`Machine::take_notes`] has not taken yet.
    notes: Vec<String>,
    library_path: Option<OsString>,
    /// Contents by path, from [`Machine::give_policy`].
    policy_overrides: BTreeMap<PathBuf, Vec<u8>>,
}

impl Machine {
    /// Policy files are in the inputs directory, modules in `WORK/modules`.
    pub fn new(paths: &Paths, host: HostFacts) -> Self {
        Machine {
            inputs: paths.inputs(),
            modules: paths.work().join("modules"),
            host,
            notes: Vec::new(),
            library_path: None,
            policy_overrides: BTreeMap::new(),
        }
    }

    /// Replaces the directory of policy files.
    #[must_use]
    pub fn with_inputs(mut self, inputs: impl Into<PathBuf>) -> Self {
        self.inputs = inputs.into();
        self
    }

    /// The directory of policy files.
    pub fn inputs(&self) -> &Path {
        &self.inputs
    }

    /// The path of the policy file that an import names. A name that begins with a dot, as `./x.cf`, is relative to the working directory;
    /// other relative names are below `inputs`.
    pub fn policy_path(inputs: &Path, name: &Path) -> PathBuf {
        if name.as_os_str().as_encoded_bytes().starts_with(b".") {
            name.to_path_buf()
        } else {
            inputs.join(name)
        }
    }

    /// Replaces the directory of modules (`moduledirectory`).
    pub fn set_modules(&mut self, modules: impl Into<PathBuf>) {
        self.modules = modules.into();
    }

    /// Sets the library path of commands (`ChildLibPath`).
    pub fn set_library_path(&mut self, path: impl Into<OsString>) {
        self.library_path = Some(path.into());
    }

    /// The environment variable that gives commands their library path, if one is set.
    pub fn library_path(&self) -> Option<(OsString, OsString)> {
        let path = self.library_path.clone()?;
        Some(("LD_LIBRARY_PATH".into(), path))
    }

    /// The directory of modules and methods.
    pub fn modules(&self) -> &Path {
        &self.modules
    }

    /// Provides the content of a policy file in place of what is on the disk. There are two uses. A method runs as its own
    /// user, perhaps in a chroot, and might be unable to read its file. And a dry run evaluates the new policy of the master without
    /// installing it.
    pub fn give_policy(&mut self, path: PathBuf, content: Vec<u8>) {
        self.policy_overrides.insert(path, content);
    }

    /// What [`Machine::give_policy`] has provided, sorted by path.
    pub fn given_policy(&self) -> impl Iterator<Item = (&Path, &[u8])> {
        self.policy_overrides
            .iter()
            .map(|(path, content)| (path.as_path(), content.as_slice()))
    }

    /// Changes the facts, and with them the classes and variables of a context. A variable that the policy has set stays.
    pub fn change_host(&mut self, context: &mut Context, change: impl FnOnce(&mut HostFacts)) {
        let before = self.host.clone();
        change(&mut self.host);
        if before == self.host {
            return;
        }

        let old_classes = before.classes();
        let new_classes = self.host.classes();
        for class in old_classes.iter().filter(|class| !new_classes.contains(class)) {
            context.undefine(class);
        }
        for class in new_classes.iter().filter(|class| !old_classes.contains(class)) {
            context.define(class);
        }

        let new_variables = self.host.variables();
        for (name, old_value) in before.variables() {
            let global = format!("global.{name}");
            let is_set_by_policy = context.get(&name).is_some_and(|value| value != old_value);
            if is_set_by_policy {
                continue;
            }
            match new_variables.iter().find(|(other, _)| *other == name) {
                Some((_, new_value)) => context.set(global, new_value.as_str()),
                None => context.unset(global),
            }
        }
    }

    /// The facts without ignored interfaces.
    pub fn host(&self) -> &HostFacts {
        &self.host
    }

    /// Takes the verbose messages since the last call.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }
}

impl World for Machine {
    fn read_policy(&mut self, name: &BStr) -> io::Result<(PathBuf, Vec<u8>)> {
        let name = name
            .to_path()
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not a file name"))?;
        if let Some(content) = self.policy_overrides.get(name) {
            return Ok((name.to_path_buf(), content.clone()));
        }

        let path = Machine::policy_path(&self.inputs, name);
        if let Some(content) = self.policy_overrides.get(&path) {
            return Ok((path, content.clone()));
        }

        let file = fs::File::open(&path)?;
        if file.metadata()?.is_dir() {
            return Err(io::Error::new(io::ErrorKind::IsADirectory, "is a directory"));
        }

        let mut text = Vec::new();
        file.take(POLICY_LIMIT + 1).read_to_end(&mut text)?;
        if text.len() as u64 > POLICY_LIMIT {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "a policy file must not exceed 64 MiB",
            ));
        }
        Ok((path, text))
    }

    fn files_below(&self, dir: &Path) -> io::Result<Vec<BString>> {
        crate::values::directory::files_below(dir, &|dir| {
            fs::read_dir(dir)?
                .map(|entry| {
                    let entry = entry?;
                    Ok((
                        entry.file_name().into_encoded_bytes().into(),
                        entry.file_type()?.is_dir(),
                    ))
                })
                .collect()
        })
    }

    fn host_facts(&self) -> Cow<'_, HostFacts> {
        Cow::Borrowed(&self.host)
    }

    fn env(&self, name: &BStr) -> Option<BString> {
        let value = std::env::var_os(name.to_os_str().ok()?)?;
        Some(BString::from(value.into_encoded_bytes()))
    }

    fn run(&mut self, command: &BStr, shell: bool) -> io::Result<CommandOutput> {
        let mut line = Command::from_line(command, shell);
        // A subshell has always been allowed here, with the `PATH` of the agent.
        line.has_fixed_path &= !command.starts_with(b"(");
        collect(line, self.library_path().into_iter().collect())
    }

    fn lstat(&self, path: &BStr) -> Option<FileFacts> {
        let meta = fs::symlink_metadata(path.to_path().ok()?).ok()?;
        let kind = match meta.file_type() {
            t if t.is_symlink() => FileKind::Link,
            t if t.is_dir() => FileKind::Dir,
            t if t.is_file() => FileKind::Plain,
            _ => FileKind::Other,
        };
        let nanos = |seconds: i64, nanos: i64| i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
        Some(FileFacts {
            kind,
            atime: nanos(meta.atime(), meta.atime_nsec()),
            mtime: nanos(meta.mtime(), meta.mtime_nsec()),
            ctime: nanos(meta.ctime(), meta.ctime_nsec()),
        })
    }

    fn read_file(&self, path: &BStr, limit: usize) -> io::Result<Vec<u8>> {
        let path = path
            .to_path()
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not a file name"))?;
        let mut text = Vec::new();
        fs::File::open(path)?.take(limit as u64).read_to_end(&mut text)?;
        Ok(text)
    }

    fn user_exists(&self, user: &BStr) -> bool {
        let Ok(name) = user.to_str() else {
            return false;
        };
        let found = match name.parse() {
            Ok(id) => User::from_uid(Uid::from_raw(id)),
            Err(_) => User::from_name(name),
        };
        matches!(found, Ok(Some(_)))
    }

    fn group_exists(&self, group: &BStr) -> bool {
        let Ok(name) = group.to_str() else {
            return false;
        };
        let found = match name.parse() {
            Ok(id) => Group::from_gid(Gid::from_raw(id)),
            Err(_) => Group::from_name(name),
        };
        matches!(found, Ok(Some(_)))
    }

    fn in_netgroup(&self, group: &BStr) -> bool {
        names::in_netgroup(group, &self.host.full) || names::in_netgroup(group, &self.host.short)
    }

    fn addresses(&self) -> Vec<IpAddr> {
        self.host.addresses().collect()
    }

    fn use_modules_in(&mut self, dir: &BStr) {
        self.set_modules(dir.to_path_lossy());
    }

    fn run_module(&mut self, name: &BStr, args: &BStr, classes: &BStr) -> Option<io::Result<CommandOutput>> {
        let name = name.trim_prefix(b"module:").as_bstr();
        // Resolved once, so that the checked program is the one that runs.
        let program = self.modules.join(format!("module:{name}"));
        let program = fs::canonicalize(&program).ok()?;
        if let Err(error) = trusted(&program) {
            return Some(Err(error));
        }
        let mut argv = vec![path_bytes(&program)];
        argv.extend(process::split(args));
        let mut env: Vec<_> = self.library_path().into_iter().collect();
        env.push(("CFALLCLASSES".into(), classes.to_os_str_lossy().into_owned()));
        Some(collect(Command::new(Argv::Direct(argv)), env))
    }

    fn read_tcp(&mut self, host: &BStr, port: u16, send: &BStr, limit: usize) -> io::Result<Vec<u8>> {
        let host = host
            .to_str()
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not a host name"))?;
        let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
        for address in (host, port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, TCP_TIMEOUT) {
                Ok(mut stream) => {
                    stream.set_read_timeout(Some(TCP_TIMEOUT))?;
                    stream.set_write_timeout(Some(TCP_TIMEOUT))?;
                    stream.write_all(send)?;
                    let mut text = Vec::new();
                    stream.take(limit as u64).read_to_end(&mut text)?;
                    return Ok(text);
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn random(&mut self, low: u64, high: u64) -> u64 {
        low + dsau_base::sys::random() % high.saturating_sub(low).max(1)
    }

    fn verbose(&mut self, text: &str) {
        self.notes.push(text.to_string());
    }
}

/// Checks that only root and this user can write to a program or replace it. The group 0 counts as root.
fn trusted(program: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (program.parent(), program.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };

    let euid = nix::unistd::geteuid().as_raw();
    let dir = Dir::open(parent)?;
    let file = dir.object(name.as_encoded_bytes().as_bstr())?.meta()?;
    for (what, meta) in [("it", file), ("its directory", dir.self_meta()?)] {
        let has_trusted_owner = meta.uid() == 0 || meta.uid() == euid;
        let is_group_writable = meta.mode() & 0o020 != 0 && meta.gid() != 0;
        let is_world_writable = meta.mode() & 0o002 != 0;
        if !has_trusted_owner || is_group_writable || is_world_writable {
            let text = format!(
                "{} was not run: {what} is owned by another user or writable by others",
                program.display()
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
    }
    Ok(())
}

fn path_bytes(path: &Path) -> BString {
    BString::from(path.as_os_str().as_encoded_bytes())
}

/// Runs a command and returns up to [`OUTPUT_LIMIT`] bytes of its output.
fn collect(command: Command, env: Vec<(OsString, OsString)>) -> io::Result<CommandOutput> {
    let command = Command {
        timeout: Some(COMMAND_TIMEOUT),
        env,
        // One more than fits, so that a longer line is noticed.
        line_limit: OUTPUT_LIMIT + 1,
        ..command
    };
    let mut text = BString::default();
    let mut cut = false;
    let outcome = process::run(&command, &mut |line| {
        let room = OUTPUT_LIMIT.saturating_sub(text.len());
        cut |= line.len() > room;
        text.extend_from_slice(&line[..line.len().min(room)]);
        if room > 0 {
            text.push(b'\n');
        }
    })?;
    Ok(CommandOutput {
        text,
        cut,
        status: outcome.status,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Machine {
        Machine::new(&Paths::under("/nonexistent"), HostFacts::default())
    }

    #[test]
    fn relative_policy_is_in_inputs_directory() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("cf.main"), "control:\n").unwrap();
        let mut machine = machine().with_inputs(dir.path());
        assert_eq!(machine.read_policy("cf.main".into()).unwrap().1, b"control:\n");
        let absolute = BString::from(dir.path().join("cf.main").into_os_string().into_encoded_bytes());
        assert_eq!(
            machine.read_policy(absolute.as_ref()).unwrap().0,
            dir.path().join("cf.main")
        );
        assert_eq!(
            machine.read_policy("nothing".into()).unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
        assert!(machine.read_policy("/".into()).is_err());
    }

    #[test]
    fn commands_return_output_and_status() {
        let out = machine().run("/bin/echo one two; exit 3".into(), true).unwrap();
        assert_eq!((out.text.as_slice(), out.status), (b"one two\n".as_slice(), 3));
        let out = machine().run("/bin/echo 'one  two'".into(), false).unwrap();
        assert_eq!(out.text, "one  two\n");
    }

    #[test]
    fn users_and_groups_are_found_by_name_and_id() {
        let machine = machine();
        assert!(machine.user_exists("root".into()) && machine.user_exists("0".into()));
        assert!(machine.group_exists("root".into()) && machine.group_exists("0".into()));
        assert!(!machine.user_exists("no-such-user".into()) && !machine.user_exists("4294967294".into()));
    }

    #[test]
    fn random_numbers_are_in_range() {
        let mut machine = machine();
        assert!((0..100).all(|_| (5..7).contains(&machine.random(5, 7))));
    }

    #[test]
    fn writable_module_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let module = dir.path().join("module:hello");
        dsau_base::sys::samples::write_program(&module, "#!/bin/sh\necho +hello $1\n");
        let mut machine = machine();
        machine.set_modules(dir.path());
        assert_eq!(
            machine
                .run_module("hello".into(), "you".into(), "any:linux".into())
                .unwrap()
                .unwrap()
                .text,
            "+hello you\n"
        );

        let mut refused = |why: &str| {
            let error = machine.run_module("hello".into(), "".into(), "".into()).unwrap();
            let error = error.unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        };
        let mode = |path: &Path, bits| fs::set_permissions(path, fs::Permissions::from_mode(bits)).unwrap();
        mode(&module, 0o757);
        refused("it is owned by another user or writable by others");
        mode(&module, 0o755);
        mode(dir.path(), 0o777);
        refused("its directory is owned by another user or writable by others");
        mode(dir.path(), 0o755);

        if testkit::has(&["root"]) {
            // Write access for a group other than 0 is refused.
            let group = |gid| std::os::unix::fs::chown(&module, None, Some(gid)).unwrap();
            group(65534);
            mode(&module, 0o775);
            refused("it is owned by another user or writable by others");
            group(0);
            let said = machine.run_module("hello".into(), "you".into(), "".into());
            assert_eq!(said.unwrap().unwrap().text, "+hello you\n");
        }
        assert!(machine.run_module("nothing".into(), "".into(), "".into()).is_none());
    }
}
