//! The certificate database of corosync-qdevice(8), which each node builds from the applied configuration.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::programs::run;
use crate::applied::Certificate;
use dsau_base::sys::Paths;

const DATABASE: &str = "/etc/corosync/qdevice/net/nssdb";
/// The file that marks a database as built by dsau. It holds the digest of the certificate in that database.
const STAMP: &str = "dsau";

fn digest(certificate: &Certificate) -> String {
    let content = format!("{} {}", certificate.authority, certificate.bundle);
    STANDARD.encode(ring::digest::digest(&ring::digest::SHA256, content.as_bytes()))
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Makes the database hold this certificate; without one, removes the database that dsau has built. Returns whether it has changed.
pub(super) fn install(paths: &Paths, certificate: Option<&Certificate>) -> Result<bool, String> {
    let database = paths.at(DATABASE);
    let installed = fs::read_to_string(database.join(STAMP)).ok();
    if installed == certificate.map(digest) {
        return Ok(false);
    }

    let replace = || {
        let new = certificate
            .map(|certificate| build(&database, certificate))
            .transpose()?;
        // A database that dsau did not build is kept under another name.
        if installed.is_none() && database.exists() {
            fs::rename(&database, database.with_extension("before-dsau"))?;
        }
        remove(&database)?;
        new.map_or(Ok(()), |new| fs::rename(new, &database))
    };
    replace().map_err(|error| format!("cannot replace {}: {error}", database.display()))?;
    Ok(true)
}

/// Builds a new database beside the one in use.
fn build(database: &Path, certificate: &Certificate) -> io::Result<PathBuf> {
    let new = database.with_extension("new");
    remove(&new)?;
    if let Some(parent) = new.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::DirBuilder::new().mode(0o700).create(&new)?;

    let decode_into = |name: &str, content: &str| {
        let path = new.join(name);
        fs::write(&path, STANDARD.decode(content).map_err(io::Error::other)?)?;
        io::Result::Ok(path.to_string_lossy().into_owned())
    };
    let authority = decode_into("ca.crt", &certificate.authority)?;
    let bundle = decode_into("cluster.p12", &certificate.bundle)?;
    let directory = new.to_string_lossy();
    let steps: [(&str, &[&str]); 3] = [
        ("certutil", &["-N", "--empty-password"]),
        ("certutil", &["-A", "-t", "CT,c,c", "-n", "QNet CA", "-i", &authority]),
        ("pk12util", &["-i", &bundle, "-W", ""]),
    ];
    for (program, args) in steps {
        run(program, &[args, &["-d", &directory]].concat()).map_err(io::Error::other)?;
    }
    fs::remove_file(bundle)?;
    fs::write(new.join(STAMP), digest(certificate))?;

    // The stamp must not survive a power cut without the files.
    for entry in fs::read_dir(&new)? {
        fs::File::open(entry?.path())?.sync_all()?;
    }
    Ok(new)
}
