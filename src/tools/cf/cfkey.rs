//! `cfkey`: creates, shows and checks the key pair of this host.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Args};

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::sys::Paths;
use dsau_transfer::keys::{KeyError, KeyStore, PublicKey};

pub static TOOL: Tool = Tool {
    name: "cfkey",
    about: "Create, show and check the key pair of this host",
    section: 8,
    place: InstallDir::Sbin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Use BASE.priv and BASE.pub instead of ppkeys/localhost; with -p also one public key file
    #[arg(short, long, value_name = "BASE")]
    file: Option<PathBuf>,
    /// Print the fingerprint of the public key
    #[arg(short, long)]
    print: bool,
    /// Check that the private and the public key match, and that their modes and owners are right
    #[arg(long, conflicts_with = "print")]
    check: bool,
    /// Say nothing when all is well
    #[arg(short = 'w', long)]
    quiet: bool,
}

fn add_options(command: clap::Command) -> clap::Command {
    let version = Arg::new("version")
        .short('V')
        .long("version")
        .action(ArgAction::Version);
    Options::augment_args(command)
        .disable_version_flag(true)
        .arg(version.help("Print the version"))
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let Options {
        file: base_option,
        print,
        check,
        quiet,
    } = crate::tools::options(&TOOL, args)?;
    let store = KeyStore::at(Paths::from_env().ppkeys());
    let base = base_option.clone().unwrap_or_else(|| store.local());
    if print {
        let key = public(&base)?;
        print_line(&key.fingerprint())
    } else if check {
        let key = KeyStore::check(&base).map_err(report)?;
        if quiet {
            return Ok(Exit::Done);
        }
        print_line(&format!(
            "{}: key pair is in order, {}",
            base.display(),
            key.fingerprint()
        ))
    } else {
        if base_option.is_none() {
            store.prepare().map_err(|e| Fail::new(Exit::Failed, e))?;
        }
        let key = KeyStore::create(&base).map_err(creation_failed)?;
        if quiet {
            return Ok(Exit::Done);
        }
        print_line(&format!(
            "Made {}.priv and {}.pub, {}",
            base.display(),
            base.display(),
            key.public().fingerprint()
        ))
    }
}

fn print_line(line: &str) -> Result<Exit, Fail> {
    let mut out = Out::stdout();
    out.line(line)
        .and_then(|()| out.flush())
        .map(|()| Exit::Done)
        .map_err(|e| Fail::new(Exit::Failed, "cannot write to standard output").because(e))
}

/// If the key exists already, the message is printed here, without the name of the program, as cfengine 2 prints it.
fn creation_failed(error: KeyError) -> Fail {
    match error {
        KeyError::Exists(_) => {
            stderr_line(&error.to_string());
            Fail::silent(Exit::Failed)
        }
        other => Fail::new(Exit::Failed, other),
    }
}

/// Prints all errors but the last, which is returned.
fn report(mut faults: Vec<KeyError>) -> Fail {
    let last = faults.pop();
    for fault in faults {
        stderr_line(&format!("cfkey: {fault}"));
    }
    match last {
        Some(fault @ KeyError::Missing(_)) => {
            Fail::new(Exit::Failed, fault).hint("cfkey without options creates a key pair")
        }
        Some(fault) => Fail::new(Exit::Failed, fault),
        None => Fail::silent(Exit::Failed),
    }
}

/// Reads a public key. `base` is the base name of a key pair, or a public key file such as `root-10.0.0.1.pub`.
fn public(base: &Path) -> Result<PublicKey, Fail> {
    let mut file = base.as_os_str().to_os_string();
    if base.extension().is_none_or(|end| end != "pub") {
        file.push(".pub");
    }
    let file = PathBuf::from(file);
    let bad = |why: String| Fail::new(Exit::Failed, format!("cannot read {}", file.display())).because(why);
    let text = std::fs::read(&file).map_err(|e| bad(e.to_string()))?;
    PublicKey::from_pem(&text).ok_or_else(|| bad("it is not an Ed25519 public key in PEM format".to_string()))
}
