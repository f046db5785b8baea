//! What the hosts were seen to do. All that they get and have not carried out is not tested.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bstr::{BString, ByteSlice};

use super::Steps;
use crate::containers::Input;
use crate::error::TestError;
use crate::report::{Count, Tried};
use crate::subject::{HostPlan, Plan, folded_paths};

/// What a host says at the end of its steps.
#[derive(Default)]
struct Survey {
    system: String,
    classes: BTreeSet<BString>,
    /// The warnings in the journal of this boot.
    complaints: String,
    /// The installed files that no program has read since.
    unread: BTreeSet<BString>,
}

impl Survey {
    /// Reads the output of `host.sh survey`.
    fn parse(output: &[u8]) -> Survey {
        let mut records = output.split_str("\0");
        let system = records.next().unwrap_or_default().trim().to_str_lossy().into_owned();
        let classes = records
            .next()
            .unwrap_or_default()
            .trim()
            .split_str(":")
            .map(BString::from)
            .collect();
        let complaints = records.next().unwrap_or_default().to_str_lossy().into_owned();

        // Even with the mount option relatime, the first read after a change sets the time of access.
        let time = |text: &[u8]| text.to_str().ok()?.parse::<f64>().ok();
        let unread = records.filter_map(|record| match record.splitn_str(3, " ").collect::<Vec<_>>()[..] {
            [accessed, changed, path] if time(accessed) <= time(changed) => Some(path.into()),
            _ => None,
        });
        Survey {
            unread: unread.collect(),
            system,
            classes,
            complaints,
        }
    }
}

/// The observations of one state of a site.
#[derive(Default)]
pub(crate) struct Observations {
    /// The hosts that have carried out each rule, by its place.
    pub(super) carried_out: BTreeMap<String, BTreeSet<String>>,
    /// Why a rule has done nothing although its class held.
    pub(super) passed_over: BTreeMap<String, String>,
    /// The units that have run, and those that a condition has kept from it.
    pub(super) started_units: BTreeSet<String>,
    pub(super) barred_units: BTreeSet<String>,
    pub(super) passed_scripts: BTreeSet<String>,
    /// The lines of scripts whose failure bash has ignored.
    pub(super) ignored_failures: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
    surveys: BTreeMap<String, Survey>,
}

#[derive(Default)]
pub(crate) struct Record(Mutex<Observations>);

impl Record {
    pub fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Steps<'_> {
    /// Asks each host for its system, its classes, and which of its files were read.
    pub fn survey(&self, hosts: &[&HostPlan]) -> Result<(), TestError> {
        let surveys = self.on_each(hosts, |host, machine| {
            let paths = host
                .files
                .iter()
                .map(|file| file.destination.as_os_str().as_encoded_bytes());
            let input = bstr::join("\0", paths);
            let output = self
                .lab
                .host_script("survey the host", machine, &["survey"], Input::Bytes(&input))?;
            let survey = Survey::parse(&output);

            // Programs such as systemd-tmpfiles skip a line that they cannot use, and name it as `FILE:LINE:`.
            // An error in sudoers may also come from an edit.
            let is_own = |path: &str| {
                path.starts_with("/etc/sudoers") || host.files.iter().any(|file| file.destination.as_os_str() == path)
            };
            for line in survey.complaints.lines() {
                if line.split_once(':').is_some_and(|(path, _)| is_own(path)) {
                    self.warn(host, line);
                }
            }
            Ok(survey)
        })?;
        self.record.lock().surveys.extend(surveys);
        Ok(())
    }
}

/// The files that were not tried, by the reason. One host that has tried a file is enough.
#[derive(Default)]
struct FileUse {
    tried: BTreeSet<String>,
    untried: BTreeMap<String, String>,
}

impl FileUse {
    fn add(&mut self, source: &impl ToString, reason: Option<String>) {
        match reason {
            Some(reason) => drop(self.untried.insert(source.to_string(), reason)),
            None => drop(self.tried.insert(source.to_string())),
        }
    }

    fn untried(&self) -> impl Iterator<Item = (&String, &String)> {
        self.untried.iter().filter(|(source, _)| !self.tried.contains(*source))
    }
}

impl Observations {
    fn file_use(&self, hosts: &[&HostPlan]) -> FileUse {
        let mut files = FileUse::default();
        for host in hosts {
            let Some(survey) = self.surveys.get(&host.name) else {
                continue;
            };
            let lacked =
                |class: &BString| (!survey.classes.contains(class)).then(|| format!("no host had the class {class}"));
            for (source, class) in &host.possible_values {
                files.add(source, lacked(class));
            }

            for file in &host.files {
                let place = format!("{}:{}", file.rule.file, file.rule.line);
                let unit = host.units.iter().find(|(_, source)| **source == file.source);
                let reason = if !self
                    .carried_out
                    .get(&place)
                    .is_some_and(|hosts| hosts.contains(&host.name))
                {
                    Some(format!("the copy at {place} has not run"))
                } else if let Some(reason) = file.condition.as_ref().and_then(lacked) {
                    Some(reason)
                } else if unit.is_some_and(|(unit, _)| !self.started_units.contains(unit)) {
                    Some("the unit has not run".into())
                } else if survey
                    .unread
                    .contains(file.destination.as_os_str().as_encoded_bytes().as_bstr())
                {
                    Some("installed, but no use of it was seen".into())
                } else {
                    None
                };
                files.add(&file.source, reason);
            }
        }
        files
    }

