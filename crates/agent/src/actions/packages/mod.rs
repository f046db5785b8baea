//! `packages`: compares installed packages with the rules, and installs or removes them.
//!
//! The commands run at the end, one for all packages of a package manager.

mod manager;
mod versions;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bstr::{BStr, BString, ByteSlice};

use crate::action::whole;
use crate::commands::label;
use crate::{Action, Job, Level, Outcome, Promises, RuleSwitches, Run, Work};
use dsau_base::sys::process::{self, Argv, Command};
use dsau_policy::Section;
use manager::{Manager, Operation};

pub static ACTION: Action = Action {
    name: "packages",
    section: Section::Packages,
    operator: "packages",
    expand: whole,
    work: Work::All(work),
    ..Action::DEFAULT
};

/// `action=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PackageAction {
    Nothing,
    Install,
    Remove,
    Upgrade,
    Fix,
}

/// `cmp=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Comparison(&'static str);

impl Comparison {
    fn read(text: &[u8]) -> Option<Comparison> {
        ["eq", "lt", "gt", "le", "ge", "ne"]
            .into_iter()
            .find(|name| text.eq_ignore_ascii_case(name.as_bytes()))
            .map(Comparison)
    }

    fn holds(self, order: Ordering) -> bool {
        match self.0 {
            "lt" => order.is_lt(),
            "gt" => order.is_gt(),
            "le" => order.is_le(),
            "ge" => order.is_ge(),
            "ne" => order.is_ne(),
            _ => order.is_eq(),
        }
    }
}

#[derive(Default)]
struct Batch {
    names: Vec<BString>,
    /// The promises that depend on the command.
    jobs: Vec<Job>,
}

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut todo: BTreeMap<(Manager, Operation), Batch> = BTreeMap::new();
    for job in promises.due(run) {
        if run.effects.stop.is_some() {
            break;
        }
        if !promises.begin(run, &job) {
            continue;
        }
        run.effects.report.rule = run.rule_switches(&job);
        match look(run, &job) {
            Ok(Some(key)) => {
                run.effects.park(&job);
                let todo = todo.entry(key).or_default();
                if !todo.names.contains(&job.object) {
                    todo.names.push(job.object.clone());
                }
                todo.jobs.push(job);
            }
            Ok(None) => {
                run.effects.mark(&job, Outcome::Kept);
                promises.end(run, &job);
            }
            Err(why) => {
                run.effects.report.error(format_args!("{}: {why}", job.rule.pos));
                run.record(&job, Outcome::Failed);
                promises.end(run, &job);
            }
        }
        run.effects.report.rule = RuleSwitches::default();
    }
    for ((manager, operation), todo) in todo {
        run.effects.report.forget_heard();
        let stopped = run.effects.stop.is_some();
        let mut failed = Vec::new();
        if stopped {
            run.effects
                .report
                .verbose("The run ends before the package manager is called");
        } else if let Err(why) = run_manager(run, manager, operation, &todo.names) {
            run.effects.report.error(why);
            run.effects.report.tally.failed += 1;
            failed = one_by_one(run, manager, operation, &todo.names);
        }
        for job in &todo.jobs {
            match (stopped, failed.contains(&job.object)) {
                (true, _) => run.effects.left(job),
                (false, true) => run.effects.mark(job, Outcome::Failed),
                (false, false) => run.effects.mark(job, Outcome::Repaired),
            }
            promises.end(run, job);
        }
    }
}

/// Calls the package manager for each name alone, because one unknown name makes it refuse all. Returns the names that failed.
fn one_by_one(run: &mut Run<'_>, manager: Manager, operation: Operation, names: &[BString]) -> Vec<BString> {
    let mut failed = names.to_vec();
    if names.len() > 1 && manager.command(&run.query, operation).is_ok() {
        failed.retain(
            |name| match run_manager(run, manager, operation, std::slice::from_ref(name)) {
                Ok(()) => false,
                Err(why) => {
                    run.effects.report.error(why);
                    true
                }
            },
        );
    }
    failed
}

