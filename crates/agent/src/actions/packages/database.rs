//! What the database of a package system says. Only this decides whether a rule is met.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use bstr::{BStr, BString, ByteSlice};

use super::error::PackageError;
use super::plan::Step;
use super::subprocess::{capture, words};
use super::system::PackageSystem;
use crate::Query;
use crate::reporting::event::ChangeKind;
use dsau_base::sys::process;
use dsau_base::text::versions;

pub(super) const DPKG_QUERY: &str = "/usr/bin/dpkg-query";

/// The state of one package.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Installed {
    pub versions: Vec<BString>,
    /// dpkg has not finished installing the package.
    pub is_partial: bool,
    /// The package is not installed itself, and an installed package provides its name (`mail-transport-agent`).
    pub is_provided: bool,
}

impl std::fmt::Display for Installed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.versions.first() {
            Some(version) if self.is_partial => write!(f, "only partly installed as {version}"),
            Some(version) => write!(f, "installed as {version}"),
            None if self.is_provided => f.write_str("provided by another package"),
            None => f.write_str("not installed"),
        }
    }
}

/// All packages with their versions.
pub(super) struct Snapshot(BTreeSet<(BString, BString)>);

impl Snapshot {
    pub fn changes_to(&self, after: &Snapshot) -> Vec<Step> {
        let has = |snapshot: &Snapshot, name: &BString| snapshot.0.iter().any(|(other, _)| other == name);
        let new = after
            .0
            .difference(&self.0)
            .map(|(name, version)| Step::installing(name, version, has(self, name)));
        let gone = self.0.difference(&after.0).filter(|(name, _)| !has(after, name));
        new.chain(gone.map(|(name, _)| Step::new(ChangeKind::Removed, name, b"")))
            .collect()
    }
}

pub(super) struct Database {
    pub system: PackageSystem,
    /// `RPMcommand`
    rpm: Vec<BString>,
}

/// Whether a state of dpkg is that of a package that works.
fn is_configured(state: &[u8]) -> bool {
    matches!(state, b"installed" | b"triggers-awaited" | b"triggers-pending")
}

/// The name without the release that apt is to take it from: `nginx/bookworm-backports`.
pub(super) fn without_release(name: &[u8]) -> &[u8] {
    name.split_once_str("/").map_or(name, |(name, _)| name)
}

/// The name without apt's release and architecture.
pub(super) fn bare_name(name: &[u8]) -> &[u8] {
    &name[..name.find_byteset(b"/:").unwrap_or(name.len())]
}

impl Database {
    pub fn new(query: &Query<'_>, system: PackageSystem) -> Database {
        let rpm = query.get("RPMcommand").unwrap_or_else(|| "/bin/rpm".into());
        let rpm = process::split(&rpm);
        Database { system, rpm }
    }

    /// The lines of a query; none if it finds nothing.
    fn query(&self, arguments: &[&str], name: Option<&[u8]>) -> Result<Vec<BString>, PackageError> {
        let mut line = match self.system {
            PackageSystem::Dpkg => words(&[DPKG_QUERY]),
            PackageSystem::Rpm => self.rpm.clone(),
            PackageSystem::Portage => words(&["/usr/bin/qlist"]),
        };
        line.extend(words(arguments));
        line.extend(name.map(BString::from));

        let mut output = capture(line)?;
        // rpm says "not installed" also when it cannot open its database. So a failed query means an unknown package only if it has
        // printed no error.
        let is_damaged = output.lines.iter().any(|line| line.starts_with(b"error:"));
        let is_unknown = match self.system {
            PackageSystem::Dpkg => output.status == 1,
            PackageSystem::Rpm => output.contains(" is not installed") || output.contains("no package provides"),
            PackageSystem::Portage => true,
        };
        match output.status {
            0 => {
                output
                    .lines
                    .retain(|line| !line.starts_with(b"warning:") && !line.starts_with(b"error:"));
                Ok(output.lines)
            }
            _ if is_unknown && !is_damaged => Ok(Vec::new()),
            _ => Err(PackageError::Query(output)),
        }
    }

