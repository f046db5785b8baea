//! `csshsetup --check`: finds out why each host works or not, and measures the processor time of a connection.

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
        let mut diagnoses = self.trust.look(&self.hosts, &self.effective)?;
        self.check_on_hosts(&mut diagnoses, ask)?;
        self.measure_known_hosts(&mut diagnoses)?;
        self.failed |= diagnoses.iter().any(|diagnosis| !diagnosis.works());
        let exchanges = self.exchanges(&diagnoses)?;
        Ok(HostDiagnoses {
            hosts: self.hosts.iter().cloned().zip(diagnoses).collect(),
            exchanges,
        })
    }

    /// Looks for the reason on hosts that refuse our key: as root, or with a password.
    fn check_on_hosts(&mut self, diagnoses: &mut [Diagnosis], ask: bool) -> io::Result<()> {
        let program = std::env::current_exe()?;
        let mut password_of_user: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for (index, diagnosis) in diagnoses.iter_mut().enumerate() {
            let said = diagnosis
                .trouble
                .as_ref()
                .map_or_default(|trouble| trouble.said.clone());
            let refuses_key = takes_password(diagnosis) || said.contains("denied");
            if diagnosis.works() || !refuses_key {
                continue;
            }

            let user = login(&self.hosts[index], &self.effective[index], &self.trust.ssh);
            if ask && takes_password(diagnosis) && !password_of_user.contains_key(&user) {
                let question = format!(
                    "password of {user}, to diagnose the problem on {}: ",
                    self.hosts[index].name
                );
                let Some(answer) = self.dialog.ask_password(&question)? else {
                    self.cancelled = true;
                    return Ok(());
                };
                password_of_user.insert(user.clone(), answer);
            }

            // Without a password, `diagnose_on_host` tries to log in as root.
            let password = password_of_user
                .get(&user)
                .filter(|password| !password.is_empty() && takes_password(diagnosis));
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

            match self.trust.diagnose_on_host(&offer, Path::new(&program))? {
                Ok(why) if why.is_empty() => diagnosis
                    .notes
                    .push("no problems were found on the host; see its sshd log".into()),
                Ok(why) => diagnosis
                    .why
                    .extend(why.into_iter().map(|why| format!("on the host, {why}"))),
                Err(why) if password.is_some() => {
                    let hint = match self.root_hint(index) {
                        Some(hint) if why.contains("Permission denied") => hint,
                        _ => String::new(),
                    };
                    diagnosis
                        .notes
                        .push(format!("cannot run diagnostics on the host: {why}{hint}"));
                }
                Err(_) if !ask && takes_password(diagnosis) => {
                    diagnosis
                        .notes
                        .push("use --ask-password to run diagnostics on the host".into());
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Measures the cost of a large known_hosts with the first host that works.
    fn measure_known_hosts(&mut self, diagnoses: &mut [Diagnosis]) -> io::Result<()> {
        for (index, diagnosis) in diagnoses
            .iter_mut()
            .enumerate()
            .filter(|(_, diagnosis)| diagnosis.works())
        {
            let host = &self.hosts[index];
            let effective = &self.effective[index];
            let Some((size, small)) = self.trust.cost_of_files(host, effective)? else {
                continue;
            };
            let Some(cost) = self.trust.cost(host, &[])? else {
                continue;
            };

            // Only a difference of more than 20% is worth a note.
            if cost.cpu > small.cpu * 1.2 {
                diagnosis.notes.push(format!(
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
    fn exchanges(&self, diagnoses: &[Diagnosis]) -> io::Result<Vec<ExchangeCost>> {
        let mut groups: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, diagnosis) in diagnoses.iter().enumerate().filter(|(_, diagnosis)| diagnosis.works()) {
            if let Some(kex) = &diagnosis.kex {
                groups.entry(kex).or_default().push(index);
            }
        }

        let mut exchanges = Vec::new();
        for (name, indices) in groups {
            let first = indices[0];
            let host = &self.hosts[first];
            let cost = self.trust.cost(host, &[])?;
            let mut cheaper: Vec<(String, Cost, bool)> = Vec::new();
            for (other, is_post_quantum) in CHEAP {
                let is_in = |list: &[String]| list.iter().any(|found| found == other);
                let is_supported = is_in(&self.effective[first].exchanges) && is_in(&diagnoses[first].offers);
                // curve25519-sha256 is also named curve25519-sha256@libssh.org. Neither name is suggested while the other is in use or
                // already suggested.
                let is_in_use = other == name || (name.starts_with("curve25519") && other.starts_with("curve25519"));
                let is_listed =
                    other.ends_with("@libssh.org") && cheaper.iter().any(|(name, ..)| name == "curve25519-sha256");
                if is_in_use || is_listed || !is_supported {
                    continue;
                }

                // An algorithm is suggested if it saves more than 10% of the processor time.
                let option = format!("KexAlgorithms={other}");
                if let (Some(present), Some(other_cost)) = (cost, self.trust.cost(host, &[option])?)
                    && other_cost.cpu < present.cpu * 0.9
                {
                    cheaper.push((other.to_string(), other_cost, is_post_quantum));
                }
            }

            exchanges.push(ExchangeCost {
                name: name.to_string(),
                hosts: self.hosts_at(&indices),
                cost,
                cheaper,
            });
        }
        Ok(exchanges)
    }
}
