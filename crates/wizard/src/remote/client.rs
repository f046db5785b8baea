//! The steps on a managed client: csync_wizard(1), "What is done on a client". Each can be repeated. A step is a script call
//! and a parser for its output.
//!
//! A client's *start-up file* is the settings file of its cfservd. A *run* is one change by the wizard, and has an ID by which each host
//! finds the state that it has saved for a rollback. Some steps are for the *members* of a cluster whose package is the master.

use std::net::IpAddr;

use bstr::ByteSlice;
use dsau_base::diag::Exit;
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::version::Release;
use dsau_setup::remote::{RemoteError, ScriptCall, ScriptOutput, ScriptRunner};
use dsau_transfer::keys::PublicKey;

use super::first_run::FirstRun;
use super::scripts;
use crate::error::ClientError;
use crate::names::ResolvedHost;

/// The start-up file of cfservd.
const RC: &str = "/etc/rc.config.d/cfservd";
/// The variable in it that starts cfservd at boot.
pub(crate) const CONFIGURED: &str = "CSYNC_CONFIGURED";
pub(super) const CHECKING: &str = "checking the system";

/// A step on one client; `R` is its parsed result.
pub struct ClientStep<R> {
    call: ScriptCall,
    read: Box<dyn Fn(ScriptOutput) -> Result<R, ClientError>>,
}

impl<R> ClientStep<R> {
    /// Moves the script call out of the step, which can then only [read](ClientStep::read) the result.
    pub fn take_call(&mut self) -> ScriptCall {
        std::mem::take(&mut self.call)
    }

    /// Parses the result of the call.
    pub fn read(&self, result: Result<ScriptOutput, RemoteError>) -> Result<R, ClientError> {
        (self.read)(result?)
    }

    /// Runs the step on this client alone.
    pub fn run(&self, remote: &dyn ScriptRunner) -> Result<R, ClientError> {
        self.read(remote.run(&self.call))
    }
}

pub(super) fn call(host: &str, script: &'static str, args: Vec<String>, stdin: &[u8]) -> ScriptCall {
    ScriptCall {
        host: host.to_string(),
        script,
        args,
        stdin: stdin.into(),
    }
}

/// A step whose script must succeed. `what` names the step in error messages.
pub(super) fn simple_step<R>(
    what: &'static str,
    call: ScriptCall,
    read: impl Fn(ScriptOutput) -> Result<R, ClientError> + 'static,
) -> ClientStep<R> {
    ClientStep {
        call,
        read: Box::new(move |output| match output.status {
            0 => read(output),
            scripts::NOT_INSTALLED => Err(ClientError::NotInstalled),
            scripts::NOT_ROOT => Err(ClientError::NotRoot),
            scripts::BUSY => Err(ClientError::Busy),
            scripts::POLICY_REFUSED => {
                let messages = output.stdout.to_str_lossy();
                Err(ClientError::PolicyRefused(
                    messages.lines().map(dsau_base::log::clean).collect(),
                ))
            }
            _ => Err(failed(what, &output)),
        }),
    }
}

fn failed(step: &'static str, output: &ScriptOutput) -> ClientError {
    ClientError::Step {
        step,
        why: dsau_base::log::clean(&output.last_line()),
    }
}

/// Checks that ssh logs in as root without a prompt and that dsau is installed.
pub fn probe(host: &str) -> ClientStep<()> {
    node_step(CHECKING, host, scripts::PROBE, Vec::new(), b"")
}

/// As [`probe`], and checks that the host runs this release.
pub fn probe_release(host: &str) -> ClientStep<()> {
    simple_step(CHECKING, call(host, scripts::PROBE, Vec::new(), b""), |output| {
        let line = last_output(&output);
        let version = line.rsplit(' ').next().unwrap_or_default();
        if Release::of(version).is_ours() {
            Ok(())
        } else {
            Err(ClientError::OtherRelease(version.into()))
        }
    })
}

/// The name that a host gives itself.
pub(crate) fn host_name(host: &str) -> ClientStep<String> {
    let call = call(host, "uname -n", Vec::new(), b"");
    simple_step(CHECKING, call, |output| Ok(last_output(&output)))
}

pub(super) fn last_output(output: &ScriptOutput) -> String {
    dsau_base::log::clean(output.stdout.to_str_lossy().lines().last().unwrap_or_default())
}

