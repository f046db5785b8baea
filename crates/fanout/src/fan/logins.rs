//! Chooses between the login that ssh would use for a host and the one that csync_wizard has recorded: LOGINS in cexec(1).
//!
//! A probe that does nothing decides, so the user's command is sent only once. Its failure could not decide anyway: cloud images
//! accept root's key, and then run a command that only prints a refusal.

mod cache;
mod recorded;

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Input, Job, Options, Report, Sink, Start, State, StopSignals, Stream, relay, run};
use crate::ssh::{Cause, Ssh, known_hosts};
use cache::Cache;
pub use cache::forget;
pub use recorded::{Recorded, with_recorded};
pub mod remote;
use crate::ssh::PROMPT_SECONDS;
use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::Paths;

/// How long a probe may take beyond the connect time-out. The refusal of a cloud image takes ten seconds.
const PROBE_TIME: Duration = Duration::from_secs(15);
const LOGIN_PROBE: &str = "true";
const SUDO_PROBE: &str = "sudo -n -- /bin/sh -c true";

/// One way to log in to a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    pub user: Option<String>,
    port: Option<u16>,
    /// The host key is pinned only under the short name, which the wizard accepts too.
    has_key_alias: bool,
    /// The name under which ssh_config(5) knows the host, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alias: Option<String>,
}

impl Login {
    /// The login as the host list has it.
    pub fn of(host: &Host) -> Login {
        Login {
            user: host.user.clone(),
            port: host.port,
            has_key_alias: false,
            alias: None,
        }
    }

    /// The host as ssh gets it.
    pub fn destination(&self, host: &Host) -> Host {
        Host {
            name: self.alias.as_ref().unwrap_or(&host.name).clone(),
            user: self.user.clone(),
            port: self.port,
        }
    }

    /// As [`Job::over`]. Output and reports still have the host as it was named.
    pub fn job(&self, ssh: &Arc<Ssh>, host: &Host, command: &Arc<[OsString]>, input: Input) -> Job {
        let mut ssh = Arc::clone(ssh);
        if self.has_key_alias {
            Arc::make_mut(&mut ssh).options.push(known_hosts::alias_option(
                HostName::new(self.alias.as_ref().unwrap_or(&host.name)).short(),
                self.port,
            ));
        }
        let destination = (*self != Login::of(host)).then(|| Box::new(self.destination(host)));
        Job {
            host: host.clone(),
            start: Start::Over(ssh, Arc::clone(command), destination),
            input,
        }
    }
}

/// The search for the login of one host.
struct Search<'a> {
    host: &'a Host,
    /// `first` is the host with the user and port that are tried first. `fallback` has those that are taken if that login fails.
    first: Host,
    fallback: Host,
    login: Login,
    /// A probe with this login has succeeded.
    is_proven: bool,
}

enum Progress {
    Found,
    ProbeAgain,
    /// The command itself will report what is wrong.
    Failed,
}

impl<'a> Search<'a> {
    fn new(host: &'a Host, first: Host, fallback: Host, cache: &Cache) -> Self {
        let login = cache.get(&first, &fallback).unwrap_or_else(|| Login::of(&first));
        Search {
            host,
            first,
            fallback,
            login,
            is_proven: false,
        }
    }

    fn is_fallback(&self) -> bool {
        self.login.destination(self.host) == self.fallback
    }

    /// Moves on to the login that the result of a probe suggests.
    fn advance(&mut self, state: &State) -> Progress {
        self.is_proven = matches!(state, State::Exited(0));
        let cause = match state {
            State::Exited(0) => return Progress::Found,
            // The login has worked but the probe has not run, as with the refusal of a cloud image or of sudo.
            State::Exited(1..=254) => Cause::Auth,
            State::Unreachable(failure) => failure.cause,
            _ => return Progress::Failed,
        };
        let has_domain = HostName::new(&self.host.name).short() != self.host.name;
        match cause {
            // Another login would not help with these.
            Cause::Lost | Cause::Resolve | Cause::Setup => Progress::Failed,
            // The host may listen on the other port. Through a jump host, a closed port looks like a busy sshd.
            _ if self.login.port != self.fallback.port => {
                self.login = Login::of(&self.fallback);
                Progress::ProbeAgain
            }
            // The key of `web1.example.com` may be pinned as that of `web1`.
            Cause::HostKeyUnknown if has_domain && !self.login.has_key_alias => {
                self.login.has_key_alias = true;
                Progress::ProbeAgain
            }
            // The fallback user is the only one left, so it is taken without a probe.
            Cause::Auth => {
                self.login.user.clone_from(&self.fallback.user);
                Progress::Found
            }
            _ => {
                // Give up, and let the command report the error for the real name of the host.
                self.login.has_key_alias = false;
                Progress::Failed
            }
        }
    }
}

/// Whether the command runs under sudo. A recorded user then comes before root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SudoUse {
    No,
    WithPassword,
    WithoutPassword,
}

impl SudoUse {
    pub fn of(password: Option<&[u8]>) -> SudoUse {
        match password {
            None => SudoUse::No,
            Some([]) => SudoUse::WithoutPassword,
            Some(_) => SudoUse::WithPassword,
        }
    }
}

/// How hosts are probed: in the way that the command will take.
pub struct Prober<'a> {
    pub ssh: &'a Arc<Ssh>,
    pub gateways: &'a [Host],
    pub options: &'a Options,
    pub stop: &'a StopSignals,
    pub sudo: SudoUse,
}

