//! `ccp --tree`: some hosts, the relays, pass the files on, so that the uplink of this machine is not the limit. This
//! machine still compares digests with every host and sends what a relay did not deliver correctly.

use bstr::{BStr, ByteSlice};

use super::{Options, Recipient, TOOL, deliver};
use crate::tools::fan::output::OutputSink;
use crate::tools::fan::targets::Targets;
use dsau_base::diag::{Fail, stderr_line};
use dsau_base::hosts::Host;
use dsau_fanout::fan::{self, Input, Job, Report, StopSignals};
use dsau_fanout::ssh;

/// The script of a relay. Arguments: hosts, connect time-out, user or empty, options, name of the source, target, sources.
/// The last three are encoded for printf %b.
const RELAY_SCRIPT: &str = r#"command -v ccp >/dev/null || { echo "there is no ccp" >&2; exit 127; }
hosts=$1 wait=$2 user=$3 options=$4
name=$(printf %b. "$5")
target=$(printf %b. "$6")
shift 6
for n do
    shift
    n=$(printf %b. "$n")
    set -- "$@" "${n%.}"
done
case ${name%.} in ?*) set -- --source-name "${name%.}" -- "$@" ;; *) set -- -- "$@" ;; esac
case $user in ?*) set -- -l "$user" "$@" ;; esac
exec ccp $options --no-mux -t "$wait" -w "$hosts" "$@" "${target%.}"
"#;

/// Bytes of a relay's output that are kept.
const MAX_RELAY_OUTPUT: usize = 64 * 1024;

/// The number of relays. `None` if this machine copies to all hosts itself, as it does without `--tree`.
pub(super) fn relays(options: &Options, targets: &Targets, target: &BStr, recipients: &[Recipient]) -> Option<usize> {
    let hosts = recipients.len();
    // `--tree` without a number takes the square root, so that each relay serves about as many hosts as this machine does.
    let relays = options.tree?.map_or_else(|| hosts.isqrt(), |relays| relays as usize);
    let user = |recipient: &Recipient| targets.login(&recipient.host).user.or(targets.ssh.user.clone());
    let first_user = user(recipients.first()?);

    // A relay must write exactly what this machine would write. So all hosts need the same login. A relative target lies in the home
    // of that user, who must therefore be named. And a directory is not relayed, because the relay may have files of its own in it.
    let has_one_user = recipients.iter().all(|recipient| user(recipient) == first_user);
    let has_definite_target = first_user.is_some() || target.starts_with(b"/");
    let can_relay = has_one_user && has_definite_target && !options.recursive;
    (can_relay && relays < hosts).then_some(relays)
}

/// Copies to the relays, lets them pass the files on, then checks and completes the other hosts.
pub(super) fn run(
    options: &Options,
    targets: &Targets,
    target: &BStr,
    recipients: &[Recipient],
    relays: usize,
    stop: &StopSignals,
    sink: &mut OutputSink,
) -> Result<Vec<Report>, Fail> {
    let (relay_hosts, rest) = recipients.split_at(relays);
    let mut reports = deliver(targets, relay_hosts, 0, None, stop, sink)?;
    // The indices of the relays that have received the files.
    let ready: Vec<usize> = (0..reports.len())
        .filter(|&index| reports[index].state.is_ok())
        .collect();
    if !ready.is_empty() && stop.signal().is_none() {
        pass_on(options, targets, target, recipients, relays, &ready, stop);
    }
    reports.extend(deliver(targets, rest, relays, None, stop, sink)?);
    Ok(reports)
}

/// Divides the other hosts among the relays that have the files (`ready`), and runs `ccp` on each of these relays.
fn pass_on(
    options: &Options,
    targets: &Targets,
    target: &BStr,
    recipients: &[Recipient],
    relays: usize,
    ready: &[usize],
    stop: &StopSignals,
) {
    let rest = &recipients[relays..];
    let mut shares: Vec<Vec<&Host>> = vec![Vec::new(); ready.len()];
    for (index, Recipient { host, .. }) in rest.iter().enumerate() {
        shares[index % ready.len()].push(host);
    }

    // The job of one relay runs `RELAY_SCRIPT` for its share of the hosts.
    let relay_options = if options.preserve { "-p" } else { "" };
    let wait = targets.ssh.connect_seconds.to_string();
    let job = |(&index, share): (&usize, &Vec<&Host>)| {
        let Recipient { host, upload, .. } = &recipients[index];
        let list = share
            .iter()
            .map(|host| targets.login(host).destination(host).to_string())
            .collect::<Vec<_>>()
            .join(",");
        let names: Vec<&BStr> = upload.sources().map(|name| name.as_bstr()).collect();
        // Whether the target is the name of the copy, and not a directory that it went into.
        let is_renamed = upload.outcome(index).named;
        // The paths on the relay. On the other hosts each source keeps its own name.
        let sources: Vec<Vec<u8>> = if is_renamed {
            vec![target.to_vec()]
        } else {
            names
                .iter()
                .map(|name| [target.as_bytes(), b"/", name].concat())
                .collect()
        };

        // A renamed copy has lost its name on the relay, which therefore gets it as `--source-name`. Empty means no such option.
        let name: &[u8] = if is_renamed {
            names.first().map_or(b"", |name| name)
        } else {
            b""
        };
        let user = targets.ssh.user.as_deref().unwrap_or_default();
        let mut arguments: Vec<&[u8]> = vec![
            list.as_bytes(),
            wait.as_bytes(),
            user.as_bytes(),
            relay_options.as_bytes(),
            name,
            target.as_bytes(),
        ];
        arguments.extend(sources.iter().map(Vec::as_slice));
        targets.job(
            host,
            &ssh::multiline_script(RELAY_SCRIPT, &arguments).into(),
            Input::Nothing,
        )
    };
    let jobs: Vec<Job> = ready
        .iter()
        .zip(&shares)
        .filter(|(_, share)| !share.is_empty())
        .map(job)
        .collect();
    let answers = match fan::collect(&jobs, &targets.options, Some(stop), MAX_RELAY_OUTPUT) {
        Ok(answers) => answers,
        Err(error) => return stderr_line(&format!("{}: cannot relay between hosts: {error}", TOOL.name)),
    };

    for (answer, &index) in answers.iter().zip(ready) {
        if answer.report.state.is_ok() || stop.signal().is_some() {
            continue;
        }
        let message = answer.err.lines().next().unwrap_or_default().as_bstr();
        let label = &recipients[index].label;
        stderr_line(&format!(
            "{}: {label}: could not relay to all of its hosts ({}{}{message}); sending to the rest directly",
            TOOL.name,
            answer.report.state,
            if message.is_empty() { "" } else { ": " },
        ));
    }
}