/// Asks for the command that would open a port in the host's firewall. The result is empty without a firewall.
pub(crate) fn firewall(host: &str, port: u16) -> ClientStep<String> {
    let call = call(host, scripts::FIREWALL, vec![port.to_string()], b"");
    simple_step("checking the firewall", call, |output| Ok(last_output(&output)))
}

/// Stops cfexecd, now and at boot.
pub(crate) fn stop_schedule(host: &str) -> ClientStep<()> {
    simple_step(
        "stopping cfexecd",
        call(host, scripts::STOP_SCHEDULE, Vec::new(), b""),
        |_| Ok(()),
    )
}

/// How a client finds its master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Way {
    /// By a line in /etc/hosts with the first address of the master.
    #[default]
    HostsFile,
    /// The name resolves to that address already.
    Resolver,
    /// The client has the route ssh.
    Link,
}

/// What a client is told about its master, apart from name, addresses and key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contact {
    pub way: Way,
    /// The client accepts the key of the master at any address.
    pub is_named: bool,
    /// The address from which the master logs in, as the client sees it.
    pub source: Option<IpAddr>,
}

/// Saves the state for a rollback, tells the client how to find the master, creates keys if there are none, and trusts the key of the
/// master. Returns the client's public key and start-up file.
pub(crate) fn prepare(
    host: &str,
    run: &str,
    master: &ResolvedHost,
    contact: Contact,
    key: &PublicKey,
) -> ClientStep<(PublicKey, Vec<u8>)> {
    const END: &[u8] = b"-----END PUBLIC KEY-----\n";
    let addresses = to_words(&master.addresses);
    let name = master.name.clone();
    let here = addresses.join(", ");
    let mut args = vec![run.to_string(), name.clone(), master.short().to_string()];
    let way = match contact.way {
        Way::HostsFile => "hosts",
        Way::Resolver => "resolver",
        Way::Link => "link",
    };
    args.extend([way, if contact.is_named { "yes" } else { "no" }].map(String::from));
    args.push(contact.source.map_or_default(|source| source.to_string()));
    args.extend(addresses);
    ClientStep {
        call: call(host, scripts::PREPARE, args, key.pem().as_bytes()),
        read: Box::new(move |output| match output.status {
            0 => {
                // The output is the public key in PEM, followed by the start-up file.
                let end = output.stdout.find(END).ok_or(ClientError::BadKey)? + END.len();
                let (key, rc) = output.stdout.split_at(end);
                Ok((PublicKey::from_pem(key).ok_or(ClientError::BadKey)?, rc.to_vec()))
            }
            scripts::OTHER_ADDRESS => Err(ClientError::OtherAddress {
                master: name.clone(),
                there: String::from_utf8_lossy(&output.stdout).trim().to_string(),
                here: here.clone(),
            }),
            _ => Err(failed("exchanging keys", &output)),
        }),
    }
}

/// Restores the state before this run, if the run has changed this client.
pub(crate) fn undo(host: &str, run: &str, master: &ResolvedHost) -> ClientStep<()> {
    let call = call(host, scripts::UNDO, undo_args(run, master), b"");
    simple_step("restoring the previous state", call, |_| Ok(()))
}

/// Trusts the key of the master at the master's addresses.
pub fn trust(host: &str, master: &ResolvedHost, key: &PublicKey) -> ClientStep<()> {
    let call = call(host, scripts::TRUST, to_words(&master.addresses), key.pem().as_bytes());
    simple_step("storing the master's key", call, |_| Ok(()))
}

/// Has a member trust the key of all members at these addresses, and at no others.
pub(crate) fn trust_only(host: &str, addresses: &[IpAddr], key: &PublicKey) -> ClientStep<()> {
    let call = call(host, scripts::TRUST_ONLY, to_words(addresses), key.pem().as_bytes());
    simple_step("storing the master's key", call, |_| Ok(()))
}

/// Removes the trusted keys of another host.
pub fn distrust(host: &str, other: &ResolvedHost) -> ClientStep<()> {
    let call = call(host, scripts::DISTRUST, to_words(&other.addresses), b"");
    simple_step("removing a key", call, |_| Ok(()))
}

/// Stores the keys, policy and package files that all members of a cluster have alike. Returns the member's start-up file.
pub fn receive(host: &str, archive: Vec<u8>) -> ClientStep<Vec<u8>> {
    let call = archive_call(host, scripts::RECEIVE, archive);
    simple_step("storing keys, policy and package files", call, |output| {
        Ok(output.stdout)
    })
}