impl Prober<'_> {
    /// The logins of those hosts that have an alias, a user or a port in `clients`. Only those with a user or port are contacted.
    pub fn choose(&self, hosts: &[Host], clients: &[Recorded], paths: &Paths) -> io::Result<HashMap<Host, Login>> {
        let (aliased, clients) = recorded::by_alias(hosts, clients);
        let found = self.choose_among(&aliased, &clients, paths)?;

        let mut chosen = HashMap::new();
        for (host, aliased) in hosts.iter().zip(&aliased) {
            let alias = (aliased != host).then(|| aliased.name.clone());
            if alias.is_some() || found.contains_key(aliased) {
                let login = found.get(aliased).cloned().unwrap_or_else(|| Login::of(host));
                chosen.insert(host.clone(), Login { alias, ..login });
            }
        }
        Ok(chosen)
    }

    /// As [`Prober::choose`], for hosts under the names that ssh gets.
    fn choose_among(&self, hosts: &[Host], clients: &[Host], paths: &Paths) -> io::Result<HashMap<Host, Login>> {
        let mut chosen = HashMap::new();
        let candidates = recorded::candidates(hosts, clients, self.ssh);
        if candidates.is_empty() {
            return Ok(chosen);
        }

        let mut cache = Cache::read(paths, self.ssh, self.gateways);
        // If the command runs under sudo and ssh would log in as root, the recorded user is tried first, with root as the fallback. Only a
        // login that a probe has proved is chosen here.
        if self.sudo != SudoUse::No && self.ssh.login_name().is_some_and(|name| name == "root") {
            let searches: Vec<_> = candidates
                .iter()
                .filter(|(host, recorded)| recorded.user != host.user)
                .map(|(host, recorded)| {
                    let root = Host {
                        user: None,
                        ..recorded.clone()
                    };
                    Search::new(host, recorded.clone(), root, &cache)
                })
                .collect();

            // A probe sends no password, so it can test sudo only if the command has none either.
            let command = if self.sudo == SudoUse::WithPassword {
                LOGIN_PROBE
            } else {
                SUDO_PROBE
            };
            for search in self.finish(searches, command, &mut cache)? {
                if search.is_proven {
                    chosen.insert(search.host.clone(), search.login);
                }
            }
        }

        // All other hosts are tried as they were named, and then with the recorded login.
        let searches: Vec<_> = candidates
            .into_iter()
            .filter(|(host, _)| !chosen.contains_key(*host))
            .map(|(host, recorded)| Search::new(host, host.clone(), recorded, &cache))
            .collect();
        for search in self.finish(searches, LOGIN_PROBE, &mut cache)? {
            chosen.insert(search.host.clone(), search.login);
        }
        cache.write();
        Ok(chosen)
    }

    /// Probes with `command` until each search has ended. A search that begins with its fallback needs no probe.
    fn finish<'h>(&self, searches: Vec<Search<'h>>, command: &str, cache: &mut Cache) -> io::Result<Vec<Search<'h>>> {
        let (mut finished, mut pending): (Vec<_>, Vec<_>) = searches.into_iter().partition(Search::is_fallback);
        while !pending.is_empty() {
            let reports = self.probe(&pending, command)?;
            for (mut search, report) in std::mem::take(&mut pending).into_iter().zip(reports) {
                // A refusal by sudo is not remembered: the next command may have a password.
                let has_sudo_refused = command == SUDO_PROBE && matches!(report.state, State::Exited(1));
                match search.advance(&report.state) {
                    Progress::ProbeAgain => {
                        pending.push(search);
                        continue;
                    }
                    Progress::Found if !has_sudo_refused => {
                        cache.insert(&search.first, &search.fallback, &search.login)
                    }
                    Progress::Found | Progress::Failed => {}
                }
                finished.push(search);
            }
        }
        Ok(finished)
    }

    fn probe(&self, searches: &[Search<'_>], command: &str) -> io::Result<Vec<Report>> {
        let command = [command.into()].into();
        let job = |search: &Search<'_>| search.login.job(self.ssh, search.host, &command, Input::Nothing);
        let jobs: Vec<Job> = searches.iter().map(job).collect();
        self.run(&jobs)
    }

    /// Runs short commands that change nothing, and discards their output.
    pub fn run(&self, jobs: &[Job]) -> io::Result<Vec<Report>> {
        let may_be_asked = jobs.iter().any(|job| self.ssh.may_be_asked(&job.host.name));
        let connect_seconds = if may_be_asked {
            PROMPT_SECONDS
        } else {
            self.ssh.connect_seconds
        };
        let options = Options {
            command_timeout: Some(Duration::from_secs(connect_seconds.into()) + PROBE_TIME),
            end_marker: None,
            own_commands: true,
            ..self.options.clone()
        };
        if self.gateways.is_empty() {
            run(jobs, &options, Some(self.stop), &mut Discard)
        } else {
            relay::run(jobs, self.gateways, self.ssh, &options, Some(self.stop), &mut Discard)
        }
    }
}

struct Discard;

impl Sink for Discard {
    fn line(&mut self, _: usize, _: &Host, _: Stream, _: &[u8]) {}

    fn done(&mut self, _: usize, _: &Report) {}
}
