//! Asks a host whether its services with `drain=` take requests, by the lines of `cfagent --health`.

use super::Run;

/// The worst comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    InService,
    /// A service is drained or unhealthy. A run may bring it back.
    Out,
    /// An administrator has drained the host, or it does not answer.
    Absent,
}

impl Run<'_> {
    /// `None` if the host names no such service.
    pub(crate) fn availability(&self, host: usize) -> Option<Availability> {
        let mut lines = Vec::new();
        let asked = self
            .connect(host)
            .and_then(|mut remote| remote.exec(&["--health".into()], &[], &mut |line| lines.push(line.to_string())));
        if asked.is_err() {
            return Some(Availability::Absent);
        }
        let pairs = || lines.iter().filter_map(|line| line.split_once(": "));
        let is_unhealthy = |service: &str| {
            pairs().any(|(subject, _)| subject.trim_end_matches(".service").strip_prefix("service ") == Some(service))
        };
        let states = pairs().filter_map(|(state, service)| match state {
            "in service" if !is_unhealthy(service) => Some(Availability::InService),
            "in service" | "drained" => Some(Availability::Out),
            "drained until --undrain" => Some(Availability::Absent),
            _ => None,
        });
        states.max()
    }
}
