//! `secret-commands.toml`: the secrets of a site that come from commands. cfvalues(5) describes the format.

use std::time::Duration;

use serde_json::Value;

use crate::footprint::SECRET_SUFFIX;
use crate::values::layer::{Kind, Layer, Node};
use crate::{PolicyError, Pos};

/// The name of the file, at the top of a site.
pub const SECRET_COMMANDS: &str = "secret-commands.toml";

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_TIMEOUT_SECONDS: u64 = 3600;
const EXAMPLE: &str = r#"write "values/web/db_password" = "pass show db", with both texts in quotes"#;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretCommand {
    /// The path of the secret in the site, without [`SECRET_SUFFIX`].
    pub path: String,
    /// A line for `/bin/sh`.
    pub command: String,
    pub timeout: Duration,
    pub pos: Pos,
}

impl SecretCommand {
    /// The commands of the file, sorted by path.
    pub fn parse_all(bytes: &[u8]) -> Result<Vec<SecretCommand>, PolicyError> {
        let layer = Layer::parse(SECRET_COMMANDS, bytes)?;
        if let Some((_, pos)) = layer.unset.first() {
            return Err(invalid(pos, "this key is not the path of a secret"));
        }
        let all = layer
            .table
            .iter()
            .map(|(path, node)| SecretCommand::parse(path, node))
            .collect::<Result<Vec<_>, _>>()?;

        let is_below_another = |one: &&SecretCommand| {
            all.iter()
                .any(|other| one.path.starts_with(&format!("{}/", other.path)))
        };
        match all.iter().find(is_below_another) {
            Some(one) => Err(PolicyError::new(
                &one.pos,
                format!("{} lies below another secret", one.path),
            )),
            None => Ok(all),
        }
    }

    /// The path of the encrypted file in a revision.
    pub fn encrypted_path(&self) -> String {
        format!("{}{SECRET_SUFFIX}", self.path)
    }

    /// The error for a site that also has `twin`, which gives the same secret.
    pub fn conflict(&self, twin: &str) -> PolicyError {
        PolicyError::new(&self.pos, format!("{twin} gives the same secret; remove one"))
    }

    fn parse(path: &str, node: &Node) -> Result<SecretCommand, PolicyError> {
        check_path(path, &node.pos)?;
        let (command, timeout) = match &node.kind {
            Kind::Table(table) => {
                if let Some((key, node)) = table.iter().find(|(key, _)| *key != "command" && *key != "timeout") {
                    let error = PolicyError::new(&node.pos, format!("unknown key '{key}'"));
                    return Err(error.with_hint(Some("the keys here are command, timeout".into())));
                }
                (table.get("command"), table.get("timeout").map(timeout).transpose()?)
            }
            _ => (Some(node), None),
        };

        match command.map(|node| &node.kind) {
            Some(Kind::Single(Value::String(command))) if !command.trim().is_empty() => Ok(SecretCommand {
                path: path.into(),
                command: command.clone(),
                timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
                pos: node.pos.clone(),
            }),
            _ => Err(invalid(&node.pos, &format!("{path} has no command"))),
        }
    }
}

fn invalid(pos: &Pos, message: &str) -> PolicyError {
    PolicyError::new(pos, message).with_hint(Some(EXAMPLE.into()))
}

fn check_path(path: &str, pos: &Pos) -> Result<(), PolicyError> {
    let names: Vec<_> = path.split('/').collect();
    let is_name = |name: &&str| !matches!(*name, "" | "." | "..") && !name.contains(char::is_control);
    if !matches!(names[..], ["values" | "master_files", _, _, ..]) || !names.iter().all(is_name) {
        return Err(invalid(
            pos,
            &format!("'{path}' is not below values/CLASS or master_files/CLASS"),
        ));
    }
    if path.ends_with(SECRET_SUFFIX) {
        return Err(invalid(pos, &format!("name the secret without {SECRET_SUFFIX}")));
    }
    Ok(())
}

fn timeout(node: &Node) -> Result<Duration, PolicyError> {
    let seconds = match &node.kind {
        Kind::Single(value) => value.as_u64(),
        _ => None,
    };
    match seconds {
        Some(seconds @ 1..=MAX_TIMEOUT_SECONDS) => Ok(Duration::from_secs(seconds)),
        _ => Err(PolicyError::new(
            &node.pos,
            format!("'timeout' must be a number of seconds from 1 to {MAX_TIMEOUT_SECONDS}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read() {
        let text = "\u{feff}\"values/a/b\" = 'one'\r\n[\"master_files/a/k.pem\"]\r\ncommand = 'two'\r\ntimeout = 5\r\n";
        let all = SecretCommand::parse_all(text.as_bytes()).unwrap();
        let read = Vec::from_iter(all.iter().map(|one| (&*one.path, &*one.command, one.timeout.as_secs())));
        assert_eq!(read, [("master_files/a/k.pem", "two", 5), ("values/a/b", "one", 60)]);
    }

    #[test]
    fn mistakes_are_errors() {
        for (text, message) in [
            ("'roles/a/files/b' = 'c'", "is not below"),
            ("'values/a' = 'c'", "is not below"),
            ("'values/a/../../inputs/x' = 'c'", "is not below"),
            ("values.a.b = 'c'", "is not below"),
            ("'values/a/b.age' = 'c'", "without .age"),
            ("'values/a/b' = ' '", "has no command"),
            ("'values/a/b' = ['pass', 'show']", "has no command"),
            ("'values/a/b' = { comand = 'c' }", "unknown key"),
            ("'values/a/b' = { command = 'c', timeout = '5s' }", "number of seconds"),
            ("'values/a/b' = 'c'\n'values/a/b/c' = 'd'", "below another"),
        ] {
            let error = SecretCommand::parse_all(text.as_bytes()).unwrap_err();
            assert!(error.message.contains(message), "{text}: {error}");
        }
    }
}
