//! The five policy files. Missing ones are rendered from templates. In existing ones only the line that belongs to the wizard
//! changes, so that an administrator's policy is preserved.

use std::fs;
use std::io;
use std::path::Path;

use bstr::ByteSlice;
use dsau_base::hosts::CfrunHostsFile;
use dsau_base::template::{self, Language, Values};

use crate::error::FilesError;

/// The policy files in the order in which they are written.
pub const NAMES: [&str; 5] = ["cf.main", "cfagent.conf", "cfservd.conf", "cfrun.hosts", "update.conf"];

/// The mode of the policy files.
pub const MODE: u32 = 0o600;

/// The values in the policy files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyValues {
    /// The master: `<%POLICYHOST_NAME%>`.
    pub policy_host: String,
    /// `<%DEFAULT_CLIENT_DNS_DOMAIN%>`.
    pub domain: String,
    /// `<%CFSERVD_DOMAIN_LIST%>`.
    pub domain_list: String,
    /// The names of all managed clients.
    pub clients: Vec<String>,
}

/// The new content of a policy file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyFile {
    /// One of [`NAMES`].
    pub name: &'static str,
    pub bytes: Vec<u8>,
    /// The existing file had no line to edit and is replaced by a rendered template.
    pub replaced: bool,
}

/// Returns the new content of all five files; writes nothing.
pub fn make(templates: &Path, inputs: &Path, content: &PolicyValues) -> Result<Vec<PolicyFile>, FilesError> {
    NAMES
        .iter()
        .map(|name| make_one(templates, inputs, name, content))
        .collect()
}

fn make_one(
    templates: &Path,
    inputs: &Path,
    name: &'static str,
    content: &PolicyValues,
) -> Result<PolicyFile, FilesError> {
    let old = read(&inputs.join(name))?;
    // `None`: there is no file, or it lacks the wizard's line.
    let edited = old.as_ref().and_then(|old| match name {
        "cf.main" | "update.conf" => set_line(old, "policyhost", &content.policy_host),
        "cfservd.conf" => set_line(old, "domain_list", &content.domain_list),
        _ => Some(old.clone()),
    });
    let replaced = old.is_some() && edited.is_none();
    let mut bytes = match edited {
        Some(bytes) => bytes,
        None => render(templates, name, content)?,
    };
    if name == "cfrun.hosts" {
        bytes = with_clients(&bytes, &content.clients)?;
    }
    Ok(PolicyFile { name, bytes, replaced })
}

/// `None` if the file does not exist.
fn read(path: &Path) -> Result<Option<Vec<u8>>, FilesError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(FilesError::Read(path.display().to_string(), e)),
    }
}

fn render(templates: &Path, name: &str, content: &PolicyValues) -> Result<Vec<u8>, FilesError> {
    let path = templates.join(format!("{name}.template"));
    let shown = path.display().to_string();
    let text = fs::read(&path).map_err(|e| FilesError::Read(shown.clone(), e))?;
    let mut values = Values::default();
    for (token, value) in [
        ("POLICYHOST_NAME", &content.policy_host),
        ("DEFAULT_CLIENT_DNS_DOMAIN", &content.domain),
        ("CFSERVD_DOMAIN_LIST", &content.domain_list),
    ] {
        values
            .set(token, value.as_str())
            .map_err(|e| FilesError::InvalidValue(e.to_string()))?;
    }

    let text = template::render(Language::Tokens, &shown, &text, &values)?;
    // If the master has no domain, the line that sets the domain has no value, and is left out.
    let lines = text.lines_with_terminator().filter(|line| line.trim() != b"domain =");
    Ok(bstr::concat(lines))
}

fn with_clients(bytes: &[u8], clients: &[String]) -> Result<Vec<u8>, FilesError> {
    let mut file = CfrunHostsFile::from_bytes(bytes);
    file.add_all(clients)
        .map_err(|e| FilesError::InvalidValue(e.to_string()))?;
    Ok(file.to_bytes())
}

/// The current cfrun.hosts with this client.
pub fn with_client(inputs: &Path, name: &str) -> Result<Vec<u8>, FilesError> {
    with_clients(
        &read(&inputs.join("cfrun.hosts"))?.unwrap_or_default(),
        &[name.to_string()],
    )
}

/// The current cfrun.hosts without these clients.
pub fn without_clients(inputs: &Path, names: &[&str]) -> Result<Vec<u8>, FilesError> {
    let mut file = CfrunHostsFile::from_bytes(&read(&inputs.join("cfrun.hosts"))?.unwrap_or_default());
    for name in names {
        file.remove(name);
    }
    Ok(file.to_bytes())
}