/// Compares one package; gives the command that it needs. `define=` and `elsedefine=` depend on the state before it.
fn look(run: &mut Run<'_>, job: &Job) -> Result<Option<(Manager, Operation)>, String> {
    let name = job.object.clone();
    if !is_plain(&name) {
        return Err(format!("{name} is no name of a package"));
    }
    let manager = Manager::of(&run.query, job)?;
    let compare = match run.query.value(job, "cmp") {
        None => Comparison("eq"),
        Some(text) => Comparison::read(&text).ok_or_else(|| format!("cmp cannot be {text}"))?,
    };
    let action = match run.query.value(job, "action") {
        None => PackageAction::Nothing,
        Some(word) => match word.to_ascii_lowercase().as_slice() {
            b"none" => PackageAction::Nothing,
            b"install" => PackageAction::Install,
            b"remove" => PackageAction::Remove,
            b"upgrade" => PackageAction::Upgrade,
            b"fix" => PackageAction::Fix,
            _ => return Err(format!("action cannot be {word}")),
        },
    };
    let version = run.query.value(job, "version").filter(|version| !version.is_empty());
    if let Some(version) = &version
        && !is_plain(version)
    {
        return Err(format!("{version} is no version"));
    }
    // A package that is only unpacked still has to be installed, and is there to be removed.
    let complete = matches!(action, PackageAction::Nothing | PackageAction::Install);
    let installed = installed(run, manager, name.as_bstr(), complete)?;
    let mut holds = false;
    for found in &installed {
        holds |= match &version {
            None => true,
            Some(version) => compare.holds(order(manager, found.as_bstr(), version.as_bstr())?),
        };
    }
    let is_provided = installed.is_empty() && version.is_none() && complete && is_provided(manager, name.as_bstr());
    holds |= is_provided;
    let shown = match installed.first() {
        Some(version) => format!("installed as {version}"),
        None if is_provided => "provided by another one".to_string(),
        None => "not installed".to_string(),
    };
    run.effects.report.verbose(format_args!("Package {name} is {shown}"));
    let act = match action {
        PackageAction::Nothing => false,
        PackageAction::Install => !holds,
        PackageAction::Remove | PackageAction::Upgrade | PackageAction::Fix => holds,
    };
    run.record_classes(job, if holds { Outcome::Repaired } else { Outcome::Kept });
    let operation = if action == PackageAction::Remove {
        Operation::Remove
    } else {
        Operation::Install
    };
    Ok(act.then_some((manager, operation)))
}

/// Whether a name or version is safe for a shell and an option parser.
fn is_plain(name: &[u8]) -> bool {
    !name.is_empty()
        && name[0].is_ascii_alphanumeric()
        && name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-._:~/^".contains(byte))
}

/// The installed versions of a package. `complete`: without those that dpkg has not configured.
fn installed(run: &Run<'_>, manager: Manager, name: &BStr, complete: bool) -> Result<Vec<BString>, String> {
    let rpm = run.query.get("RPMcommand").unwrap_or_else(|| "/bin/rpm".into());
    let line: Vec<BString> = match manager {
        Manager::Dpkg => [
            "/usr/bin/dpkg-query",
            "-W",
            "-f=${db:Status-Status} ${Version}\\n",
            "--",
        ]
        .map(BString::from)
        .to_vec(),
        Manager::Rpm => {
            let mut line = process::split(&rpm);
            line.extend(["-q", "--queryformat", "%{EPOCH}:%{VERSION}-%{RELEASE}\\n", "--"].map(BString::from));
            line
        }
        Manager::Portage => ["/usr/bin/qlist", "-ICve"].map(BString::from).to_vec(),
    };
    let mut words = line;
    words.push(name.to_owned());
    let mut lines: Vec<BString> = Vec::new();
    let mut command = Command::new(Argv::Direct(words));
    command.env.push(("LC_ALL".into(), "C".into()));
    let outcome = process::run(&command, &mut |text| lines.push(text.into()))
        .map_err(|error| format!("cannot ask the package manager about {name}: {error}"))?;
    if !outcome.success() {
        // All of them also fail for an unknown package. After any other error, dpkg-query(1) exits with status 2.
        let unknown = match manager {
            Manager::Dpkg => outcome.status == 1,
            Manager::Rpm => lines.iter().any(|line| line.ends_with(b" is not installed")),
            Manager::Portage => true,
        };
        if unknown {
            return Ok(Vec::new());
        }
        let said = lines.first().map_or(BStr::new(b""), |line| line.as_bstr());
        return Err(format!(
            "cannot tell whether {name} is installed: the package manager ended with status {}: {said}",
            outcome.status
        ));
    }
    Ok(lines
        .iter()
        .filter_map(|line| match manager {
            Manager::Dpkg => {
                let (state, version) = line.split_once_str(" ")?;
                let there = match state {
                    b"installed" | b"triggers-awaited" | b"triggers-pending" => true,
                    b"unpacked" | b"half-configured" | b"half-installed" => !complete,
                    _ => false,
                };
                there.then(|| version.into())
            }
            Manager::Rpm => Some(line.replace("(none):", "0:").into()),
            // `category/name-1.2-r3`
            Manager::Portage => {
                let digit = line
                    .windows(2)
                    .position(|pair| pair[0] == b'-' && pair[1].is_ascii_digit())?;
                Some(line[digit + 1..].into())
            }
        })
        .collect())
}

