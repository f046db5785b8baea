//! Calls a method on this machine: writes the call to `rpc_in`, runs `cfagent -Z DIGEST`, and reads the answer.

use std::time::{Duration, SystemTime};

use bstr::{BString, ByteSlice};

use super::method_rule::MethodRule;
use crate::actions::{services, users};
use crate::method_call::bundle::{Call, MAX_DEPTH, Reply};
use crate::method_call::spool::SpoolDir;
use crate::method_call::{AgentId, Called, Watched, bundle, spool};
use crate::{Query, Run};
use dsau_base::sys::process::{self, Argv, Command};

/// The default time limit in minutes.
const EXPIRE_AFTER: i64 = 120;

/// Calls the method of a rule, and returns its answer. `None` in a dry run if `rpc_in` does not exist yet.
pub(crate) fn call(run: &mut Run<'_>, rule: &MethodRule) -> Result<Option<Reply>, String> {
    let shown = rule.shown();
    if run.effects.dry {
        run.effects.report.inform(format_args!("Need to call method {shown}"));
        if !spool::incoming(run.query.paths).exists() {
            return Ok(None);
        }
    } else {
        run.effects.report.inform(format_args!("Calling method {shown}"));
    }

    let chain = run.effects.called.as_ref().map_or_default(|called| called.chain());
    let call = Call {
        name: rule.name.clone(),
        file: file_of(&run.query, rule),
        time: run.query.now.timestamp().as_second(),
        until: until(run, rule),
        classes: rule.send.clone(),
        args: rule.args.clone(),
        chain: check_recursion(chain, rule)?,
        nonce: nonce(run),
        run_as: rule.run_as.clone(),
        ..Call::default()
    };
    execute(run, &call).map(Some)
}

/// Passes a call to a new agent through `rpc_in`, and returns the checked answer.
pub(crate) fn execute(run: &mut Run<'_>, call: &Call) -> Result<Reply, String> {
    let spool_dir = SpoolDir::open(&spool::incoming(run.query.paths), true, None)?;
    let bytes = call.encode();
    if bytes.len() > bundle::LIMIT {
        return Err("its arguments are too large".into());
    }

    let digest = bundle::digest(&bytes);
    // A call from this machine has no client.
    let client = if call.client.is_empty() {
        &b"localhost"[..]
    } else {
        &call.client
    };
    let name = spool::file_name(client, b"localhost", &call.name, &digest);
    // The method is another process. Record what it must know of the accounts and services here, and lend it their journals.
    users::announce_sources(run);

    let id = run.agent_id().call(&call.name, &call.args);
    // `true` says that the method is due, so it will record its claims on accounts anew.
    users::note_call(run, &id, true);
    services::note_call(run, id);
    services::publish_rules(run);

    let undo = run.effects.state.undo();
    let watched = Watched::lend(&spool_dir, &digest, &undo, run.effects.dry)?;
    let begun = SystemTime::now();
    let result = spool_dir
        .put(name.as_bstr(), &bytes)
        .and_then(|()| start(run, call, &digest));
    watched.take_back(&spool_dir, &undo);
    if !run.effects.dry {
        services::watch_after_method(run, begun);
    }

    // The files are removed even after a failure.
    let answer = spool_dir.read(spool::reply_name(name.as_bstr()).as_bstr());
    spool_dir.remove(name.as_bstr());
    spool_dir.remove(spool::reply_name(name.as_bstr()).as_bstr());
    result?;
    let reply = answer.map_err(|error| format!("it returned no answer: {error}"))?;
    let reply = Reply::decode(&reply).map_err(|why| format!("its answer is incomplete: {why}"))?;
    if reply.call != digest || reply.name != call.name {
        return Err("its answer belongs to another call".into());
    }
    Ok(reply)
}

