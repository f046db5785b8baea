//! The command line of `csshsetup`.

use std::path::PathBuf;

use clap::value_parser;

use dsau_fanout::fan::trust::TYPES;

/// Options that say how trust is set up.
const ONLY_TO_SET_UP: [&str; 6] = [
    "kex",
    "key_type",
    "no_include",
    "fingerprint",
    "yes_host_keys",
    "new_host_key",
];

#[derive(clap::Args)]
pub(super) struct Options {
    /// Set up the trust of every host with every other, not only of this machine with each
    #[arg(short, long = "round-robin")]
    pub round: bool,
    /// Read the hosts from FILE, one a line
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Log in as this user where the list names none
    #[arg(short = 'l', long, value_name = "USER")]
    pub user: Option<String>,
    /// Give up a host that does not answer [default: 10]
    #[arg(short = 't', long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..))]
    pub connect_timeout: Option<u32>,
    /// Pin a host key that has this fingerprint without asking; may be given again
    #[arg(long, value_name = "SHA256:FP", value_parser = fingerprint)]
    pub fingerprint: Vec<String>,
    /// Pin whatever keys unknown hosts present, without asking; for networks that can be trusted
    #[arg(long)]
    pub yes_host_keys: bool,
    /// Replace the pinned key of a host that was installed anew, after the same question
    #[arg(long)]
    pub new_host_key: bool,
    /// Use the user's key of this type, generating it if it does not exist [default: the existing key]
    #[arg(short = 'T', long, value_name = "TYPE", value_parser = TYPES)]
    pub key_type: Option<String>,
    /// Name of the known_hosts file for new hosts [default: hosts; with -r: members]
    #[arg(short, long, value_name = "NAME", value_parser = group)]
    pub group: Option<String>,
    /// Pin host keys in known_hosts, and leave the configuration of ssh alone
    #[arg(long)]
    pub no_include: bool,
    /// Prefer this key exchange for the hosts of the group; 'default' removes the preference
    #[arg(long, value_name = "ALGORITHM", value_parser = algorithm)]
    pub kex: Option<String>,
    /// With -r: remove the keys of members that are no longer listed, on all members and here
    #[arg(long, requires = "round")]
    pub prune: bool,
    /// Remove what was added, on the hosts and here
    #[arg(long, conflicts_with_all = ONLY_TO_SET_UP, conflicts_with = "prune")]
    pub undo: bool,
    /// Tell for each host why it does or does not work, and what a connection costs; change nothing
    #[arg(long, conflicts_with_all = ONLY_TO_SET_UP, conflicts_with_all = ["undo", "round"])]
    pub check: bool,
    /// With --check: look for the reason on hosts that refuse our key, with a password
    #[arg(long, requires = "check")]
    pub ask_password: bool,
    /// With --check: one JSON object per host, and one per key exchange
    #[arg(long, requires = "check")]
    pub json: bool,
    /// With --undo: remove the entries here even of hosts that cannot be reached
    #[arg(long, requires = "undo")]
    pub forget: bool,
    /// The hosts, as lists: n[1-4], @group
    #[arg(value_name = "HOST")]
    pub lists: Vec<String>,
}

/// Parses a fingerprint. Only the SHA256 form is accepted, because the keys of hosts are compared in that form.
fn fingerprint(text: &str) -> Result<String, String> {
    match text.strip_prefix("SHA256:") {
        Some(rest) if !rest.is_empty() => Ok(text.trim_end_matches('=').to_string()),
        _ => Err("a fingerprint must be SHA256:... as 'ssh-keygen -l' prints it".into()),
    }
}

/// Parses the name of a group. It becomes a file name, so only plain characters are accepted.
fn group(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.len() <= 64 && text.chars().all(plain) {
        Ok(text.to_string())
    } else {
        Err("a group name may contain only letters, digits and . _ -".into())
    }
}

fn algorithm(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "@._-".contains(c);
    if !text.is_empty() && text.len() <= 128 && text.chars().all(plain) {
        Ok(text.to_string())
    } else {
        Err("'ssh -Q kex' lists the key exchanges".into())
    }
}