    /// The extent of the test, and a line for all that was not tried. `set_up` are the hosts whose first push has succeeded; what the
    /// others have not carried out follows from that failure.
    pub fn conclude(&self, plan: &Plan, set_up: &[&HostPlan], listed_hosts: usize) -> (Tried, Vec<String>) {
        let mut lines = Vec::new();
        let rules = BTreeMap::from_iter(set_up.iter().flat_map(|host| &host.rules));
        for (place, class) in rules
            .into_iter()
            .filter(|(place, _)| !self.carried_out.contains_key(*place))
        {
            // The plan lists the rules that a container leaves out.
            let Some(class) = class else { continue };
            lines.push(match self.passed_over.get(place) {
                Some(reason) => format!("{place}: {reason}"),
                None if class == "any" => format!("{place}: the rule has not run"),
                None => format!("{place}: the rule has not run; its class is {class}"),
            });
        }

        for (service, pos) in BTreeMap::from_iter(set_up.iter().flat_map(|host| &host.services)) {
            let is_barred = |unit: &String| self.barred_units.contains(unit) && !self.started_units.contains(unit);
            if is_barred(service) || is_barred(&format!("{service}.service")) {
                lines.push(format!(
                    "{}:{}: a condition keeps {service} from starting in the test",
                    pos.file, pos.line
                ));
            }
        }

        let files = self.file_use(set_up);
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (source, reason) in files.untried() {
            by_reason.entry(reason).or_default().push(source);
        }
        lines.extend(
            by_reason
                .iter()
                .map(|(reason, sources)| format!("{}: {reason}", folded_paths(sources))),
        );
        lines.extend(self.ignored_failures.iter().cloned());

        (self.extent(plan, &files, listed_hosts), lines)
    }

    fn extent(&self, plan: &Plan, files: &FileUse, listed_hosts: usize) -> Tried {
        let count = |all: BTreeSet<String>, is_tried: &dyn Fn(&String) -> bool| Count {
            tried: all.iter().filter(|item| is_tried(item)).count(),
            total: all.len(),
        };
        let hosts = || plan.hosts.iter();
        let system = |host: &HostPlan| match self.surveys.get(&host.name) {
            Some(survey) if !survey.system.is_empty() => format!("{} ({})", host.image, survey.system),
            _ => host.image.clone(),
        };
        let rules = hosts().flat_map(|host| host.rules.keys().cloned());
        let sources = hosts().flat_map(|host| &host.files).map(|file| file.source.to_string());
        let scripts = hosts().flat_map(|host| host.use_scripts.clone());
        Tried {
            systems: Vec::from_iter(BTreeSet::from_iter(hosts().map(system))),
            hosts: Count {
                tried: plan.hosts.len(),
                total: listed_hosts,
            },
            rules: count(rules.collect(), &|place| self.carried_out.contains_key(place)),
            files: count(sources.collect(), &|source| files.tried.contains(source)),
            scripts: count(scripts.collect(), &|script| self.passed_scripts.contains(script)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::tests::{plan, read, site};

    #[test]
    fn what_no_host_has_carried_out_is_listed() {
        let rules = "shellcommands:\n \"/bin/a\"\n \"/bin/b\" unless=/bin/true\n Hr03:: \"/bin/c\"\n any:: \"/sbin/modprobe x\"\n";
        let dir = site(&[
            ("roles/database/role.cf", rules),
            ("roles/database/defaults.debian_12.toml", "a = 1"),
            ("roles/database/files.debian_12/etc/twelve", ""),
            ("roles/database/files.debian_13/etc/thirteen", ""),
            ("roles/database/files/etc/unread", ""),
            ("roles/database/files/etc/systemd/system/job.service", ""),
        ]);
        let plan = plan(&read(&dir), "db");
        let mut seen = Observations::default();
        for place in ["inputs/cfagent.conf:7", "roles/database/role.cf:2"] {
            seen.carried_out.insert(place.into(), ["db".into()].into());
        }
        seen.passed_over
            .insert("roles/database/role.cf:3".into(), "no need".into());
        let survey = Survey::parse(b"Debian\n\0any:debian_13\n\0\x005.5 5.5 /etc/unread\x0010.0 5.5 /etc/thirteen\0");
        seen.surveys.insert("db".into(), survey);

        let (tried, lines) = seen.conclude(&plan, &[&plan.hosts[0]], 8);
        assert_eq!(
            lines,
            [
                "roles/database/role.cf:3: no need",
                "roles/database/role.cf:4: the rule has not run; its class is Hr03",
                "roles/database/files/etc/unread: installed, but no use of it was seen",
                "roles/database/defaults.debian_12.toml, roles/database/files.debian_12/etc/twelve: no host had the class debian_12",
                "roles/database/files/etc/systemd/system/job.service: the unit has not run",
            ]
        );
        assert_eq!(tried.systems, ["debian:13 (Debian)"]);
        assert_eq!(
            [
                tried.rules.tried,
                tried.rules.total,
                tried.files.tried,
                tried.files.total
            ],
            [2, 5, 1, 4]
        );
    }
}