/// The current cfservd.conf with another domain list; `None` if it has no line for it.
pub(super) fn with_domains(inputs: &Path, domains: &str) -> Result<Option<Vec<u8>>, FilesError> {
    Ok(read(&inputs.join("cfservd.conf"))?.and_then(|old| set_line(&old, "domain_list", domains)))
}

/// The variable that the wizard sets in a policy file.
pub(crate) fn own_setting(name: &str) -> Option<&'static str> {
    match name {
        "cf.main" | "update.conf" => Some("policyhost"),
        "cfservd.conf" => Some("domain_list"),
        _ => None,
    }
}

/// Replaces the value of the first `name = ( … )` line outside comments; `None` if there is none.
pub(crate) fn set_line(text: &[u8], name: &str, value: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len() + value.len());
    let mut done = false;
    for line in text.lines_with_terminator() {
        match edit(line, name, value) {
            Some(edited) if !done => {
                out.extend_from_slice(&edited);
                done = true;
            }
            _ => out.extend_from_slice(line),
        }
    }
    done.then_some(out)
}

/// Replaces the value in a line of the form `name = ( value )`; `None` for any other line.
fn edit(line: &[u8], name: &str, value: &str) -> Option<Vec<u8>> {
    let rest = line.trim_start().strip_prefix(name.as_bytes())?;
    let rest = rest.trim_start().strip_prefix(b"=")?;
    let inner = rest.trim_start().strip_prefix(b"(")?;
    let open = line.len() - inner.len();
    let close = open + inner.find_byte(b')')?;
    let mut edited = line[..open].to_vec();
    edited.extend_from_slice(format!(" \"{value}\" ").as_bytes());
    edited.extend_from_slice(&line[close..]);
    Some(edited)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn templates() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../share/templates/cfengine")
    }

    fn content() -> PolicyValues {
        PolicyValues {
            policy_host: "m.example.com".into(),
            domain: "example.com".into(),
            domain_list: "*.example.com,*.other.net".into(),
            clients: vec!["c1.example.com".into(), "c2.other.net".into()],
        }
    }

    fn text(made: &[PolicyFile], name: &str) -> String {
        let found = made.iter().find(|made| made.name == name).unwrap();
        String::from_utf8(found.bytes.clone()).unwrap()
    }

    #[test]
    fn missing_files_are_rendered_from_templates() {
        let dir = tempfile::tempdir().unwrap();
        let made = make(&templates(), dir.path(), &content()).unwrap();
        assert_eq!(made.iter().map(|m| m.name).collect::<Vec<_>>(), NAMES);
        assert!(text(&made, "update.conf").contains("policyhost     = ( \"m.example.com\" )"));
        assert!(text(&made, "cfservd.conf").contains("( \"*.example.com,*.other.net\" )"));
        let hosts = text(&made, "cfrun.hosts");
        assert!(hosts.contains("\ndomain = example.com\n"));
        assert!(hosts.ends_with("c1.example.com\nc2.other.net\n"), "{hosts}");
        assert!(made.iter().all(|m| !m.bytes.contains_str("<%") && !m.replaced));
    }

    #[test]
    fn only_one_line_of_existing_files_changes() {
        let dir = tempfile::tempdir().unwrap();
        let mine = "control:\n # policyhost = ( \"x\" )\n policyhost = ( \"old\" ) # here\ncopy:\n /a dest=/b\n";
        fs::write(dir.path().join("cf.main"), mine).unwrap();
        fs::write(
            dir.path().join("cfservd.conf"),
            "control:\n  domain_list=(\"10.1.2.3,*.gone.org\")\n",
        )
        .unwrap();
        fs::write(dir.path().join("cfrun.hosts"), "# mine\nc1 -v\ndomain=example.com\n").unwrap();
        fs::write(dir.path().join("cfagent.conf"), "mine\n").unwrap();

        let made = make(&templates(), dir.path(), &content()).unwrap();
        assert_eq!(text(&made, "cf.main"), mine.replace("\"old\"", "\"m.example.com\""));
        assert_eq!(
            text(&made, "cfservd.conf"),
            "control:\n  domain_list=( \"*.example.com,*.other.net\" )\n"
        );
        assert_eq!(
            text(&made, "cfrun.hosts"),
            "# mine\nc1 -v\ndomain=example.com\nc2.other.net\n"
        );
        assert_eq!(text(&made, "cfagent.conf"), "mine\n");
    }

    #[test]
    fn file_without_the_line_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("update.conf"), "nothing of ours\n").unwrap();
        let made = make(&templates(), dir.path(), &content()).unwrap();
        let update = made.iter().find(|m| m.name == "update.conf").unwrap();
        assert!(update.replaced && update.bytes.contains_str("m.example.com"));
    }
}
