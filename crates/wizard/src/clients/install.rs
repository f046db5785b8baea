//! Installs dsau on clients that lack it or have an older version. An installation is not rolled back if the run fails.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use dsau_base::hosts::{self, Host};
use dsau_base::sys::child;
use dsau_base::version::{Release, VERSION};
use dsau_setup::dialog::Dialog;
use dsau_setup::process::STEP_TIMEOUT;
use dsau_setup::remote::ScriptRunner;

use crate::context::{Environment, Options};
use crate::dialog::prompt::Prompt;
use crate::error::{ClientError, WizardError};
use crate::remote::fleet::Fleet;
use crate::remote::installation::{self, Form, Mode, Package, Payload, System};
use crate::remote::{client, logins};
use crate::this_node::{THIS_HOST, ThisNode};

/// The hosts that have answered, by name.
pub(crate) type Systems = HashMap<String, System>;

/// Checks that the clients can be configured, and records a fault for each that cannot. With `--install`, dsau is installed first.
pub(crate) fn probe_clients(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    let names = fleet.succeeded_names();
    logins::follow_moves(env.paths, env.remote, &names);
    for name in &names {
        if let Some(address) = logins::moved_to(env.paths, name) {
            dialog.note(&format!(
                "The client {name} has moved to {address}. To give its name to another system, remove it first."
            ));
        }
    }

    if options.install {
        let systems = inspect_with_logins(env.remote, fleet);
        let payloads = payloads(env, &options.packages, None, &systems)?;
        let mut installed = Vec::new();
        fleet.run_optional(
            |member| {
                let name = &member.host.name;
                let payload = choose(&payloads, &systems[name])?;
                Ok(payload.map(|payload| installation::install(name, payload, Mode::Install)))
            },
            |member, ()| installed.extend(Host::named(&member.host.name)),
        );
        if !installed.is_empty() {
            dialog.detail(&format!("Installed dsau on {}.", hosts::fold(&installed)))?;
        }
    }

    fleet.run(|member| client::probe_release(&member.host.name));
    Ok(())
}

/// Asks each host for its architecture and its version of dsau.
pub(crate) fn inspect(fleet: &mut Fleet<'_>) -> Systems {
    let mut systems = HashMap::new();
    fleet.run_and_store(
        |member| Ok(installation::inspect(&member.host.name)),
        |member, system| drop(systems.insert(member.host.name.clone(), system)),
    );
    systems
}

/// As [`inspect`]. On a terminal, csshsetup(1) is run for hosts that refuse the login.
pub(crate) fn inspect_with_logins(remote: &dyn ScriptRunner, fleet: &mut Fleet<'_>) -> Systems {
    let systems = inspect(fleet);
    let without_login = fleet.without_login();
    if without_login.is_empty() || !remote.can_set_up_logins() {
        return systems;
    }
    fleet.set_up_logins(&without_login);
    inspect(fleet)
}

pub(crate) fn this_system(env: Environment<'_>) -> System {
    installation::inspect(THIS_HOST)
        .run(&ThisNode::new(env.host, env.paths))
        .unwrap_or_default()
}

/// What there is to install on these systems: the packages, or else the programs in the directory `unpacked`, or else those that are
/// installed here. Fails unless all of it is dsau of this release.
pub(crate) fn payloads(
    env: Environment<'_>,
    packages: &[Package],
    unpacked: Option<&Path>,
    systems: &Systems,
) -> Result<Vec<Payload>, WizardError> {
    let own = this_system(env);
    if !packages.is_empty() {
        return packages
            .iter()
            .filter_map(|package| describe(env, package, &own, systems).transpose())
            .collect();
    }
    if !systems.values().any(|system| system.lacks(VERSION)) {
        return Ok(Vec::new());
    }

    let programs = match unpacked {
        Some(dir) => ["dsau", "cfservd"].map(|name| dir.join(name)),
        None if own.version == VERSION => ["bin/dsau", "sbin/cfservd"].map(|name| env.paths.opt().join(name)),
        None => return Err(WizardError::MasterNotUpgraded(format!("it has dsau {}", own.version))),
    };
    let payload = compress(&programs, own.machine)
        .map_err(WizardError::io(format!("cannot compress {}", programs[0].display())))?;
    Ok(vec![payload])
}

