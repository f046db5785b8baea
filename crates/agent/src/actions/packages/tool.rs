//! The built-in commands: programs that install packages with everything they depend on.

use std::path::Path;

use bstr::{BString, ByteSlice};

use super::database::{Database, without_release};
use super::error::{Output, PackageError};
use super::manager::{Manager, Operation};
use super::plan::{self, Step};
use super::program::{capture, words};
use super::rule::{Comparison, PackageRule};

const APT_GET: &str = "/usr/bin/apt-get";
const APT_CACHE: &str = "/usr/bin/apt-cache";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tool {
    Apt,
    Zypper,
    Dnf,
    Microdnf,
    Yum,
}

/// What an installation may do besides adding packages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub operation: Operation,
    pub may_remove: bool,
    pub may_downgrade: bool,
    pub wants_newest: bool,
    /// Dependencies that nothing needs any more stay, whatever the tool's configuration says.
    pub keeps_unused: bool,
}

impl Tool {
    /// The preferred one among those of this system.
    pub fn find(manager: Manager) -> Option<Tool> {
        let tools: &[Tool] = match manager {
            Manager::Dpkg => &[Tool::Apt],
            Manager::Rpm => &[Tool::Zypper, Tool::Dnf, Tool::Microdnf, Tool::Yum],
            Manager::Portage => &[],
        };
        tools.iter().copied().find(|tool| Path::new(tool.program()).exists())
    }

    pub fn program(self) -> &'static str {
        match self {
            Tool::Apt => APT_GET,
            Tool::Zypper => "/usr/bin/zypper",
            Tool::Dnf => "/usr/bin/dnf",
            Tool::Microdnf => "/usr/bin/microdnf",
            Tool::Yum => "/usr/bin/yum",
        }
    }

    /// The command that makes it fetch the package lists again.
    pub fn refresh(self) -> Vec<BString> {
        let arguments: &[&str] = match self {
            // Without the option, an unreachable repository is only a warning. An apt that lacks the option ignores it.
            Tool::Apt => &["update", "-o", "APT::Update::Error-Mode=any"],
            Tool::Zypper => &["--non-interactive", "refresh"],
            Tool::Dnf | Tool::Yum => &["clean", "expire-cache"],
            Tool::Microdnf => &["clean", "all"],
        };
        words(&[&[self.program()], arguments].concat())
    }

    /// A command that repairs what a failure complains about: the remains of an installation that was interrupted.
    pub fn remedy(self, failure: &Output) -> Option<Vec<BString>> {
        match self {
            Tool::Apt if failure.contains("dpkg --configure -a") => {
                Some(words(&["/usr/bin/dpkg", "--configure", "-a"]))
            }
            Tool::Apt if failure.contains("--fix-broken install") => {
                Some(words(&[APT_GET, "-y", "--no-remove", "--fix-broken", "install"]))
            }
            _ => None,
        }
    }

    fn line(self, before: &[&str], request: Request, after: &[&str], names: &[BString]) -> Vec<BString> {
        let mut line = words(&[&[self.program()], before].concat());
        let (verb, options): (&str, &[(bool, &str)]) = match (request.operation, self) {
            (Operation::Remove, Tool::Apt) => ("remove", &[(request.keeps_unused, "--no-auto-remove")]),
            (Operation::Remove, Tool::Zypper) => ("remove", &[(request.keeps_unused, "--no-clean-deps")]),
            (Operation::Remove, _) => (
                "remove",
                &[(request.keeps_unused, "--setopt=clean_requirements_on_remove=0")],
            ),
            (_, Tool::Apt) => ("install", &[(request.may_downgrade, "--allow-downgrades")]),
            (_, Tool::Zypper) => (
                "install",
                &[
                    (request.may_remove, "--force-resolution"),
                    (request.may_downgrade, "--oldpackage"),
                ],
            ),
            (_, Tool::Dnf) => (
                "install",
                &[(request.may_remove, "--allowerasing"), (request.wants_newest, "--best")],
            ),
            (_, Tool::Microdnf | Tool::Yum) => ("install", &[]),
        };
        line.push(verb.into());

        line.extend(
            options
                .iter()
                .filter(|(is_set, _)| *is_set)
                .map(|(_, option)| BString::from(*option)),
        );
        line.extend(words(after));
        line.extend_from_slice(names);
        line
    }

    pub fn command(self, request: Request, names: &[BString]) -> Vec<BString> {
        match self {
            // The simulation has shown no removal, but other programs may have changed packages since.
            Tool::Apt if request.operation == Operation::Install && !request.may_remove => {
                self.line(&["-y"], request, &["--no-remove"], names)
            }
            Tool::Zypper => self.line(&["--non-interactive"], request, &[], names),
            _ => self.line(&["-y"], request, &[], names),
        }
    }

    /// The command that shows what [`Tool::command`] would do.
    pub fn simulation(self, request: Request, names: &[BString]) -> Option<Vec<BString>> {
        match self {
            Tool::Apt => Some(self.line(&["--simulate"], request, &[], names)),
            Tool::Zypper => Some(self.line(&["--non-interactive", "--xmlout"], request, &["--dry-run"], names)),
            // dnf5 before 5.2.13 has no --color.
            Tool::Dnf | Tool::Yum => Some(self.line(&["--assumeno", "--setopt=color=never"], request, &[], names)),
            Tool::Microdnf => None,
        }
    }

    pub fn read_simulation(self, mut output: Output) -> Result<Vec<Step>, PackageError> {
        let steps = match self {
            Tool::Apt => plan::of_apt(&output),
            Tool::Zypper => plan::of_zypper(&output),
            _ => plan::of_dnf(&output),
        };
        let Some(steps) = steps else {
            if self == Tool::Zypper {
                plan::zypper_errors(&mut output);
            }
            return Err(PackageError::Command(output));
        };

        // A new kernel pushes out the oldest one, and dnf5 lists the old version of every upgrade.
        let stays = |name: &BString| steps.iter().any(|step| step.name == *name && !step.is_removal());
        Ok(steps
            .iter()
            .filter(|step| !(step.is_removal() && stays(&step.name)))
            .cloned()
            .collect())
    }

    /// The argument that keeps a package out of an installation. zypper can only leave out all recommended packages.
    pub fn exclusion(self, name: &BString) -> BString {
        match self {
            Tool::Apt => format!("{name}-").into(),
            Tool::Zypper => "--no-recommends".into(),
            _ => format!("--exclude={name}").into(),
        }
    }

    /// The argument that makes an installation do without an installed package. dnf and yum may still count on it.
    pub fn removal_argument(self, name: &BString) -> BString {
        match self {
            Tool::Zypper => format!("!{name}").into(),
            _ => self.exclusion(name),
        }
    }

    /// The argument that installs what a rule requires.
    pub fn argument(self, database: &Database, rule: &PackageRule) -> Result<BString, PackageError> {
        let name = &rule.name;
        if self == Tool::Apt {
            return apt_argument(database, rule);
        }
        Ok(match rule.target() {
            Some(target) if self != Tool::Microdnf && target.comparison != Comparison::Ne => {
                format!("{name} {target}").into()
            }
            _ => name.clone(),
        })
    }
}

