//! The units of a host at one moment, and what has become of them at another.

use std::collections::BTreeMap;

use crate::subject::HostPlan;
use dsau_base::text::UnitProperties;

/// The units that systemd has loaded, by their names.
pub(crate) struct Units(BTreeMap<String, UnitProperties>);

/// What it means that a unit is no longer active.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Fault,
    /// It may be intended.
    Remark,
}

/// Whether a unit belongs to a login, or was made for one use.
fn is_temporary(name: &str, unit: &UnitProperties) -> bool {
    unit.text("Transient") == "yes"
        || ["user@", "user-runtime-dir@", "run-"]
            .iter()
            .any(|start| name.starts_with(start))
}

/// Whether a unit is a daemon that runs until somebody stops it. Others start on demand, or belong to a login.
fn is_daemon(name: &str, unit: &UnitProperties) -> bool {
    let is_on_demand = !unit.text("TriggeredBy").is_empty() || !unit.text("BusName").is_empty();
    name.ends_with(".service") && unit.text("SubState") == "running" && !is_on_demand && !is_temporary(name, unit)
}

fn has_started(unit: &UnitProperties) -> bool {
    !["", "0"].contains(&unit.text("InactiveExitTimestampMonotonic"))
}

/// The name of the file of a unit: `shop@.service` for `shop@one.service`.
pub(super) fn file_name(unit: &str) -> String {
    match (unit.split_once('@'), unit.rsplit_once('.')) {
        (Some((prefix, _)), Some((_, kind))) => format!("{prefix}@.{kind}"),
        _ => unit.into(),
    }
}

impl Units {
    pub(super) fn parse(output: &str) -> Units {
        let units = output.split("\n\n").map(|block| UnitProperties::parse(block.lines()));
        Units(units.map(|unit| (unit.text("Id").to_string(), unit)).collect())
    }

    fn names(&self, is_wanted: impl Fn(&str, &UnitProperties) -> bool) -> Vec<&String> {
        self.0
            .iter()
            .filter(|(name, unit)| is_wanted(name, unit))
            .map(|(name, _)| name)
            .collect()
    }

