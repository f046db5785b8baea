//! Judges a host from outside: the master still reaches it by its route, and somebody can log in with ssh.

use std::time::Duration;

use bstr::ByteSlice;

use super::push::Call;
use super::services::SETTLE_TIME;
use super::{Findings, Steps, merge, passing};
use crate::containers::{Input, Login, Machine};
use crate::error::TestError;
use crate::report::{Failure, last_lines};
use crate::subject::HostPlan;
use dsau_base::hosts::HostName;
use dsau_base::sys::wait;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
const ROUTE_HINT: &str =
    "if the real host has the route ssh, or its firewall goes by address, see route_ssh and addresses in cftest(1)";
const LOGIN_HINT: &str =
    "if the real host has logins that the test lacks, see prepare.sh, addresses and login in cftest(1)";

impl Steps<'_> {
    /// The ways in that the hosts have lost since the last look.
    pub fn lost_access(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        let mut findings = self.on_each(hosts, |host, machine| {
            Ok(Vec::from_iter(self.lost_login(host, machine)?))
        })?;
        merge(&mut findings, self.lost_route(hosts)?);
        Ok(findings)
    }

    /// A lost login is reported once for each state of the site. The next state has to restore it.
    pub(super) fn expect_logins(&self, hosts: &[&HostPlan]) {
        for machine in hosts.iter().map(|host| self.machine(host)) {
            if matches!(self.lab.login(machine), Login::Lost) {
                self.lab.set_login(machine, Login::Usual);
            }
        }
    }

    fn lost_route(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        // A link takes a moment to return after a reboot.
        let is_final = |result: &Result<Findings, TestError>| {
            !result
                .as_ref()
                .is_ok_and(|findings| passing(hosts, findings).len() < hosts.len())
        };
        let look = || Ok(self.call(Call::Probe, hosts)?.failures);
        let mut findings = wait::poll(SETTLE_TIME, Duration::from_secs(1), look, is_final)?;

        for failures in findings.values_mut().filter(|failures| !failures.is_empty()) {
            *failures = vec![Failure {
                output: failures.iter().map(Failure::title).collect(),
                hint: Some(ROUTE_HINT.into()),
                ..Failure::new("a further push would not reach the host")
            }];
        }
        Ok(findings)
    }

    /// Tries the lines `USER PORT` from the master. Returns the first that works, or else what ssh has said.
    fn log_in(&self, machine: &Machine, candidates: &[u8]) -> Result<Result<String, Vec<String>>, TestError> {
        let words = [
            "bash",
            "/opt/cftest/master.sh",
            "log-in",
            &machine.entry.address.to_string(),
        ];
        let output = self.lab.exec(
            "log in",
            self.lab.master(),
            &words,
            Input::Bytes(candidates),
            LOGIN_TIMEOUT,
        )?;
        if output.status.success() {
            return Ok(Ok(output.stdout.trim().to_str_lossy().into_owned()));
        }
        Ok(Err(last_lines(&output.stderr, 5)))
    }

    /// A site may move the login to another account or port. It has no key that the test holds, so each account with a key borrows one.
    fn lost_login(&self, host: &HostPlan, machine: &Machine) -> Result<Option<Failure>, TestError> {
        let Some(user) = &host.login else { return Ok(None) };
        let usual = format!("{user} 22");
        let last = match self.lab.login(machine) {
            Login::Lost => return Ok(None),
            Login::Usual if user == "root" && self.log_in(machine, usual.as_bytes())?.is_ok() => return Ok(None),
            Login::Usual => usual,
            Login::Moved(login) => login,
        };

        let script = |words: &[&str]| self.lab.host_script("try the logins", machine, words, Input::Empty);
        let output = script(&["lend-key", user])?;
        // sshd turns an address away after a few failures, so the likely login comes first.
        let mut candidates: Vec<_> = output.lines().collect();
        candidates.sort_by_key(|candidate| *candidate != last.as_bytes());
        let result = self.log_in(machine, &bstr::join("\n", candidates))?;
        script(&["return-key", user])?;

        match result {
            Ok(login) if login == last => Ok(None),
            Ok(login) => {
                let [before, now] = [&last, &login].map(|login| login.replace(' ', " at port "));
                let name = HostName::new(&host.name).short();
                let warning = format!("{name}: the master can no longer log in as {before}; the keys of {now} work");
                self.record.lock().warnings.insert(warning);
                self.lab.set_login(machine, Login::Moved(login));
                Ok(None)
            }
            Err(mut output) => {
                self.lab.set_login(machine, Login::Lost);
                output.extend(self.journal(machine, "sshd"));
                Ok(Some(Failure {
                    hint: Some(LOGIN_HINT.into()),
                    output,
                    ..Failure::new(format!(
                        "the master can no longer log in as {user}, and no other account admits a key"
                    ))
                }))
            }
        }
    }
}
