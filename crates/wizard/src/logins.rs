//! Clients whose sshd listens on another port. They are named as `HOST:PORT` once; the port is then kept as a comment on their
//! line in cfrun.hosts, where `HOST:PORT` itself means the port of cfservd.

use std::fs;

use bstr::ByteSlice;

use super::menu::Wizard;
use super::names;

/// Precedes the port in cfrun.hosts.
const COMMENT: &str = " # ssh port ";

/// Splits `HOST:PORT`. Anything else is returned whole, and fails as a host name.
pub(super) fn split(client: &str) -> (&str, Option<u16>) {
    match client.split_once(':').map(|(name, port)| (name, port.parse())) {
        Some((name, Ok(port @ 1..))) => (name, Some(port)),
        _ => (client, None),
    }
}

/// A line of cfrun.hosts without its port comment and line end, its host, and that port.
fn parse_line(line: &[u8]) -> Option<(&str, &str, Option<u16>)> {
    let line = line.to_str().ok()?.trim_end();
    let (rest, port) = match line.rsplit_once(COMMENT) {
        Some((rest, port)) => (rest, Some(port.parse().ok()?)),
        None => (line, None),
    };
    Some((rest, split(rest.split_whitespace().next()?).0, port))
}

/// cfrun.hosts with the current port of each host.
fn annotate(text: &[u8], port_of: impl Fn(&str) -> Option<u16>) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for line in text.lines_with_terminator() {
        let changed = parse_line(line).and_then(|(rest, host, old)| {
            let port = port_of(host).filter(|port| Some(*port) != old)?;
            Some(format!("{rest}{COMMENT}{port}"))
        });
        match changed {
            Some(changed) => out.extend([changed.as_bytes(), &line[line.trim_end().len()..]].concat()),
            None => out.extend_from_slice(line),
        }
    }
    out
}

impl Wizard<'_> {
    /// Uses the ports in cfrun.hosts from now on.
    pub(super) fn load_ssh_ports(&self) {
        let text = fs::read(self.paths.master().join("inputs/cfrun.hosts"));
        // A standby has a copy, which it needs to recover a run.
        let text = text.or_else(|_| fs::read(self.paths.inputs().join("cfrun.hosts")));
        for (_, host, port) in text.unwrap_or_default().lines().filter_map(parse_line) {
            if let Some(port) = port {
                self.use_ssh_port(host, port);
            }
        }
    }

    /// Returns the name in `HOST[:PORT]`, and uses the port from now on.
    pub(super) fn take_ssh_port(&self, client: &str) -> String {
        let (name, port) = split(client);
        if let Some(port) = port {
            self.use_ssh_port(name, port);
        }
        name.to_string()
    }

    fn use_ssh_port(&self, name: &str, port: u16) {
        self.remote.set_port(name, port);
        if let Ok(host) = names::find(self.names, name, false) {
            self.remote.set_port(&host.name, port);
        }
    }

    /// `HOST[:PORT]`, for an answer file.
    pub(super) fn with_ssh_port(&self, name: &str) -> String {
        match self.remote.port(name) {
            Some(port) => format!("{name}:{port}"),
            None => name.to_string(),
        }
    }

    /// The text of cfrun.hosts with the ports in use.
    pub(super) fn note_ssh_ports(&self, text: &[u8]) -> Vec<u8> {
        annotate(text, |host| self.remote.port(host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_added_and_replaced() {
        let text = b"# c1\nc1 -v # mine\r\nc2:5309 # ssh port 2200\nc3\n";
        let new = annotate(text, |host| ["c1", "c2"].contains(&host).then_some(2222));
        let expected = "# c1\nc1 -v # mine # ssh port 2222\r\nc2:5309 # ssh port 2222\nc3\n";
        assert_eq!(new.as_bstr(), expected);
        assert_eq!(annotate(&new, |_| None), new);
    }

    #[test]
    fn invalid_port_stays_in_the_name() {
        for client in ["c1:0", "c1:", "c1:70000", "c1:ssh"] {
            assert_eq!(split(client), (client, None));
        }
    }
}