    pub(super) fn is_daemon(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|unit| is_daemon(name, unit))
    }

    fn state(&self, name: &str) -> &str {
        self.0.get(name).map_or("inactive", |unit| unit.text("ActiveState"))
    }

    /// Whether the site has made a unit, or has a file or a rule for it.
    fn is_own(&self, host: &HostPlan, name: &str) -> bool {
        let is_local = |unit: &UnitProperties| {
            ["/etc/", "/usr/local/"]
                .iter()
                .any(|top| unit.text("FragmentPath").starts_with(top))
        };
        self.0.get(name).is_some_and(is_local)
            || host.units.contains_key(name)
            || host.units.contains_key(&file_name(name))
            || host.service_rule(name).is_some()
    }

    /// The units of the site that run, or that the boot or another unit would start.
    pub(super) fn own_in_use(&self, host: &HostPlan) -> Vec<&String> {
        self.names(|name, unit| {
            let will_start = unit.text("UnitFileState") == "enabled" || !unit.text("TriggeredBy").is_empty();
            self.is_own(host, name) && (will_start || has_started(unit))
        })
    }

    pub(super) fn started(&self) -> Vec<&String> {
        self.names(|_, unit| has_started(unit))
    }

    /// The units whose last start did nothing, because a condition was false.
    pub(super) fn barred(&self) -> Vec<&String> {
        self.names(|_, unit| unit.text("ConditionResult") == "no" && unit.text("ConditionTimestampMonotonic") != "0")
    }

    /// How often systemd has restarted each unit by itself, for those that it has.
    pub(super) fn automatic_restarts(&self) -> BTreeMap<&String, u32> {
        let count = |unit: &UnitProperties| {
            let is_about_to = unit.text("SubState").starts_with("auto-restart");
            unit.text("NRestarts").parse().unwrap_or(0) + u32::from(is_about_to)
        };
        self.0
            .iter()
            .map(|(name, unit)| (name, count(unit)))
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    pub fn failed(&self) -> Vec<&String> {
        self.names(|name, unit| unit.text("ActiveState") == "failed" && !is_temporary(name, unit))
    }

    /// The daemons that ran `before`, and have since been started again.
    pub(super) fn restarted_since<'u>(&self, before: &'u Units) -> Vec<&'u String> {
        before.names(|name, earlier| {
            let is_other = |unit: &UnitProperties| unit.text("InvocationID") != earlier.text("InvocationID");
            is_daemon(name, earlier) && self.state(name) != "inactive" && self.0.get(name).is_some_and(is_other)
        })
    }

    /// Each unit that was active `before` and no longer is. One that starts on demand is not lost, unless it has failed.
    pub(super) fn lost_since<'u>(&self, before: &'u Units, host: &HostPlan) -> Vec<(&'u String, Loss)> {
        let barred = self.barred();
        let loss = |name: &String, unit: &UnitProperties| {
            let is_own = before.is_own(host, name);
            // The package has enabled it, but only for a unit that this host lacks.
            let is_unwanted = !is_own
                && unit.text("UnitFileState") == "enabled"
                && !self.0.get(name).is_some_and(has_started)
                && !barred.contains(&name);
            let is_on_demand =
                !unit.text("TriggeredBy").is_empty() || (name.starts_with("systemd-") && !is_daemon(name, unit));
            match self.state(name) {
                "active" | "reloading" => None,
                "failed" => Some(Loss::Fault),
                _ if is_on_demand => None,
                _ if is_daemon(name, unit) && !is_unwanted => Some(Loss::Fault),
                _ if is_own && (!name.ends_with(".service") || unit.text("SubState") == "running") => Some(Loss::Fault),
                // A package may bring a job for the first boot only.
                _ if !is_own && barred.contains(&name) => None,
                _ => Some(Loss::Remark),
            }
        };
        before
            .0
            .iter()
            .filter(|(name, unit)| unit.text("ActiveState") == "active" && !is_temporary(name, unit))
            .filter_map(|(name, unit)| Some((name, loss(name, unit)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::tests::{plan, read, site};

    fn units(lines: &[&str]) -> Units {
        Units::parse(&lines.join("\n\n").replace(' ', "\n"))
    }

    #[test]
    fn each_active_unit_returns_or_is_named() {
        let before = units(&[
            "Id=app.service ActiveState=active SubState=running InvocationID=1",
            "Id=backup.service ActiveState=active SubState=running TriggeredBy=backup.timer",
            "Id=backup.timer ActiveState=active SubState=waiting FragmentPath=/etc/systemd/system/backup.timer",
            "Id=broken.service ActiveState=failed",
            "Id=cache.service ActiveState=active SubState=running InvocationID=2",
            "Id=firewalld.service ActiveState=active SubState=running BusName=x",
            "Id=helper.service ActiveState=active SubState=running UnitFileState=enabled",
            "Id=ldconfig.service ActiveState=active SubState=exited",
            "Id=once.service ActiveState=active SubState=exited",
            "Id=quitter.service ActiveState=active SubState=running UnitFileState=enabled",
            "Id=setup.service ActiveState=active SubState=exited",
            "Id=systemd-hostnamed.service ActiveState=active SubState=running BusName=x",
            "Id=user@0.service ActiveState=active SubState=running",
        ]);
        let after = units(&[
            "Id=cache.service ActiveState=active SubState=running InvocationID=3",
            "Id=broken.service ActiveState=failed",
            "Id=ldconfig.service ActiveState=inactive ConditionResult=no ConditionTimestampMonotonic=5",
            "Id=quitter.service ActiveState=inactive InactiveExitTimestampMonotonic=7",
            "Id=setup.service ActiveState=failed",
        ]);
        let dir = site(&[]);
        let lost = after.lost_since(&before, &plan(&read(&dir), "spare").hosts[0]);
        let names = |wanted| Vec::from_iter(lost.iter().filter(|(_, loss)| *loss == wanted).map(|(name, _)| *name));
        assert_eq!(
            names(Loss::Fault),
            ["app.service", "backup.timer", "quitter.service", "setup.service"]
        );
        assert_eq!(
            names(Loss::Remark),
            ["firewalld.service", "helper.service", "once.service"]
        );
        assert_eq!(after.restarted_since(&before), ["cache.service"]);
    }
}