/// A call of a script that gets an archive as its input, and the length of the archive as its argument.
fn archive_call(host: &str, script: &'static str, archive: Vec<u8>) -> ScriptCall {
    ScriptCall {
        host: host.to_string(),
        script,
        args: vec![archive.len().to_string()],
        stdin: archive.into(),
    }
}

/// The digest of a member's public key; `None`: it lacks the key, the policy or the files of the package.
pub fn member_key(host: &str) -> ClientStep<Option<String>> {
    let call = call(host, scripts::MEMBER_KEY, Vec::new(), b"");
    simple_step("checking its keys", call, |output| {
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.split_whitespace().next().map(str::to_string))
    })
}

/// Checks that a member could collect the logs after a failover.
pub(crate) fn prepare_collector(host: &str) -> ClientStep<()> {
    node_step(
        "preparing log collection",
        host,
        scripts::PREPARE_COLLECTOR,
        Vec::new(),
        b"",
    )
}

/// Checks that a member could decrypt secrets after a failover.
pub(crate) fn require_age(host: &str) -> ClientStep<()> {
    node_step("checking for age", host, scripts::REQUIRE_AGE, Vec::new(), b"")
}

/// Reads a file; `None`: there is none.
pub(crate) fn read_file(host: &str, path: &str) -> ClientStep<Option<Vec<u8>>> {
    let what = "reading the policy";
    let call = call(host, scripts::READ_FILE, vec![path.to_string()], b"");
    simple_step(what, call, move |output| {
        if output.stdout.is_empty() {
            return Ok(None);
        }
        let read = parse_read(&output.stdout);
        read.map(Some).ok_or_else(|| ClientError::Step {
            step: what,
            why: "the file was truncated in transit".to_string(),
        })
    })
}

/// Replaces a file atomically.
pub(crate) fn write_file(host: &str, path: &str, mode: u32, bytes: &[u8]) -> ClientStep<()> {
    let args = vec![path.to_string(), format!("{mode:o}"), bytes.len().to_string()];
    simple_step(
        "writing the policy",
        call(host, scripts::WRITE_FILE, args, bytes),
        |_| Ok(()),
    )
}

/// Removes a file, if there is one.
pub(crate) fn remove_file(host: &str, path: &str) -> ClientStep<()> {
    let call = call(host, scripts::REMOVE_FILE, vec![path.to_string()], b"");
    simple_step("removing a policy file", call, |_| Ok(()))
}

/// What another member knows of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunState {
    /// The run was interrupted on that member, or that member has a copy of its journal.
    Open,
    /// A wizard is at work there.
    Busy,
    /// The member has no journal of it.
    Ended,
}

/// Keeps a copy of the journal and the saved files of a run.
pub(crate) fn copy_run(host: &str, archive: Vec<u8>) -> ClientStep<()> {
    simple_step(
        "copying the journal",
        archive_call(host, scripts::COPY_RUN, archive),
        |_| Ok(()),
    )
}

/// Asks what a member knows of a run.
pub(crate) fn run_state(host: &str, run: &str) -> ClientStep<RunState> {
    let call = call(host, scripts::RUN_STATE, vec![run.to_string()], b"");
    simple_step("looking for the journal", call, |output| {
        Ok(match output.stdout.trim() {
            b"open" => RunState::Open,
            b"busy" => RunState::Busy,
            _ => RunState::Ended,
        })
    })
}

/// Has a member forget a run.
pub(crate) fn end_run(host: &str, run: &str) -> ClientStep<()> {
    let call = call(host, scripts::END_RUN, vec![run.to_string()], b"");
    simple_step("removing the journal", call, |_| Ok(()))
}

/// Replays answers with the wizard of another member. Returns its output.
pub(crate) fn replay(host: &str, answers: &[u8], no_run: bool) -> ClientStep<(String, Exit)> {
    let args = if no_run {
        vec!["--no-run".to_string()]
    } else {
        Vec::new()
    };
    ClientStep {
        call: call(host, scripts::REPLAY, args, answers),
        read: Box::new(|output| {
            let exit = if output.status == 0 { Exit::Done } else { Exit::Failed };
            Ok((String::from_utf8_lossy_owned(output.stdout), exit))
        }),
    }
}