fn apt_argument(database: &Database, rule: &PackageRule) -> Result<BString, PackageError> {
    let name = without_release(&rule.name);
    let ask = |arguments: &[&str], name: &[u8]| capture([words(arguments), vec![name.into()]].concat());
    // apt-get(8) takes a name that it does not know for a regular expression, and one that ends in "-" for a removal.
    let bare = rule.package();
    if bare.find_byteset(b".+^").is_some() || bare.ends_with(b"-") {
        let known = ask(&[APT_CACHE, "pkgnames", "--all-names", "--"], bare)?;
        if !known.lines.iter().any(|line| line == bare) {
            return Err(PackageError::Unknown);
        }
    }

    // For a lower bound the candidate is taken, so that the priorities of apt_preferences(5) hold.
    let target = rule.target();
    let Some(target) = target.filter(|target| !matches!(target.comparison, Comparison::Gt | Comparison::Ge)) else {
        return Ok(rule.name.clone());
    };

    // `NAME | VERSION | SOURCE`, the newest first.
    for line in ask(&[APT_CACHE, "madison", "--"], name)?.lines {
        if let Some(version) = line.split_str("|").nth(1).map(|version| version.trim())
            && line.ends_with(b" Packages")
            && target.accepts(database, version.as_bstr())?
        {
            return Ok([name, b"=", version].concat().into());
        }
    }
    Err(PackageError::NoVersion(target.to_string()))
}