/// Whether an installed package stands for this one (`mail-transport-agent`). It would be installed again in every run.
fn is_provided(manager: Manager, name: &BStr) -> bool {
    let words: &[&str] = match manager {
        Manager::Dpkg => &["/usr/bin/dpkg-query", "-W", "-f=${db:Status-Status} ${Provides}\\n"],
        Manager::Rpm => &["/usr/bin/rpm", "-q", "--whatprovides", "--"],
        Manager::Portage => return false,
    };
    let mut words: Vec<BString> = words.iter().map(|word| BString::from(*word)).collect();
    if manager == Manager::Rpm {
        words.push(name.to_owned());
    }
    let mut command = Command::new(Argv::Direct(words));
    command.env.push(("LC_ALL".into(), "C".into()));
    let mut is_listed = false;
    let outcome = process::run(&command, &mut |line| {
        let provides = line.strip_prefix(b"installed ").unwrap_or_default();
        // `default-mta, mail-transport-agent (= 1.0)`
        is_listed |= provides
            .split_str(",")
            .any(|one| one.fields().next() == Some(name.as_bytes()));
    });
    outcome.is_ok_and(|outcome| outcome.success() && (manager == Manager::Rpm || is_listed))
}

fn order(manager: Manager, installed: &BStr, wanted: &BStr) -> Result<Ordering, String> {
    if manager == Manager::Dpkg {
        for (word, order) in [("eq", Ordering::Equal), ("lt", Ordering::Less)] {
            let words = vec![
                "/usr/bin/dpkg".into(),
                "--compare-versions".into(),
                installed.into(),
                word.into(),
                wanted.into(),
            ];
            let outcome = process::run(&Command::new(Argv::Direct(words)), &mut |_| ());
            match outcome
                .map_err(|error| format!("cannot compare versions: {error}"))?
                .status
            {
                0 => return Ok(order),
                1 => {}
                status => {
                    return Err(format!(
                        "dpkg --compare-versions ended with status {status} for {wanted}"
                    ));
                }
            }
        }
        return Ok(Ordering::Greater);
    }
    Ok(versions::rpm(installed, wanted))
}

/// What keeps dpkg and apt from asking questions that nobody answers. An edited configuration file is kept.
const UNATTENDED: &[(&str, &str)] = &[
    ("DEBIAN_FRONTEND", "noninteractive"),
    // dpkg(1): the variable replaces the defaults, which are the first two.
    ("DPKG_FORCE", "security-mac,downgrade,confdef,confold"),
];

