//! The control script of a modular package: its parameters, and the same steps that legacy packages and csync run.
//!
//! The script lists its steps in the array `steps`. Volume groups, file systems and addresses use common steps, which read arrays such
//! as `VG` and `IP`. Each script and service gets a step of its own: a pair of functions `start_STEP` and `stop_STEP`.

use std::fmt::Write;

use super::environment::shell_quote;
use super::modules::expand;
use super::template::{STEPS, script_body};
use crate::model::{Part, ServiceCommand, StorageSettings};

const MODULE_STEPS: &str = include_str!("control_script.modules");

/// A script that starts these parts in their order, and halts them in reverse order. `whole` says that the parts are the whole package,
/// not a change of a running one.
pub fn modular_script(package: &str, parts: &[Part], storage: &StorageSettings, whole: bool) -> String {
    let mut head = format!("#!/bin/bash\n# Generated from the file of the package {package}.\n");
    let mut functions = MODULE_STEPS.to_string();
    let mut steps: Vec<String> = Vec::new();
    let mut set = |name: &str, value: &str| {
        let _ = writeln!(head, "{name}={}", shell_quote(value));
    };
    set("VGCHANGE", &storage.vgchange);
    set("DEACTIVATION_RETRY_COUNT", &storage.deactivation_retries.to_string());
    set("FS_MOUNT_RETRY_COUNT", &storage.mount_retries.to_string());
    // A change kills no users of a file system: they may be services that are to keep running.
    let umount_retries = if whole { storage.umount_retries } else { 0 };
    set("FS_UMOUNT_COUNT", &umount_retries.to_string());

    for (index, part) in parts.iter().enumerate() {
        // Sets the elements of the arrays that a common step reads for this part, such as `VG[2]`.
        let mut row = |row: &[(&str, &str)]| {
            for (name, value) in row {
                set(&format!("{name}[{index}]"), value);
            }
        };
        // Defines the two shell functions of a step for this part alone, and returns the name of the step, such as `service_4`.
        let mut own_step = |kind: &str, start: String, stop: String| {
            let _ = writeln!(
                functions,
                "start_{kind}_{index}() {{ {start}; }}\nstop_{kind}_{index}() {{ {stop}; }}"
            );
            format!("{kind}_{index}")
        };
        let step = match part {
            Part::Script { path, .. } => {
                let run = format!("run_script {}", shell_quote(&path.to_string_lossy()));
                own_step("script", format!("{run} start"), format!("{run} stop"))
            }
            Part::VolumeGroup(name) => {
                row(&[("VG", name)]);
                "volume_groups".to_string()
            }
            Part::FileSystem(fs) => {
                row(&[
                    ("LV", &fs.source()),
                    ("FS", &fs.directory),
                    ("FS_TYPE", &fs.kind),
                    ("FS_MOUNT_OPT", &fs.mount_options),
                    ("FS_UMOUNT_OPT", &fs.umount_options),
                    ("FS_FSCK_OPT", &fs.fsck_options),
                ]);
                "file_systems_0".to_string()
            }
            Part::Address { ip, subnet } => {
                row(&[("IP", &ip.to_string()), ("SUBNET", subnet)]);
                "addresses".to_string()
            }
            Part::Service {
                name,
                command,
                restarts,
            } => {
                let restarts = restarts.map_or("-R".to_string(), |count| format!("-r {count}"));
                let name = shell_quote(name);
                let restarts = shell_quote(&restarts);
                match command {
                    ServiceCommand::Unit | ServiceCommand::Health(_) => {
                        let kind = if *command == ServiceCommand::Unit {
                            "unit"
                        } else {
                            "health_check"
                        };
                        let start = format!("start_watched {kind} {name} {restarts}");
                        own_step(kind, start, format!("stop_watched {kind} {name}"))
                    }
                    ServiceCommand::Line(line) => {
                        let line = shell_quote(&expand(line, package));
                        let start = format!("start_service {name} {line} {restarts}");
                        own_step("service", start, format!("stop_service {name}"))
                    }
                }
            }
        };
        // A common step handles all parts of its kind, so it is listed only once.
        if !steps.contains(&step) {
            steps.push(step);
        }
    }

    // A change prints no headline, so that function of the script is replaced by one that does nothing.
    if !whole {
        functions.push_str("headline() { :; }\n");
    }
    let steps = format!("{functions}\nsteps=({})", steps.join(" "));
    head + &script_body().replace(STEPS, &steps)
}
