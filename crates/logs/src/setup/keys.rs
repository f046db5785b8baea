//! The collector's ssh keys. It starts with one key. If a host refuses its type, as hosts in FIPS mode refuse Ed25519, a key
//! of another type is added.

use std::fs;
use std::process::Command;

use dsau_base::hosts::Host;
use dsau_fanout::ssh::known_hosts::PublicKey;

use super::{HostError, SetupError, Wizard, host};
use crate::Error;
use crate::store::{KEY_TYPES, Store};

/// The output of `clog_host` on each host.
type Outputs = Vec<Result<String, HostError>>;

/// Creates `key` if it is missing, of the first type that ssh-keygen permits.
pub(super) fn create_first(store: &Store) -> Result<(), SetupError> {
    let private = store.config("key");
    let public = store.config("key.pub");
    if private.exists() && public.exists() {
        return Ok(());
    }

    let generate = |kind| {
        let _ = fs::remove_file(&private);
        let mut keygen = Command::new("ssh-keygen");
        host::run(
            keygen
                .args(["-q", "-t", kind, "-N", "", "-C", "clog", "-f"])
                .arg(&private),
        )
    };

    let [best, others @ ..] = KEY_TYPES;
    let mut result = generate(best);
    for kind in others {
        result = result.or_else(|_| generate(kind));
    }
    result?;

    for path in [&private, &public] {
        fs::File::open(path)
            .and_then(|file| file.sync_all())
            .map_err(Error::io("sync", path))?;
    }
    Ok(())
}

fn public_key(store: &Store, name: &str) -> Result<PublicKey, Error> {
    let path = store.config(&format!("{name}.pub"));
    let text = fs::read_to_string(&path).map_err(Error::io("read", &path))?;
    PublicKey::parse(&text).ok_or_else(|| Error::io("read", &path)(std::io::ErrorKind::InvalidData))
}

fn has_type(key: &PublicKey, kind: &str) -> bool {
    key.short_kind().eq_ignore_ascii_case(kind)
}

impl Wizard<'_> {
    /// Authorizes on each host the first of the server's keys that its sshd accepts.
    pub(super) fn authorize(
        &self,
        store: &Store,
        hosts: &[Host],
        member_dir: Option<&str>,
    ) -> Result<Outputs, SetupError> {
        let dir = store.dir().to_string_lossy();
        let key_of_type = |kind| self.on_this_host(&["key", kind, &dir]);
        let allow = |hosts: &[Host], key: &PublicKey| {
            let key = key.to_string();
            let args: Vec<&str> = ["allow", &key].into_iter().chain(member_dir).collect();
            self.on_hosts(hosts, &args)
        };
        let mut first = public_key(store, "key")?;

        // The first key may have been created before this server was put into FIPS mode, which forbids Ed25519. An ECDSA key is used then.
        let is_fips = fs::read(self.paths.at("/proc/sys/crypto/fips_enabled")).is_ok_and(|text| text.starts_with(b"1"));
        if is_fips && has_type(&first, "ed25519") {
            key_of_type("ecdsa")?;
            first = public_key(store, "key-ecdsa")?;
        }

        let mut outputs = allow(hosts, &first);
        // Offer the other types in turn to the hosts that still refuse. `results` are their places in `outputs`.
        for kind in KEY_TYPES.into_iter().filter(|kind| !has_type(&first, kind)) {
            let (refusing, results): (Vec<_>, Vec<_>) = hosts
                .iter()
                .cloned()
                .zip(&mut outputs)
                .filter(|(_, output)| matches!(output, Err(HostError::KeyType(_))))
                .unzip();
            if refusing.is_empty() {
                break;
            }

            // If this server cannot make such a key, the refusal stands.
            if let Ok(output) = key_of_type(kind)
                && let Ok(key) = host::key_in(&output)
            {
                for (result, output) in results.into_iter().zip(allow(&refusing, &key)) {
                    *result = output;
                }
            }
        }
        Ok(outputs)
    }

    /// Authorizes `key` on this system, or another key of the server if sshd refuses its type.
    pub(super) fn authorize_here(&self, server: &Host, key: &PublicKey) -> Result<String, SetupError> {
        let mut result = self.on_this_host(&["allow", &key.to_string()]);
        for kind in KEY_TYPES.into_iter().filter(|kind| !has_type(key, kind)) {
            if let Err(SetupError::Host {
                source: HostError::KeyType(_),
                ..
            }) = result
                && let Some(Ok(output)) = self.on_hosts(std::slice::from_ref(server), &["key", kind]).pop()
                && let Ok(key) = host::key_in(&output)
            {
                result = self.on_this_host(&["allow", &key.to_string()]);
            }
        }
        result
    }

    /// Revokes all keys of the server on the hosts. A host that fails is skipped for the remaining keys.
    pub(super) fn revoke_keys(&self, store: &Store, hosts: &[Host]) -> Result<Outputs, SetupError> {
        let mut outputs: Outputs = hosts.iter().map(|_| Ok(String::new())).collect();
        for name in store.key_names() {
            let key = public_key(store, &name)?.to_string();
            let (pending, results): (Vec<_>, Vec<_>) = hosts
                .iter()
                .zip(&mut outputs)
                .filter(|(_, output)| output.is_ok())
                .map(|(host, result)| (host.clone(), result))
                .unzip();
            for (result, output) in results.into_iter().zip(self.on_hosts(&pending, &["revoke", &key])) {
                *result = output;
            }
        }
        Ok(outputs)
    }
}
