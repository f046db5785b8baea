//! The steps of a history, and their names.

use std::fmt;

/// What a change does to the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Content,
    NewFile,
    RemovedFile,
    MovedFile,
    Value,
    Secret,
    /// A release of `shop`, which has a build that goes by times.
    Download,
    /// The rule of `web` watches another directory, and its file moves there.
    Rule,
    /// A release of `blog`, whose build rewrites a delivered file. A bad one fails in the build.
    Build,
    /// A change of `wall`, which is stopped and disabled until it gets its first rule.
    Disabled,
    /// A built release of `crm`, which has a migration. A bad one is unhealthy.
    Release,
    /// The same, together with a setting of `crm`. A bad one fails in the build.
    ReleaseAndSetting,
    /// The golden file that joins the releases of `crm`.
    ReleaseFile,
    /// A built release of `erp`, which has no migration. A bad one is unhealthy.
    OtherRelease,
    /// Built releases of both. With a bad change, the build of `erp` fails.
    BothReleases,
    /// A new command that runs once. All such commands have the same program. It has no bad form.
    Command,
    /// The ssh key in a file that `shop` watches is replaced. The bad form also breaks a setting.
    Key,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Push,
    Rollout,
}

/// What happens to a host behind the back of the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// A watched file is edited.
    Drift,
    /// `shop` is stopped.
    Stop,
    Drain,
    Pause,
    Absence,
    /// The host is replaced by a fresh machine, which joins the site with its first run.
    Join,
    /// The host is off during three pushes, and then returns.
    Missed,
    /// The agent will be killed when a service of this host has next loaded its files.
    KillInLoad,
    /// The same after the next build.
    KillInBuild,
    /// As [`Disturbance::KillInLoad`], for `cfrun`.
    KillOfCfrun,
    /// The next build of a release takes two seconds, and `cfrun` is killed at its beginning.
    SlowBuild,
    /// The next build of a release fails, as when a package index is down.
    FailedBuild,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A good change also takes the bad ones before it back.
    Change {
        pace: Pace,
        kind: Kind,
        is_bad: bool,
    },
    /// A change of a file that no service watches. Bad changes stay in the working tree.
    Unrelated(Pace),
    Rollback,
    /// A scheduled run on each host that is there.
    Run,
    Disturb(Disturbance, usize),
    /// Absent hosts come back, and the others are resumed and undrained.
    Return,
}

const KINDS: [(Kind, &str); 17] = [
    (Kind::Content, "content"),
    (Kind::NewFile, "new-file"),
    (Kind::RemovedFile, "removed-file"),
    (Kind::MovedFile, "moved-file"),
    (Kind::Value, "value"),
    (Kind::Secret, "secret"),
    (Kind::Download, "download"),
    (Kind::Rule, "rule"),
    (Kind::Build, "build"),
    (Kind::Disabled, "disabled"),
    (Kind::Release, "release"),
    (Kind::ReleaseAndSetting, "release-and-setting"),
    (Kind::ReleaseFile, "release-file"),
    (Kind::OtherRelease, "other-release"),
    (Kind::BothReleases, "both-releases"),
    (Kind::Command, "command"),
    (Kind::Key, "key"),
];

const DISTURBANCES: [(Disturbance, &str); 12] = [
    (Disturbance::Drift, "drift"),
    (Disturbance::Stop, "stop"),
    (Disturbance::Drain, "drain"),
    (Disturbance::Pause, "pause"),
    (Disturbance::Absence, "absence"),
    (Disturbance::Join, "join"),
    (Disturbance::Missed, "missed"),
    (Disturbance::KillInLoad, "kill-in-load"),
    (Disturbance::KillInBuild, "kill-in-build"),
    (Disturbance::KillOfCfrun, "kill-cfrun"),
    (Disturbance::SlowBuild, "slow-build"),
    (Disturbance::FailedBuild, "failed-build"),
];

impl Disturbance {
    /// A rollout begins with web1, so kills happen there, and the host that comes late is web2.
    fn hosts(self) -> &'static [usize] {
        match self {
            Disturbance::KillInLoad | Disturbance::KillInBuild | Disturbance::KillOfCfrun | Disturbance::SlowBuild => {
                &[0]
            }
            Disturbance::Join | Disturbance::Missed | Disturbance::FailedBuild => &[1],
            _ => &[0, 1],
        }
    }
}

fn name_in<T: PartialEq>(table: &[(T, &'static str)], value: T) -> &'static str {
    table.iter().find(|(known, _)| *known == value).unwrap().1
}

impl Step {
    pub fn all() -> Vec<Step> {
        let mut steps = vec![Step::Rollback, Step::Run, Step::Return];
        for pace in [Pace::Push, Pace::Rollout] {
            steps.push(Step::Unrelated(pace));
            for (kind, _) in KINDS {
                let forms: &[bool] = if kind == Kind::Command {
                    &[false]
                } else {
                    &[false, true]
                };
                steps.extend(forms.iter().map(|&is_bad| Step::Change { pace, kind, is_bad }));
            }
        }
        for (disturbance, _) in DISTURBANCES {
            steps.extend(disturbance.hosts().iter().map(|host| Step::Disturb(disturbance, *host)));
        }
        steps
    }

    /// The steps of which this one consists. Each is judged by itself.
    pub fn parts(self) -> Vec<Step> {
        match self {
            Step::Disturb(Disturbance::Missed, host) => parse(&format!(
                "absence:web{} push:download push:command push:release return",
                host + 1
            )),
            _ => vec![self],
        }
    }

    pub fn pace(self) -> Option<Pace> {
        match self {
            Step::Change { pace, .. } | Step::Unrelated(pace) => Some(pace),
            _ => None,
        }
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Pace::Push => "push",
            Pace::Rollout => "rollout",
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Step::Change { pace, kind, is_bad } => {
                let prefix = if is_bad { "bad-" } else { "" };
                write!(f, "{pace}:{prefix}{}", name_in(&KINDS, kind))
            }
            Step::Unrelated(pace) => write!(f, "{pace}:unrelated"),
            Step::Rollback => f.write_str("rollback"),
            Step::Run => f.write_str("run"),
            Step::Disturb(disturbance, host) => write!(f, "{}:web{}", name_in(&DISTURBANCES, disturbance), host + 1),
            Step::Return => f.write_str("return"),
        }
    }
}

/// Reads a history as [`format`] prints it.
pub fn parse(history: &str) -> Vec<Step> {
    let steps = Step::all();
    history
        .split_whitespace()
        .map(|name| match steps.iter().find(|step| step.to_string() == name) {
            Some(step) => *step,
            None => panic!("unknown step '{name}'; the steps are: {}", format(&steps)),
        })
        .collect()
}

pub fn format(history: &[Step]) -> String {
    Vec::from_iter(history.iter().map(Step::to_string)).join(" ")
}
