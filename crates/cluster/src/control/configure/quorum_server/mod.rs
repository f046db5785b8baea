//! A new or changed quorum server: its certificate for the cluster, and the wait for its vote.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use crate::applied::{Applied, Certificate};
use crate::configuration::Configuration;
use crate::control::Progress;
use crate::control::change::Reconfiguration;
use crate::control::error::ControlError;
use crate::control::survey::Survey;
use crate::engine::{Engine, EngineState, run_program};
use crate::files::shell_quote;
use crate::node::protocol::Request;
use crate::node::{ClusterNodes, Member, root_ssh};
use dsau_base::hosts::Host;
use dsau_base::sys::wait;

/// How long the server may take to issue a certificate.
const ISSUE: Duration = Duration::from_secs(60);
/// How long the nodes may take to get its vote.
const VOTE: Duration = Duration::from_secs(30);

fn server_of(configuration: &Configuration) -> Option<&str> {
    Some(&configuration.cluster.quorum_server.as_ref()?.host)
}

/// Drops a certificate that was issued by another server, or for another name.
pub(super) fn drop_foreign_certificate(applied: &mut Applied, configuration: &Configuration) {
    applied.certificate.take_if(|certificate| {
        Some(&*certificate.server) != server_of(configuration) || certificate.cluster != *configuration.cluster.name
    });
}

/// Whether the server does not know the cluster by this name yet.
fn is_new(change: &Reconfiguration) -> bool {
    let after = &change.after.1;
    let before = change.before.as_ref().map(|(_, before)| before);
    before.is_none_or(|before| server_of(before) != server_of(after) || before.cluster.name != after.cluster.name)
}

/// Runs `issue.sh` on the server. Returns its output and, if it has failed, the reason.
fn ask_server(server: &str, cluster: &str, authority: &str) -> (String, Option<String>) {
    let cluster = shell_quote(cluster);
    let authority = shell_quote(authority);
    let script = format!("cluster={cluster} authority={authority}\n{}", include_str!("issue.sh"));
    let run = || {
        let host = Host::named(server).map_err(|error| error.to_string())?;
        let argv = root_ssh().launch(&host, &[OsString::from("/bin/sh")]).argv;
        let words: Vec<_> = argv.iter().filter_map(|word| word.to_str()).collect();
        let (program, args) = words.split_first().ok_or("cannot run ssh")?;
        run_program(Path::new(program), args, &script, ISSUE)
            .map_err(|error| error.to_string())?
            .ok_or_else(|| "timed out".to_string())
    };

    match run() {
        Ok(output) if output.status == 0 => (output.stdout, None),
        Ok(output) => {
            let last_line = output.stderr.lines().map(str::trim).rfind(|line| !line.is_empty());
            let why = dsau_base::log::clean(last_line.unwrap_or("no error message"));
            (output.stdout, Some(why.trim_end_matches('.').to_string()))
        }
        Err(why) => (String::new(), Some(why)),
    }
}

/// Gets a certificate from the quorum server if the cluster has none, or if the server has a new certificate authority.
/// Root must be able to log in to the server over ssh. If that login fails, a new server is used without TLS.
pub(super) fn prepare(nodes: &ClusterNodes, survey: &Survey, change: &mut Reconfiguration) -> Result<(), ControlError> {
    let is_new = is_new(change);
    let (applied, after) = &mut change.after;
    let Some(server) = server_of(after).map(String::from) else {
        return Ok(());
    };

    let cluster = after.cluster.name.to_string();
    let known_authority = applied.certificate.as_ref().map_or("", |old| &old.authority);
    let (output, failure) = ask_server(&server, &cluster, known_authority);
    // The server already has a client with this cluster name. If none of our nodes runs Corosync, that must be another cluster.
    if is_new && output.lines().any(|line| line == "taken") && survey.nodes.iter().all(|info| !info.corosync) {
        return Err(ControlError::NameTaken { server, cluster });
    }

    let has_vote = |member: &Member| Engine::new(member).server_connection().is_some_and(|now| now.is_voting);
    let value = |key: &str| Some(output.lines().find_map(|line| line.strip_prefix(key))?.to_string());
    // The script prints a new certificate as the two lines `authority BASE64` and `bundle BASE64`.
    let issued = value("authority ").zip(value("bundle "));
    match (failure, issued) {
        // The script has failed on a server that is new to the cluster.
        (Some(why), ..) if is_new => log::warn!(
            "the quorum server {server} is used without TLS, because no certificate could be obtained over ssh: {why}; \
             run 'csshsetup {server}', and apply the cluster file again"
        ),
        // For a known server, a failure of ssh matters only if the server does not vote: its certificate may be the cause.
        (Some(why), ..) if applied.certificate.is_some() && !nodes.members.iter().any(has_vote) => log::warn!(
            "cannot check the certificate of the quorum server {server} over ssh: {why}; \
             if it was reinstalled, run 'csshsetup --new-host-key {server}', and apply the cluster file again"
        ),
        (None, Some((authority, bundle))) => {
            applied.certificate = Some(Certificate {
                server,
                cluster,
                authority,
                bundle,
            });
        }
        _ => {}
    }
    Ok(())
}

/// Whether the server or the certificate changes, so that the nodes have to connect anew.
pub(super) fn is_changed(change: &Reconfiguration) -> bool {
    let (applied, after) = &change.after;
    let is_other = |(old, before): &(Applied, Configuration)| {
        server_of(before) != server_of(after) || old.certificate != applied.certificate
    };
    change.before.as_ref().is_some_and(is_other)
}

/// Has the nodes connect to the server that their files name. Errors are ignored: a node that fails connects by itself within
/// seconds.
pub(super) fn reconnect(nodes: &ClusterNodes) {
    let _ = nodes.ask_all(&Request::FollowQuorumServer);
}

/// Waits until the server votes on each connected node that is running.
pub(super) fn await_vote(
    nodes: &ClusterNodes,
    state: &EngineState,
    (applied, configuration): &(Applied, Configuration),
    say: Progress<'_>,
) -> Result<(), ControlError> {
    reconnect(nodes);
    let Some(server) = server_of(configuration) else {
        return Ok(());
    };

    say(&format!("Waiting for the vote of the quorum server {server}."));
    // The vote must come from the new server, over a connection with the new TLS setting.
    let lacks_vote = |member: &&Member| {
        let connection = || Engine::new(*member).server_connection();
        state.node(&member.name).is_some_and(|node| node.online)
            && !connection().is_some_and(|now| {
                now.is_voting && now.host == server && now.requires_tls == applied.certificate.is_some()
            })
    };
    let first_without_vote = || nodes.members.iter().find(lacks_vote);
    match wait::poll(VOTE, Duration::from_millis(300), first_without_vote, Option::is_none) {
        None => Ok(()),
        Some(member) => Err(ControlError::NoVote {
            server: server.to_string(),
            node: member.name.clone(),
        }),
    }
}
