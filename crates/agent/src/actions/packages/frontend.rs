//! The front ends of the package systems: programs that fetch and install packages with everything they depend on.

use std::path::Path;

use bstr::{BString, ByteSlice};

use super::database::{Database, without_release};
use super::error::{Output, PackageError};
use super::plan::{self, Step};
use super::rule::{Comparison, PackageRule};
use super::subprocess::{capture, words};
use super::system::{Operation, PackageSystem};

const APT_GET: &str = "/usr/bin/apt-get";
const APT_CACHE: &str = "/usr/bin/apt-cache";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frontend {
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
    /// Dependencies that nothing needs any more stay, whatever the configuration of the front end says.
    pub keeps_unused: bool,
}

impl Frontend {
    /// The preferred front end among those that are installed.
    pub fn find(system: PackageSystem) -> Option<Frontend> {
        let frontends: &[Frontend] = match system {
            PackageSystem::Dpkg => &[Frontend::Apt],
            PackageSystem::Rpm => &[Frontend::Zypper, Frontend::Dnf, Frontend::Microdnf, Frontend::Yum],
            PackageSystem::Portage => &[],
        };
        frontends
            .iter()
            .copied()
            .find(|frontend| Path::new(frontend.program()).exists())
    }

    pub fn program(self) -> &'static str {
        match self {
            Frontend::Apt => APT_GET,
            Frontend::Zypper => "/usr/bin/zypper",
            Frontend::Dnf => "/usr/bin/dnf",
            Frontend::Microdnf => "/usr/bin/microdnf",
            Frontend::Yum => "/usr/bin/yum",
        }
    }

    /// The command that makes the front end fetch the package lists again.
    pub fn refresh(self) -> Vec<BString> {
        let arguments: &[&str] = match self {
            // Without the option, an unreachable repository is only a warning. An apt that lacks the option ignores it.
            Frontend::Apt => &["update", "-o", "APT::Update::Error-Mode=any"],
            Frontend::Zypper => &["--non-interactive", "refresh"],
            Frontend::Dnf | Frontend::Yum => &["clean", "expire-cache"],
            Frontend::Microdnf => &["clean", "all"],
        };
        words(&[&[self.program()], arguments].concat())
    }

    /// A command that repairs what a failure complains about: the remains of an installation that was interrupted.
    pub fn remedy(self, failure: &Output) -> Option<Vec<BString>> {
        match self {
            Frontend::Apt if failure.contains("dpkg --configure -a") => {
                Some(words(&["/usr/bin/dpkg", "--configure", "-a"]))
            }
            Frontend::Apt if failure.contains("--fix-broken install") => {
                Some(words(&[APT_GET, "-y", "--no-remove", "--fix-broken", "install"]))
            }
            _ => None,
        }
    }

    /// Builds a command line. `before` and `after` are options that go before and after the subcommand.
    fn line(self, before: &[&str], request: Request, after: &[&str], names: &[BString]) -> Vec<BString> {
        let mut line = words(&[&[self.program()], before].concat());
        line.push(match request.operation {
            Operation::Install => "install".into(),
            Operation::Remove => "remove".into(),
        });

        let mut add_if = |is_set: bool, option: &str| {
            if is_set {
                line.push(option.into());
            }
        };
        match (request.operation, self) {
            (Operation::Remove, Frontend::Apt) => add_if(request.keeps_unused, "--no-auto-remove"),
            (Operation::Remove, Frontend::Zypper) => add_if(request.keeps_unused, "--no-clean-deps"),
            (Operation::Remove, _) => add_if(request.keeps_unused, "--setopt=clean_requirements_on_remove=0"),
            (Operation::Install, Frontend::Apt) => add_if(request.may_downgrade, "--allow-downgrades"),
            (Operation::Install, Frontend::Zypper) => {
                add_if(request.may_remove, "--force-resolution");
                add_if(request.may_downgrade, "--oldpackage");
            }
            (Operation::Install, Frontend::Dnf) => {
                add_if(request.may_remove, "--allowerasing");
                add_if(request.wants_newest, "--best");
            }
            (Operation::Install, Frontend::Microdnf | Frontend::Yum) => {}
        }

        line.extend(words(after));
        line.extend_from_slice(names);
        line
    }

    pub fn command(self, request: Request, names: &[BString]) -> Vec<BString> {
        match self {
            // The simulation has shown no removal, but other programs may have changed packages since.
            Frontend::Apt if request.operation == Operation::Install && !request.may_remove => {
                self.line(&["-y"], request, &["--no-remove"], names)
            }
            Frontend::Zypper => self.line(&["--non-interactive"], request, &[], names),
            _ => self.line(&["-y"], request, &[], names),
        }
    }

    /// The command that shows what [`Frontend::command`] would do.
    pub fn simulation(self, request: Request, names: &[BString]) -> Option<Vec<BString>> {
        match self {
            Frontend::Apt => Some(self.line(&["--simulate"], request, &[], names)),
            Frontend::Zypper => Some(self.line(&["--non-interactive", "--xmlout"], request, &["--dry-run"], names)),
            // dnf5 before 5.2.13 has no --color.
            Frontend::Dnf | Frontend::Yum => {
                Some(self.line(&["--assumeno", "--setopt=color=never"], request, &[], names))
            }
            Frontend::Microdnf => None,
        }
    }

    pub fn read_simulation(self, mut output: Output) -> Result<Vec<Step>, PackageError> {
        let steps = match self {
            Frontend::Apt => plan::of_apt(&output),
            Frontend::Zypper => plan::of_zypper(&output),
            _ => plan::of_dnf(&output),
        };
        let Some(steps) = steps else {
            if self == Frontend::Zypper {
                plan::zypper_errors(&mut output);
            }
            return Err(PackageError::Command(output));
        };

        // A removal does not count if another version of the package is installed in its place: a new kernel pushes out the oldest one,
        // and dnf5 lists the old version of every upgrade.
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
            Frontend::Apt => format!("{name}-").into(),
            Frontend::Zypper => "--no-recommends".into(),
            _ => format!("--exclude={name}").into(),
        }
    }

    /// The argument that makes an installation remove an installed package. dnf and yum have only an exclusion, so they may still use that
    /// package to satisfy a dependency.
    pub fn removal_argument(self, name: &BString) -> BString {
        match self {
            Frontend::Zypper => format!("!{name}").into(),
            _ => self.exclusion(name),
        }
    }

    /// The argument that installs what a rule requires.
    pub fn argument(self, database: &Database, rule: &PackageRule) -> Result<BString, PackageError> {
        let name = &rule.name;
        if self == Frontend::Apt {
            return apt_argument(database, rule);
        }
        Ok(match rule.target() {
            Some(target) if self != Frontend::Microdnf && target.comparison != Comparison::Ne => {
                format!("{name} {target}").into()
            }
            _ => name.clone(),
        })
    }
}

fn apt_argument(database: &Database, rule: &PackageRule) -> Result<BString, PackageError> {
    let name = without_release(&rule.name);
    let ask = |arguments: &[&str], name: &[u8]| capture([words(arguments), vec![name.into()]].concat());
    // apt-get(8) takes an unknown name with `.`, `+` or `^` for a regular expression, and an unknown name that ends in `-` for a removal.
    // So such a name is passed on only if the package lists have it.
    let bare = rule.package();
    if bare.find_byteset(b".+^").is_some() || bare.ends_with(b"-") {
        let known = ask(&[APT_CACHE, "pkgnames", "--all-names", "--"], bare)?;
        if !known.lines.iter().any(|line| line == bare) {
            return Err(PackageError::Unknown);
        }
    }

    // Without a version, or with a lower bound, apt chooses the version, so that the priorities of apt_preferences(5) hold.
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