/// The path of the policy file.
pub fn file_of(query: &Query<'_>, rule: &MethodRule) -> BString {
    use crate::BytesPath;
    let path = query.machine.modules().join(rule.file.as_path());
    path.into_os_string().into_encoded_bytes().into()
}

/// The time limit, in seconds since the epoch; never later than that of the caller.
pub fn until(run: &Run<'_>, rule: &MethodRule) -> i64 {
    let setting = run
        .query
        .get("ExpireAfter")
        .and_then(|text| text.to_str().ok()?.trim().parse().ok());
    let minutes = rule.minutes.or(setting).unwrap_or(EXPIRE_AFTER).clamp(1, 999_999);
    let own = jiff::Timestamp::now().as_second() + minutes * 60;
    run.effects
        .called
        .as_ref()
        .map_or(own, |called| called.until().min(own))
}

/// Refuses a method that calls itself, directly or through others.
pub(crate) fn check_recursion(chain: Vec<BString>, rule: &MethodRule) -> Result<Vec<BString>, String> {
    let way = || bstr::join(" calls ", &chain).to_str_lossy().into_owned();
    if chain.contains(&rule.name) {
        return Err(format!("{} calls {}: infinite recursion", way(), rule.name));
    }
    if chain.len() >= MAX_DEPTH {
        return Err(format!("{}: methods are nested more than {MAX_DEPTH} deep", way()));
    }
    Ok(chain)
}

/// Gives each call its own digest.
pub fn nonce(run: &mut Run<'_>) -> BString {
    use dsau_policy::World;
    let mut half = || format!("{:016x}", run.query.machine.random(0, u64::MAX));
    (half() + &half()).into()
}

/// Runs the agent of the method until it ends, with the options of this run.
fn start(run: &mut Run<'_>, call: &Call, digest: &str) -> Result<(), String> {
    let mut argv = run.query.options.program.clone();
    if argv.is_empty() {
        return Err("cannot find the agent's own executable".into());
    }
    argv.extend(["-Z".into(), digest.into(), "-q".into(), "-x".into()]);

    let levels = run.effects.report.levels;
    let options = run.query.options;
    for (on, switch) in [
        (run.effects.dry, "-n"),
        (levels.verbose, "-v"),
        (run.effects.report.shows(crate::Level::Inform), "-I"),
        (levels.silent, "-S"),
        (levels.no_warnings, "-w"),
        (options.no_locks, "-K"),
        (options.no_modules, "-M"),
        (options.diff, "--diff"),
    ] {
        if on {
            argv.push(switch.into());
        }
    }

    let seconds = call.until - jiff::Timestamp::now().as_second();
    let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0);
    let Some(seconds) = seconds else {
        return Err("its time limit has already expired".into());
    };

    let mut command = Command::new(Argv::Direct(argv));
    let id = run.agent_id().call(&call.name, &call.args);
    command.env = vec![
        (Called::PUSHED.into(), run.is_pushed().to_string().into()),
        (Called::RUN.into(), run.id().into()),
        (AgentId::VARIABLE.into(), id.to_string().into()),
    ];
    command.timeout = Some(Duration::from_secs(seconds));

    let report = &mut run.effects.report;
    // The called agent has already put the prefix before its lines.
    let outcome = process::run(&command, &mut |line| report.bare(crate::Level::Error, line));
    match outcome {
        Err(error) => Err(format!("it cannot be started: {error}")),
        Ok(outcome) if outcome.timed_out => Err(format!("it timed out after {seconds} s")),
        Ok(outcome) if outcome.status == i32::from(Called::UNRECORDED) => {
            // The method has made changes that its logs lack, and has printed their paths itself. That makes the run fail, but not this
            // promise.
            run.effects.undo().count_unrecorded();
            run.effects
                .failed(&call.name, "its changes were not recorded", &[] as &[&str]);
            Ok(())
        }
        Ok(outcome) if outcome.status != 0 => Err(format!("it ended with status {}", outcome.status)),
        Ok(_) => Ok(()),
    }
}
