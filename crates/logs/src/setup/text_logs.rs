//! Sets up the text logs of hosts from the server.

use dsau_base::hosts::{self, Host};

use super::{HostError, SetupError, Wizard, find, host};

/// Paths or patterns to add to the settings of hosts, and to remove from them.
#[derive(Debug, Default)]
pub struct TextLogs {
    pub add: Vec<String>,
    pub from_end: bool,
    pub remove: Vec<String>,
}

impl Wizard<'_> {
    /// Changes those of the hosts that are collected and have not failed. A host fails if an added path matches no readable file.
    pub fn change_text_logs(&mut self, hosts: &[Host], logs: &TextLogs) -> Result<(), SetupError> {
        if logs.add.is_empty() && logs.remove.is_empty() {
            return Ok(());
        }
        let _lock = self.begin()?;
        let list = self.store()?.hosts()?;
        let has_failed = |name: &str| {
            let is_about_it = |failure: &SetupError| matches!(failure, SetupError::Host { host, .. } if host == name);
            self.failures.iter().any(is_about_it)
        };
        let mut hosts = hosts.to_vec();
        hosts.retain(|host| !has_failed(&host.name));
        for host in &mut hosts {
            let port = find(&list, &host.name).ok().map(|index| list[index].port);
            host.port = host.port.or(port.filter(|port| *port != 22));
        }
        let mut args = vec!["text-logs".to_string()];
        args.extend(logs.add.iter().map(|path| format!("--add={path}")));
        args.extend(logs.remove.iter().map(|path| format!("--remove={path}")));
        args.extend(logs.from_end.then(|| "--from-end".to_string()));
        let outputs = self.on_hosts(&hosts, &args.iter().map(String::as_str).collect::<Vec<_>>());
        let mut changed = Vec::new();
        for (host, output) in hosts.into_iter().zip(outputs) {
            let source = match output.map(|output| host::warnings_in(&output).collect::<Vec<_>>()) {
                Ok(problems) if problems.is_empty() => {
                    changed.push(host);
                    continue;
                }
                Ok(problems) => HostError::Script(format!("the setting is saved, but {}", problems.join("; "))),
                Err(HostError::UnknownCommand(_)) => {
                    HostError::Script("dsau is too old to set up text logs from the server".to_string())
                }
                Err(error) => error,
            };
            let host = host.name;
            self.failures.push(SetupError::Host { host, source });
        }
        if changed.is_empty() {
            return Ok(());
        }
        self.say(&format!("Updated the text logs of {}.", hosts::fold(&changed)))
    }
}
