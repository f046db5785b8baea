//! Files on the nodes that no longer follow from the applied configuration.

use std::path::Path;

use super::proposal::Proposal;
use crate::applied::Applied;
use crate::configuration::Configuration;
use crate::plan;
use crate::troubles::Trouble;

/// The lines of a corosync.conf that have an effect.
fn settings(text: &str) -> Vec<String> {
    text.lines()
        .map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect()
}

/// Describes the first line in which they differ.
fn difference(found: &str, wanted: &str) -> Option<String> {
    let found = settings(found);
    let wanted = settings(wanted);
    if let Some(line) = found.iter().find(|line| !wanted.contains(line)) {
        return Some(format!("it has '{line}'"));
    }
    if let Some(line) = wanted.iter().find(|line| !found.contains(line)) {
        return Some(format!("it lacks '{line}'"));
    }
    (found != wanted).then(|| "its lines are in other places".into())
}

impl Proposal {
    /// A warning for each node whose corosync.conf is not the one for its own applied files.
    pub fn edited_files(&self) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for info in &self.survey.nodes {
            let applied = info
                .applied
                .as_ref()
                .and_then(|text| Applied::parse(Path::new(&info.hostname), text.as_bytes()).ok());
            let wanted = applied.and_then(|applied| {
                Some(plan::corosync_conf(
                    &Configuration::read(&applied).ok()?.cluster,
                    &applied,
                ))
            });
            let Some((found, wanted)) = info.corosync_conf.as_ref().zip(wanted) else {
                continue;
            };
            if let Some(why) = difference(found, &wanted) {
                let what = format!(
                    "/etc/corosync/corosync.conf on {} differs from the cluster file: {why}",
                    info.hostname
                );
                let hint = "'cmgetconf FILE' and 'cmapplyconf -C FILE' replace it";
                troubles.push(Trouble::new(what, hint).of_node(&info.hostname));
            }
        }
        troubles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_differ() {
        let wanted = "# Made from\ntotem {\n    token: 3000\n    join: 50\n}\n";
        let edited = |old: &str, new: &str| difference(&wanted.replace(old, new), wanted);
        assert_eq!(edited("    token:", "\n# Mine\r\n\ttoken: "), None);
        assert_eq!(edited("3000", "9000").unwrap(), "it has 'token: 9000'");
        assert_eq!(edited("join: 50", "").unwrap(), "it lacks 'join: 50'");
    }
}
