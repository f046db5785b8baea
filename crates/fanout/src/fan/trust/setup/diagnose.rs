//! Why each host works or not, and the processor time of a connection.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::Setup;
use crate::fan::trust::check::{CHEAP, Cost, Diagnosis, takes_password};
use crate::fan::trust::password::{PasswordLogin, PasswordMethod, login, password_method};
use dsau_base::hosts::Host;

/// A key exchange algorithm in use.
pub struct ExchangeCost {
    pub name: String,
    pub hosts: Vec<Host>,
    pub cost: Option<Cost>,
    /// Cheaper algorithms that both sides support: name, cost, whether it is post-quantum.
    pub cheaper: Vec<(String, Cost, bool)>,
}

/// What one connection to each host showed.
pub struct HostDiagnoses {
    pub hosts: Vec<(Host, Diagnosis)>,
    pub exchanges: Vec<ExchangeCost>,
}

impl Setup<'_> {
    /// Changes nothing. A host that does not work makes the run fail. `ask`: for passwords, to look for the reason on hosts
    /// that refuse our key.
    pub fn diagnose(&mut self, ask: bool) -> io::Result<HostDiagnoses> {
        let mut seen = self.trust.look(&self.hosts, &self.effective)?;
        self.check_on_hosts(&mut seen, ask)?;
        self.measure_known_hosts(&mut seen)?;
        self.failed |= seen.iter().any(|seen| !seen.works());
        let exchanges = self.exchanges(&seen)?;
        Ok(HostDiagnoses {
            hosts: self.hosts.iter().cloned().zip(seen).collect(),
            exchanges,
        })
    }

    /// Looks for the reason on hosts that refuse our key: as root, or with a password.
    fn check_on_hosts(&mut self, seen: &mut [Diagnosis], ask: bool) -> io::Result<()> {
        let program = std::env::current_exe()?;
        let mut known: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for (index, seen) in seen.iter_mut().enumerate() {
            if seen.works() || !takes_password(seen) && seen.trouble.as_ref().is_none_or(|t| !t.said.contains("denied"))
            {
                continue;
            }

            let said = seen
                .trouble
                .as_ref()
                .map(|trouble| trouble.said.clone())
                .unwrap_or_default();
            let user = login(&self.hosts[index], &self.effective[index], &self.trust.ssh);
            if ask && takes_password(seen) && !known.contains_key(&user) {
                let question = format!(
                    "password of {user}, to diagnose the problem on {}: ",
                    self.hosts[index].name
                );
                let Some(answer) = self.dialog.ask_password(&question)? else {
                    self.cancelled = true;
                    return Ok(());
                };
                known.insert(user.clone(), answer);
            }

            let password = known
                .get(&user)
                .filter(|password| !password.is_empty() && takes_password(seen));
            let offer = PasswordLogin {
                host: self.hosts[index].clone(),
                effective: &self.effective[index],
                way: if password.is_some() {
                    password_method(&said)
                } else {
                    PasswordMethod::None
                },
                password: password.map(Vec::as_slice),
            };

            match self.trust.inside(&offer, Path::new(&program))? {
                Ok(why) if why.is_empty() => seen
                    .notes
                    .push("no problems were found on the host; see its sshd log".into()),
                Ok(why) => seen
                    .why
                    .extend(why.into_iter().map(|why| format!("on the host, {why}"))),
                Err(why) if password.is_some() => {
                    let hint = self.root_hint(index).filter(|_| why.contains("Permission denied"));
                    seen.notes.push(format!(
                        "cannot run diagnostics on the host: {why}{}",
                        hint.unwrap_or_default()
                    ));
                }
                Err(_) if !ask && takes_password(seen) => {
                    seen.notes
                        .push("use --ask-password to run diagnostics on the host".into());
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Measures the cost of a large known_hosts with the first host that works.
    fn measure_known_hosts(&mut self, seen: &mut [Diagnosis]) -> io::Result<()> {
        for (index, seen) in seen.iter_mut().enumerate().filter(|(_, seen)| seen.works()) {
            let host = &self.hosts[index];
            let effective = &self.effective[index];
            let Some((size, small)) = self.trust.cost_of_files(host, effective)? else {
                continue;
            };
            let Some(cost) = self.trust.cost(host, &[])? else {
                continue;
            };

            if cost.cpu > small.cpu * 1.2 {
                seen.notes.push(format!(
                    "known_hosts ({} KiB) is read on each connection, which takes {:.1} ms of CPU; with a separate \
                     known_hosts file it would take {:.1} ms: 'csshsetup {host}' creates one",
                    size / 1024,
                    cost.cpu,
                    small.cpu
                ));
            }
            break;
        }
        Ok(())
    }

    /// The key exchanges in use, with the cost of one connection, and cheaper ones.
    fn exchanges(&self, seen: &[Diagnosis]) -> io::Result<Vec<ExchangeCost>> {
        let mut groups: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, seen) in seen.iter().enumerate().filter(|(_, seen)| seen.works()) {
            if let Some(kex) = &seen.kex {
                groups.entry(kex).or_default().push(index);
            }
        }

        let mut exchanges = Vec::new();
        for (name, which) in groups {
            let first = which[0];
            let host = &self.hosts[first];
            let cost = self.trust.cost(host, &[])?;
            let mut cheaper: Vec<(String, Cost, bool)> = Vec::new();
            for (other, resists) in CHEAP {
                let has = |list: &[String]| list.iter().any(|found| found == other);
                // curve25519-sha256 has two names.
                let again =
                    other.ends_with("@libssh.org") && cheaper.iter().any(|(name, ..)| name == "curve25519-sha256");
                if other == name
                    || name.starts_with("curve25519") && other.starts_with("curve25519")
                    || again
                    || !has(&self.effective[first].exchanges)
                    || !has(&seen[first].offers)
                {
                    continue;
                }

                let option = format!("KexAlgorithms={other}");
                if let (Some(now), Some(then)) = (cost, self.trust.cost(host, &[option])?)
                    && then.cpu < now.cpu * 0.9
                {
                    cheaper.push((other.to_string(), then, resists));
                }
            }

            exchanges.push(ExchangeCost {
                name: name.to_string(),
                hosts: self.hosts_at(&which),
                cost,
                cheaper,
            });
        }
        Ok(exchanges)
    }
}
