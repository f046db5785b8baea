//! The steps on a client that find out which route works, and that set up the route ssh.

use std::net::{IpAddr, SocketAddr};

use bstr::ByteSlice;

use super::client::{ClientStep, call, simple_step, to_words};
use super::scripts;
use crate::error::ClientError;
use dsau_fanout::ssh::known_hosts;
use dsau_transfer::keys::PublicKey;

/// The values of the lines that begin with this keyword.
pub(crate) fn values<'a>(output: &'a [u8], keyword: &'a str) -> impl Iterator<Item = &'a str> {
    output
        .lines()
        .filter_map(move |line| line.to_str().ok()?.strip_prefix(keyword)?.strip_prefix(' '))
}

/// What a login to an sshd needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sshd {
    /// Each as `TYPE BASE64`.
    pub host_keys: Vec<String>,
    /// The type for ssh-keygen(1) of the user keys that it accepts.
    pub key_type: &'static str,
}

impl Sshd {
    pub fn parse(output: &[u8]) -> Sshd {
        let named = values(output, "key-type").next();
        Sshd {
            host_keys: values(output, "host-key")
                .filter_map(known_hosts::PublicKey::parse)
                .map(|key| key.to_string())
                .collect(),
            key_type: ["ecdsa", "rsa"]
                .into_iter()
                .find(|kind| named == Some(kind))
                .unwrap_or("ed25519"),
        }
    }
}

/// What a client says about itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub name: String,
    pub key: Option<PublicKey>,
    /// False below `DSAU_ROOT`, where the following fields are empty.
    pub has_port: bool,
    /// It is set up for the route ssh.
    pub is_linked: bool,
    /// The two ends of this login, as the client sees them.
    pub source: Option<IpAddr>,
    pub destination: Option<SocketAddr>,
    pub sshd: Sshd,
}

pub(crate) fn survey(host: &str) -> ClientStep<Survey> {
    simple_step(
        "checking the system",
        call(host, scripts::SURVEY, Vec::new(), b""),
        |output| {
            let value = |keyword| values(&output.stdout, keyword).next();
            // The form is `CLIENT_ADDRESS CLIENT_PORT SERVER_ADDRESS SERVER_PORT`.
            let connection = Vec::from_iter(value("connection").unwrap_or_default().split(' '));
            let address = |at: usize| Some(connection.get(at)?.parse::<IpAddr>().ok()?.to_canonical());
            let port = connection.get(3).and_then(|port| port.parse().ok());
            Ok(Survey {
                name: value("name").unwrap_or_default().into(),
                key: PublicKey::from_pem(&output.stdout),
                has_port: value("has-port").is_some(),
                is_linked: value("linked").is_some(),
                source: address(0),
                destination: address(2).zip(port).map(SocketAddr::from),
                sshd: Sshd::parse(&output.stdout),
            })
        },
    )
}

/// Where a client has looked for the master.
#[derive(Clone, Debug)]
pub(crate) struct MasterProbe {
    /// The addresses to which the client resolves the name of the master.
    pub resolved: Vec<IpAddr>,
    /// The first address at which the key of the master has answered.
    pub answer: Option<IpAddr>,
    /// The key of the client.
    pub key: PublicKey,
}

/// Where a client is to look for the master.
pub(crate) struct Search<'a> {
    pub name: &'a str,
    pub key: &'a PublicKey,
    /// The address that the administrator has named. No other is tried then.
    pub only: Option<IpAddr>,
    /// The addresses to try after those of the name.
    pub others: Vec<IpAddr>,
}

/// With `answers`, the client then answers probes until [`stop_answering`].
pub(crate) fn probe_master(host: &str, search: &Search<'_>, answers: bool) -> ClientStep<MasterProbe> {
    let mut args = vec![
        search.name.to_string(),
        search.only.map_or_default(|address| address.to_string()),
        if answers { "yes" } else { "no" }.into(),
    ];
    args.extend(to_words(&search.others));
    let call = call(host, scripts::PROBE_MASTER, args, search.key.pem().as_bytes());
    simple_step("looking for the master", call, |output| {
        let addresses = |keyword| values(&output.stdout, keyword).filter_map(|word| word.parse().ok());
        Ok(MasterProbe {
            resolved: addresses("resolves").collect(),
            answer: addresses("answers").next(),
            key: PublicKey::from_pem(&output.stdout).ok_or(ClientError::BadKey)?,
        })
    })
}

pub(crate) fn stop_answering(host: &str) -> ClientStep<()> {
    let call = call(host, scripts::STOP_ANSWERING, Vec::new(), b"");
    simple_step("ending the test of its port", call, |_| Ok(()))
}

/// Lets a key start the relay, or no key if it is empty. The result says whether sshd had to be told to admit the account.
pub(crate) fn authorize_link(host: &str, public_key: &str) -> ClientStep<bool> {
    let call = call(host, scripts::AUTHORIZE_LINK, vec![public_key.into()], b"");
    simple_step("setting up the route ssh", call, |output| {
        Ok(output.stdout.lines().any(|line| line == b"admitted"))
    })
}

/// Gives the account of links on a jump host these lines of authorized keys, which have these keys.
pub(crate) fn allow_jumps(host: &str, lines: String, keys: String) -> ClientStep<()> {
    let call = call(host, scripts::JUMP, vec!["allow-link".into(), lines, keys], b"");
    simple_step("adding the keys of links", call, |_| Ok(()))
}

pub(crate) fn revoke_jumps(host: &str, keys: String) -> ClientStep<()> {
    let call = call(
        host,
        scripts::JUMP,
        vec!["revoke-link".into(), String::new(), keys],
        b"",
    );
    simple_step("removing the keys of links", call, |_| Ok(()))
}

/// Logs in from a member of the cluster with the record of a link, which is JSON.
pub(crate) fn check_link(node: &str, record: &[u8]) -> ClientStep<()> {
    simple_step("the login", call(node, scripts::CHECK_LINK, Vec::new(), record), |_| {
        Ok(())
    })
}