/// Installs the first policy, starts cfservd now and at boot, and does [`first_run`].
///
/// `listed` is the client's name in cfrun.hosts. `update` and `server` are the texts of update.conf and cfservd.conf. `rc` is the
/// client's current start-up file.
pub fn set_up(
    host: &str,
    listed: &str,
    [update, server]: [&[u8]; 2],
    rc: &[u8],
    no_run: bool,
) -> Result<ClientStep<(FirstRun, Option<ClientError>)>, ClientError> {
    let rc = rc_with(host, rc, "1")?;
    // The script SET_UP ends with the script of `first_run`, so it has the same first argument and the same output.
    let mut step = first_run(host, no_run);
    // The three files are sent as one input, which the script splits by their lengths.
    step.call
        .args
        .extend([update, server, &rc].map(|part| part.len().to_string()));
    step.call.args.push(listed.to_string());
    step.call.script = scripts::SET_UP;
    step.call.stdin = [update, server, &rc].concat().into();
    Ok(step)
}

/// Runs cfagent once; with `no_run` it only tries to fetch. The result has an error if cfagent failed.
pub(crate) fn first_run(host: &str, no_run: bool) -> ClientStep<(FirstRun, Option<ClientError>)> {
    let mode = if no_run { "no-run" } else { "run" };
    ClientStep {
        call: call(host, scripts::FIRST_RUN, vec![mode.to_string()], b""),
        read: Box::new(|output| match output.status {
            0 => Ok((FirstRun::parse(&output.stdout), None)),
            scripts::AGENT_FAILED => Ok((
                FirstRun::parse(&output.stdout),
                Some(failed("the first run of cfagent", &output)),
            )),
            _ => Err(failed("starting cfservd", &output)),
        }),
    }
}

/// Sets [`CONFIGURED`] in a start-up file.
fn rc_with(host: &str, old: &[u8], value: &str) -> Result<Vec<u8>, ClientError> {
    let mut rc = RcFile::parse(format!("{host}:{RC}"), old, UnknownLines::Keep)?;
    rc.set(CONFIGURED, value)?;
    Ok(rc.to_bytes())
}

/// Starts or restarts cfservd.
pub(crate) fn start(host: &str) -> ClientStep<()> {
    let call = call(host, scripts::START, Vec::new(), b"");
    simple_step("starting cfservd", call, |_| Ok(()))
}

/// Whose client a system is.
pub(crate) enum Standing {
    /// The system fetches from the other master with this name. It may still trust this master at these addresses.
    Follows(String, Vec<IpAddr>),
    /// The system is a client of this master, or of none.
    Own {
        /// An earlier removal has stopped its scheduled runs.
        was_scheduled: bool,
    },
}

/// Asks whose client a system is, and for its public key. `interfaces`: the addresses of this system. `master_key` is in PEM.
pub(crate) fn standing(
    host: &str,
    master: &ResolvedHost,
    interfaces: &[IpAddr],
    master_key: &str,
) -> ClientStep<(Standing, Option<PublicKey>)> {
    let args = [
        vec![master.name.clone(), to_words(interfaces).join(" ")],
        to_words(&master.addresses),
    ]
    .concat();
    let call = call(host, scripts::STANDING, args, master_key.as_bytes());
    simple_step("reading its configuration", call, |output| {
        let text = String::from_utf8_lossy(&output.stdout);
        // The script prints `other NAME`, `scheduled` or `own`, then `master ADDRESS...`, and then the key.
        let standing = match text.lines().find_map(|line| line.strip_prefix("other ")) {
            Some(other) => {
                let words = text
                    .lines()
                    .filter_map(|line| line.strip_prefix("master "))
                    .flat_map(str::split_whitespace);
                Standing::Follows(
                    dsau_base::log::clean(other),
                    words.filter_map(|word| word.parse().ok()).collect(),
                )
            }
            None => Standing::Own {
                was_scheduled: text.lines().any(|line| line == "scheduled"),
            },
        };
        Ok((standing, PublicKey::from_pem(&output.stdout)))
    })
}

/// Ends management of this client, except for its start-up file, which is returned for [`disable`].
pub(crate) fn forget(host: &str, master: &ResolvedHost) -> ClientStep<Vec<u8>> {
    let call = call(host, scripts::FORGET, name_and_addresses(master), b"");
    simple_step("stopping cfservd", call, |output| Ok(output.stdout))
}

/// Stops the start of cfservd at boot. `rc`: its current start-up file.
pub(crate) fn disable(host: &str, rc: &[u8]) -> Result<ClientStep<()>, ClientError> {
    let new = rc_with(host, rc, "0")?;
    let args = vec![RC.to_string(), "644".to_string(), new.len().to_string()];
    let call = call(host, scripts::WRITE_FILE, args, &new);
    Ok(simple_step("writing its start-up file", call, |_| Ok(())))
}