fn compress(programs: &[PathBuf; 2], architecture: String) -> io::Result<Payload> {
    let sizes = [fs::metadata(&programs[0])?.len(), fs::metadata(&programs[1])?.len()];
    let output = child::output(Command::new("gzip").args(["-cn", "--"]).args(programs), STEP_TIMEOUT)?;
    if !output.status.success() {
        return Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim().to_string(),
        ));
    }
    Ok(Payload {
        form: Form::Programs(sizes),
        version: VERSION.into(),
        architecture,
        bytes: output.stdout.into(),
    })
}

/// Reads a package on this system, or on a host if only that has its format. `None` if no system has it.
fn describe(
    env: Environment<'_>,
    package: &Package,
    own: &System,
    systems: &Systems,
) -> Result<Option<Payload>, WizardError> {
    let result = if own.format == package.format {
        installation::describe(THIS_HOST, package).run(&ThisNode::new(env.host, env.paths))
    } else if let Some((host, _)) = systems.iter().find(|(_, system)| system.format == package.format) {
        installation::describe(host, package).run(env.remote)
    } else {
        return Ok(None);
    };

    let why = match result {
        Ok((name, _)) if name != "dsau" => format!("the package is {name}, not dsau"),
        Ok((_, payload)) if Release::of(&payload.version).is_ours() => return Ok(Some(payload)),
        Ok((_, payload)) => format!(
            "it has dsau {}, and the master needs {}",
            payload.version,
            Release::ours()
        ),
        Err(error) => error.to_string(),
    };
    let file = package.path.clone();
    Err(WizardError::Package { file, why })
}

/// The first payload that fits a system; `None` if the system needs none.
pub(crate) fn choose<'a>(payloads: &'a [Payload], system: &System) -> Result<Option<&'a Payload>, ClientError> {
    if Release::of(&system.version) > Release::ours() {
        return Err(ClientError::OtherRelease(system.version.clone()));
    }

    let mut why = match system.format.as_str() {
        "" => "it has neither dpkg nor rpm".to_string(),
        format => format!("it needs a package in {format} format"),
    };
    for payload in payloads {
        let architecture = match payload.form {
            Form::Programs(_) if system.is_packaged => {
                why = "its dsau is from a package".into();
                continue;
            }
            Form::Programs(_) => &system.machine,
            Form::Package(format) if format == system.format => &system.architecture,
            Form::Package(_) => continue,
        };
        if *architecture == payload.architecture {
            return Ok(system.lacks(&payload.version).then_some(payload));
        }
        why = format!("its architecture is {architecture}, not {}", payload.architecture);
    }
    if system.lacks(VERSION) {
        Err(ClientError::NeedsPackage(why))
    } else {
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payload(form: Form, architecture: &str) -> Payload {
        Payload {
            form,
            version: VERSION.into(),
            architecture: architecture.into(),
            bytes: [].into(),
        }
    }

    fn system(version: &str) -> System {
        System {
            machine: "x86_64".into(),
            format: "deb".into(),
            architecture: "amd64".into(),
            version: version.into(),
            ..System::default()
        }
    }

    #[test]
    fn nothing_is_downgraded() {
        let programs = [payload(Form::Programs([0, 0]), "x86_64")];
        let is_due = |version: &str, is_incomplete| {
            let system = System {
                is_incomplete,
                ..system(version)
            };
            choose(&programs, &system).ok().map(|payload| payload.is_some())
        };
        assert_eq!(
            [is_due("", false), is_due("0.8.0", false), is_due(VERSION, true)],
            [Some(true); 3]
        );
        let later = format!("{}.999", Release::ours());
        assert_eq!([is_due(VERSION, false), is_due(&later, true)], [Some(false); 2]);
        assert_eq!(is_due("99.0.0", true), None);
    }

    #[test]
    fn payload_must_fit() {
        let packaged = System {
            is_packaged: true,
            ..system("0.8.0")
        };
        let payloads = [
            payload(Form::Package("rpm"), "amd64"),
            payload(Form::Package("deb"), "arm64"),
            payload(Form::Programs([0, 0]), "x86_64"),
            payload(Form::Package("deb"), "amd64"),
        ];
        for (count, why) in [
            (1, "in deb format"),
            (2, "is amd64, not arm64"),
            (3, "is from a package"),
        ] {
            let error = choose(&payloads[..count], &packaged).err().unwrap();
            assert!(error.to_string().ends_with(why), "{error}");
        }
        assert!(std::ptr::eq(
            choose(&payloads, &packaged).unwrap().unwrap(),
            &payloads[3]
        ));
    }
}
