//! The settings of clush: clush.conf(5), its modes, and `-O`.
//!
//! A mode is a named set of settings, `[mode:NAME]`, which `-m NAME` selects. The setting `confdir` lists the directories with modes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::clustershell::{Section, config_dirs, sections};
use dsau_base::sys::Paths;

/// Settings without effect here: what they configure is fixed, or does not exist.
const WITHOUT_EFFECT: &[&str] = &[
    "confdir",
    "fd_max",
    "history_size",
    "rcp_path",
    "rsh_options",
    "rsh_path",
    "scp_options",
    "scp_path",
    "sudo_command",
];

/// Settings that are understood.
const KNOWN: &[&str] = &[
    "color",
    "command_prefix",
    "command_timeout",
    "connect_timeout",
    "fanout",
    "maxrc",
    "node_count",
    "password_prompt",
    "ssh_options",
    "ssh_path",
    "ssh_user",
    "verbosity",
];

/// Values by key. The first value that is set wins.
#[derive(Debug, Default)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the settings in their order of precedence: `options` (`-O KEY=VALUE`), the mode, and clush.conf of the user and of the
    /// machine. `file` (`--conf`) replaces both clush.conf files.
    pub fn read(prog: &str, options: &[String], mode: Option<&str>, file: Option<&str>) -> Result<Self, Fail> {
        let mut settings = Settings::default();
        // The last `-O` for a key must win, so it is set first.
        for option in options.iter().rev() {
            let Some((key, value)) = option.split_once('=') else {
                return Err(Fail::usage(format!("-O {option}: expected KEY=VALUE")));
            };
            settings.set(key.trim(), value.trim());
            if !KNOWN.contains(&key.trim()) && !WITHOUT_EFFECT.contains(&key.trim()) {
                stderr_line(&format!("{prog}: -O {key}: unknown setting"));
            }
        }

        let dirs = config_dirs(&Paths::from_env());
        let files = match file {
            Some(file) => vec![PathBuf::from(file)],
            None => dirs
                .iter()
                .map(|dir| dir.join("clush.conf"))
                .filter(|file| file.is_file())
                .collect(),
        };

        let unusable = |e| Fail::new(Exit::Failed, "cannot use the clush configuration").because(e);
        let mut found: Vec<Section> = Vec::new();
        for file in files {
            found.extend(sections(&file).map_err(unusable)?);
        }

        let is_main = |section: &&Section| section.name.eq_ignore_ascii_case("main");
        if let Some(mode) = mode {
            let config_dir = dirs.first().cloned().unwrap_or_default();
            let mode_dirs: Vec<String> = found
                .iter()
                .filter(is_main)
                .filter_map(|main| main.get("confdir"))
                .map(|dirs| dirs.replace("$CFGDIR", &config_dir.to_string_lossy()))
                .collect();
            settings.add_mode(mode, &mode_dirs.join(" "))?;
        }

        for main in found.iter().filter(is_main) {
            settings.add(main);
        }
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.0.entry(key.to_string()).or_insert_with(|| value.to_string());
        }
    }

    fn add(&mut self, section: &Section) {
        for key in KNOWN {
            self.set(key, section.get(key).unwrap_or_default());
        }
    }

    /// Adds the section `[mode:NAME]` of the files in these directories.
    fn add_mode(&mut self, name: &str, dirs: &str) -> Result<(), Fail> {
        let mut files: Vec<PathBuf> = dirs
            .split_whitespace()
            .filter_map(|dir| std::fs::read_dir(dir).ok())
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect();
        files.retain(|file| file.extension().is_some_and(|ending| ending == "conf"));
        files.sort();

        // Files that cannot be read are skipped: their modes are meant for other users.
        let sections = files.iter().filter_map(|file| sections(file).ok()).flatten();
        let wanted = format!("mode:{name}");
        match (sections.into_iter().find(|section| section.name == wanted), name) {
            (Some(section), _) => {
                self.add(&section);
                Ok(())
            }
            // ClusterShell has this mode as an example file; here it works without the file.
            (None, "sudo") => {
                self.set("command_prefix", "sudo");
                self.set("password_prompt", "yes");
                Ok(())
            }
            (None, "sshpass" | "password") => {
                Err(Fail::usage("ssh passwords are not supported").hint("csshsetup(1) asks once and installs a key"))
            }
            (None, _) => Err(Fail::usage(format!("unknown mode '{name}'"))
                .hint(format!("use sudo, or define a section [{wanted}] in clush.conf.d"))),
        }
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// A setting that is yes or no.
    pub fn is(&self, key: &str, default: bool) -> Result<bool, Fail> {
        let Some(value) = self.get(key) else { return Ok(default) };
        match value.to_ascii_lowercase().as_str() {
            "yes" | "true" | "on" | "1" => Ok(true),
            "no" | "false" | "off" | "0" => Ok(false),
            _ => Err(Fail::usage(format!("{key} must be yes or no, not '{value}'"))),
        }
    }
}