/// Creates the next key pair beside the current one.
pub(crate) fn stage_key(host: &str) -> ClientStep<()> {
    let call = call(host, scripts::STAGE_KEY, Vec::new(), b"");
    simple_step("creating a new key", call, |_| Ok(()))
}

/// Removes the next key pair.
pub(crate) fn unstage_key(host: &str) -> ClientStep<()> {
    let call = call(host, scripts::UNSTAGE_KEY, Vec::new(), b"");
    simple_step("removing the new key", call, |_| Ok(()))
}

/// Trusts the master's next key, and replaces the current key pair by the next one, if there is one. Returns the public key.
pub(crate) fn switch_key(host: &str, master: &ResolvedHost, key: &PublicKey) -> ClientStep<PublicKey> {
    let call = call(
        host,
        scripts::SWITCH_KEY,
        name_and_addresses(master),
        key.pem().as_bytes(),
    );
    simple_step("switching to the new key", call, |output| {
        PublicKey::from_pem(&output.stdout).ok_or(ClientError::BadKey)
    })
}

/// A step without a result. `what` names the step in error messages.
pub(crate) fn node_step(
    what: &'static str,
    node: &str,
    script: &'static str,
    args: Vec<String>,
    stdin: &[u8],
) -> ClientStep<()> {
    simple_step(what, call(node, script, args, stdin), |_| Ok(()))
}

/// Collects the facts for `--check`.
pub(crate) fn collect_facts(host: &str, master: &ResolvedHost) -> ClientStep<ScriptOutput> {
    simple_step(
        CHECKING,
        call(host, scripts::FACTS, to_words(&master.addresses), b""),
        Ok,
    )
}

fn name_and_addresses(master: &ResolvedHost) -> Vec<String> {
    [vec![master.name.clone()], to_words(&master.addresses)].concat()
}

pub(super) fn to_words(addresses: &[IpAddr]) -> Vec<String> {
    addresses.iter().map(IpAddr::to_string).collect()
}

/// The arguments of [`scripts::UNDO`]: the ID of the run, and the addresses of the master.
fn undo_args(run: &str, master: &ResolvedHost) -> Vec<String> {
    let mut args = vec![run.to_string()];
    args.extend(to_words(&master.addresses));
    args
}

/// The output of [`scripts::READ_FILE`]: the length, and the file, to whose end the transport may have added a line break.
fn parse_read(output: &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = output.split_once_str("\n")?;
    let length: usize = length.to_str().ok()?.trim().parse().ok()?;
    rest.get(..length).map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_base::hosts::{HostName, kernel_host_name};
    use dsau_base::sys::Paths;
    use dsau_setup::process::run_with_input;
    use dsau_transfer::keys::KeyStore;
    use std::fs;

    #[test]
    fn master_gets_no_alias_on_its_namesake() {
        let own = kernel_host_name().to_ascii_lowercase();
        let own = HostName::new(&own).short();
        for (short, alias) in [(own, ""), ("other-master", " other-master")] {
            let master = ResolvedHost {
                name: format!("{short}.dc1"),
                addresses: vec![[192, 0, 2, 1].into()],
            };
            let line = |address: &str| format!("{address}\t{short}.dc1 {short}\n");
            for before in [String::new(), line("192.0.2.1"), line("192.0.2.9")] {
                let top = tempfile::tempdir().unwrap();
                let paths = Paths::under(top.path());
                let store = KeyStore::at(paths.ppkeys());
                store.prepare().unwrap();
                let key = KeyStore::create(&store.local()).unwrap().public();
                fs::create_dir(paths.at("/etc")).unwrap();
                fs::write(paths.at("/etc/hosts"), before).unwrap();
                for run in ["1", "2"] {
                    let call = prepare("client", run, &master, Contact::default(), &key).take_call();
                    let mut shell = std::process::Command::new("/bin/sh");
                    shell
                        .args(["-c", call.script, "sh"])
                        .args(&call.args)
                        .env("DSAU_ROOT", top.path());
                    assert_eq!(run_with_input(&mut shell, &call.stdin).unwrap().status, 0);
                    let hosts = fs::read_to_string(paths.at("/etc/hosts")).unwrap();
                    assert_eq!(hosts, format!("192.0.2.1\t{short}.dc1{alias}\n"));
                }
            }
        }
    }
}