/// Runs the command of `control:` for all names.
fn run_manager(run: &mut Run<'_>, manager: Manager, operation: Operation, names: &[BString]) -> Result<(), String> {
    let text = manager.command(&run.query, operation)?;
    let mut words = fill(&text, names);
    let shown = BString::from(bstr::join(" ", &words));
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("execute script {shown}"));
        return Ok(());
    }
    if operation == Operation::Install && words.first().is_some_and(|program| program == "/usr/bin/apt-get") {
        fetch_lists(run);
    }
    run.effects.report.inform(format_args!("Executing {shown}"));
    let mark = label(&text).to_owned();
    let report = &mut run.effects.report;
    if words.first().is_some_and(|program| program.ends_with(b"/apt-get")) {
        // Another apt may be at work, such as unattended-upgrades.
        words.splice(1..1, ["-o".into(), "DPkg::Lock::Timeout=600".into()]);
    }
    let mut command = Command::new(Argv::Direct(words));
    if manager == Manager::Dpkg {
        let unset = UNATTENDED.iter().filter(|(name, _)| std::env::var_os(name).is_none());
        command
            .env
            .extend(unset.map(|(name, value)| (name.into(), value.into())));
    }
    let outcome = process::run(&command, &mut |line| {
        if report.shows(Level::Inform) && !line.trim().is_empty() {
            report.labelled(mark.as_bstr(), line);
        }
    });
    match outcome {
        Ok(outcome) if outcome.success() => Ok(()),
        Ok(outcome) => Err(format!("{shown} ended with status {}", outcome.status)),
        Err(error) => Err(format!("Cannot run {shown}: {error}")),
    }
}

/// A system that was just set up has no lists of packages yet, and apt knows none.
fn fetch_lists(run: &mut Run<'_>) {
    let lists = std::fs::read_dir("/var/lib/apt/lists").into_iter().flatten().flatten();
    if lists
        .into_iter()
        .any(|list| list.file_name().as_encoded_bytes().contains_str("_Packages"))
    {
        return;
    }
    let words = ["/usr/bin/apt-get", "update"].map(BString::from).to_vec();
    run.effects.report.inform("Executing /usr/bin/apt-get update");
    let outcome = process::run(&Command::new(Argv::Direct(words)), &mut |_| ());
    if let Err(error) = outcome {
        run.effects
            .report
            .error(format_args!("Cannot run /usr/bin/apt-get update: {error}"));
    }
}

/// Replaces `%s`. As a word of its own it becomes one word for each name. Without it the names come last.
fn fill(command: &[u8], names: &[BString]) -> Vec<BString> {
    if !command.contains_str("%s") {
        let words = process::split(command).into_iter();
        return words.chain(names.iter().cloned()).collect();
    }
    let mut words = Vec::new();
    for word in process::split(command) {
        if word == "%s" {
            words.extend(names.iter().cloned());
        } else {
            words.push(word.replace("%s", bstr::join(" ", names)).into());
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_operators() {
        let holds = |name: &[u8], order| Comparison::read(name).unwrap().holds(order);
        assert!(holds(b"ge", Ordering::Equal) && holds(b"NE", Ordering::Less) && !holds(b"lt", Ordering::Equal));
        assert_eq!(Comparison::read(b"about"), None);
    }

    #[test]
    fn names_replace_percent_s() {
        let names = ["a".into(), "b+".into()];
        assert_eq!(
            fill(b"/usr/bin/apt-get -y install %s", &names),
            ["/usr/bin/apt-get", "-y", "install", "a", "b+"]
        );
        assert_eq!(
            fill(b"/bin/sh -c 'apt-get install %s </dev/null'", &names)[2],
            "apt-get install a b+ </dev/null"
        );
        assert_eq!(fill(b"/usr/bin/apt-get install", &names)[2..], names);
        assert!(is_plain(b"libstdc++6") && !is_plain(b"-rf") && !is_plain(b"a;b") && !is_plain(b""));
    }

    #[test]
    fn dpkg_compares_versions() {
        if !std::path::Path::new("/usr/bin/dpkg").exists() {
            testkit::skip("no dpkg");
            return;
        }
        assert_eq!(order(Manager::Dpkg, "1.0~rc1".into(), "1.0".into()), Ok(Ordering::Less));
        assert_eq!(
            order(Manager::Dpkg, "1:1.0".into(), "2.0".into()),
            Ok(Ordering::Greater)
        );
        assert_eq!(order(Manager::Dpkg, "2.0".into(), "2.0".into()), Ok(Ordering::Equal));
    }
}