    /// The state of a package. With `by_provider`, it also looks for other packages that provide the name.
    pub fn installed(&self, name: &BStr, by_provider: bool) -> Result<Installed, PackageError> {
        let mut found = Installed::default();
        match self.system {
            PackageSystem::Dpkg => {
                let format = "-f=${db:Status-Status} ${Version}\\n";
                for line in self.query(&["-W", format, "--"], Some(without_release(name)))? {
                    let (state, version) = line.split_once_str(" ").unwrap_or_default();
                    let is_partial = matches!(state, b"unpacked" | b"half-configured" | b"half-installed");
                    if is_partial || is_configured(state) {
                        found.is_partial |= is_partial;
                        found.versions.push(version.into());
                    }
                }
            }
            PackageSystem::Rpm => {
                let arguments = ["-q", "--queryformat", "%{EPOCH}:%{VERSION}-%{RELEASE}\\n", "--"];
                found.versions = self
                    .query(&arguments, Some(name))?
                    .into_iter()
                    .map(|line| line.replace("(none):", "0:").into())
                    .collect();
            }
            PackageSystem::Portage => {
                // In `category/name-1.2-r3`, the version begins after the first dash that a digit follows.
                for line in self.query(&["-ICve"], Some(name))? {
                    let dash = line
                        .windows(2)
                        .position(|pair| pair[0] == b'-' && pair[1].is_ascii_digit());
                    found.versions.extend(dash.map(|dash| line[dash + 1..].into()));
                }
            }
        }
        found.is_provided = by_provider && found.versions.is_empty() && !self.providers(name)?.is_empty();
        Ok(found)
    }

    fn providers(&self, name: &BStr) -> Result<Vec<BString>, PackageError> {
        Ok(match self.system {
            PackageSystem::Dpkg => {
                // `installed postfix default-mta, mail-transport-agent (= 1.0)`
                let lines = self.query(&["-W", "-f=${db:Status-Status} ${Package} ${Provides}\\n"], None)?;
                let packages = lines
                    .iter()
                    .filter_map(|line| line.strip_prefix(b"installed ")?.split_once_str(" "));
                let has_name = |list: &[u8]| {
                    list.split_str(",")
                        .any(|one| one.fields().next() == Some(name.as_bytes()))
                };
                packages
                    .filter(|(_, list)| has_name(list))
                    .map(|(package, _)| package.into())
                    .collect()
            }
            PackageSystem::Rpm => self.query(
                &["-q", "--queryformat", "%{NAME}\\n", "--whatprovides", "--"],
                Some(name),
            )?,
            PackageSystem::Portage => Vec::new(),
        })
    }

    /// The bare names of the installed packages that a name stands for: the package itself, or else its providers.
    pub fn packages_for(&self, name: &BStr) -> Result<Vec<BString>, PackageError> {
        let mut packages = match self.system {
            PackageSystem::Rpm => self.query(&["-q", "--queryformat", "%{NAME}\\n", "--"], Some(name))?,
            _ if self.installed(name, false)?.versions.is_empty() => Vec::new(),
            PackageSystem::Dpkg => vec![bare_name(name).into()],
            PackageSystem::Portage => vec![name.into()],
        };
        if packages.is_empty() {
            packages = self.providers(name)?;
        }
        packages.dedup();
        Ok(packages)
    }

    /// Lists all installed packages. The list is only needed for reports, so `None` is not a failure.
    pub fn snapshot(&self) -> Option<Snapshot> {
        let arguments: &[&str] = match self.system {
            PackageSystem::Dpkg => &["-W", "-f=${db:Status-Status} ${Package} ${Version}\\n"],
            PackageSystem::Rpm => &["-qa", "--queryformat", "installed %{NAME} %{EVR}\\n"],
            PackageSystem::Portage => return None,
        };
        let lines = self.query(arguments, None).ok()?;
        let packages = lines
            .iter()
            .filter_map(|line| match line.fields().collect::<Vec<_>>()[..] {
                [state, name, version] if is_configured(state) => Some((name.into(), version.into())),
                _ => None,
            });
        Some(Snapshot(packages.collect()))
    }

    /// Compares two versions by the rules of the package system.
    pub fn order(&self, installed: &BStr, wanted: &BStr) -> Result<Ordering, PackageError> {
        if self.system != PackageSystem::Dpkg {
            return Ok(versions::rpm(installed, wanted));
        }
        for (relation, order) in [("eq", Ordering::Equal), ("lt", Ordering::Less)] {
            let mut line = words(&["/usr/bin/dpkg", "--compare-versions"]);
            line.extend([installed.into(), relation.into(), wanted.into()]);
            let output = capture(line)?;
            match output.status {
                0 => return Ok(order),
                1 => {}
                _ => return Err(PackageError::Compare(output)),
            }
        }
        Ok(Ordering::Greater)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dpkg_compares_versions() {
        testkit::needs!("dpkg");
        let database = Database {
            system: PackageSystem::Dpkg,
            rpm: Vec::new(),
        };
        let order = |a: &str, b: &str| database.order(a.into(), b.into()).unwrap();
        assert_eq!(order("1.0~rc1", "1.0"), Ordering::Less);
        assert_eq!(order("1:1.0", "2.0"), Ordering::Greater);
        assert_eq!(order("2.0", "2.0"), Ordering::Equal);
    }
}
