//! Calls a method on another host. The call waits in `rpc_out/SERVER` until that host fetches it. A later run fetches the
//! answer from the `rpc_out` of that host.

use bstr::{BStr, BString, ByteSlice};

use super::method_rule::MethodRule;
use super::peers;
use super::results::{self, PendingCall};
use crate::method_call::bundle::{Call, Reply, RunAs};
use crate::method_call::spool::SpoolDir;
use crate::method_call::{bundle, spool};
use crate::{Job, Promises, Query, Run};
use dsau_transfer::state::Durability;

/// Minutes for the answer, unless `expireafter=` is set. Both hosts must run in that time.
const EXPIRE_AFTER: i64 = 24 * 60;
/// Seconds that a call waits at most: 7 days. The called host remembers the calls that it has answered for the same time.
pub const MAX_WAIT: i64 = 7 * 24 * 3600;

/// Publishes a new call, or looks for the answer to the pending one. Until the answer arrives, the last result counts.
pub fn call_remote(run: &mut Run<'_>, promises: &mut dyn Promises, job: &Job, rule: &MethodRule, host: &BStr) {
    let waiting = results::waiting(run, &rule.key).filter(|waiting| waiting.server.as_bytes() == host.as_bytes());
    // The lock (`IfElapsed`) is set only when the answer arrives, so it never keeps a run from looking for an answer.
    let begun = match waiting {
        Some(_) => promises.begin_unlocked(run, job),
        None => promises.begin(run, job),
    };
    if !begun {
        return results::recall(run, rule);
    }
    run.effects.stays_due(job);

    let result = allowed(run, host).and_then(|()| match &waiting {
        Some(waiting) => fetch(run, rule, host, waiting),
        None => publish_call(run, rule, host).map(|()| None),
    });
    let result = match result {
        Ok(Some(reply)) => {
            if run.query.options.uses_locks() {
                let now = run.query.now.timestamp().as_second();
                run.effects.state.record(rule.key.clone(), now, Durability::Synced);
            }
            super::take(run, job, rule, &reply).map_err(|why| format!("{host}: {why}"))
        }
        Ok(None) => {
            results::recall(run, rule);
            run.effects.left(job);
            Ok(())
        }
        Err(why) => {
            results::recall(run, rule);
            Err(why)
        }
    };
    if let Err(why) = result {
        super::failed(run, job, &why);
    }
    promises.end(run, job);
}

fn allowed(run: &Run<'_>, host: &BStr) -> Result<(), String> {
    if run.effects.called.is_some() {
        return Err(format!(
            "a method cannot call a method on another host ({host}): the answer would arrive after the caller has exited"
        ));
    }
    if peers::listed(&run.query).contains(&peers::qualified(&run.query, host)) {
        Ok(())
    } else {
        Err(format!("{host} is not listed in MethodPeers"))
    }
}

/// Writes the call for the host to fetch.
fn publish_call(run: &mut Run<'_>, rule: &MethodRule, host: &BStr) -> Result<(), String> {
    let shown = rule.shown();
    if run.effects.dry {
        let text = format!("Need to call method {shown} on {host}");
        run.effects.report.say(crate::Level::Silent, text);
        return Ok(());
    }

    let now = run.query.now.timestamp().as_second();
    let minutes = rule.minutes.unwrap_or(EXPIRE_AFTER).min(MAX_WAIT / 60);
    let client = peers::own_name(&run.query);
    let call = Call {
        name: rule.name.clone(),
        file: rule.file.clone(),
        time: now,
        until: now + minutes * 60,
        reply_to: rule.reply_to.clone().unwrap_or_else(|| client.clone()),
        client,
        server: host.to_owned(),
        classes: rule.send.clone(),
        args: rule.args.clone(),
        nonce: super::local::nonce(run),
        // The called host decides as whom the method runs.
        run_as: RunAs::default(),
        chain: Vec::new(),
    };
    let bytes = call.encode();
    if bytes.len() > bundle::LIMIT {
        return Err("its arguments are too large".into());
    }

    let digest = bundle::digest(&bytes);
    let name = spool::file_name(&call.client, &call.server, &call.name, &digest);
    let spool_dir = SpoolDir::open(&spool::outgoing(run.query.paths), true, None)?.of_host(host)?;
    if spool_dir.is_full() {
        return Err(format!("too many calls are queued for {host}"));
    }

    let waiting = PendingCall {
        digest,
        file: name.to_string(),
        server: host.to_string(),
        reply_to: call.reply_to.to_string(),
        until: call.until,
    };
    results::try_change(run, |methods| {
        methods.waiting.retain(|_, waiting| waiting.until + MAX_WAIT > now);
        methods.waiting.insert(rule.key.clone(), waiting);
    })?;
    if let Err(why) = spool_dir.put(name.as_bstr(), &bytes) {
        forget(run, rule)?;
        return Err(why);
    }
    run.effects.report.inform(format_args!(
        "Calling method {shown} on {host}: the call stays in rpc_out until {host} fetches it"
    ));
    Ok(())
}

/// Fetches the answer to a pending call. `None` if it is not there yet.
fn fetch(run: &mut Run<'_>, rule: &MethodRule, host: &BStr, waiting: &PendingCall) -> Result<Option<Reply>, String> {
    let shown = rule.shown();
    if run.effects.dry {
        let text = format!("Need to fetch the answer from {host} for method {shown}");
        run.effects.report.say(crate::Level::Silent, text);
        return Ok(None);
    }
    if waiting.until < run.query.now.timestamp().as_second() {
        forget(run, rule)?;
        take_back(&run.query, host, waiting);
        return Err(format!("{host} did not answer in time (expireafter=)"));
    }

    let name = spool::reply_name(waiting.file.as_bytes().as_bstr());
    let dir = peers::left_for(&run.query, waiting.reply_to.as_bytes().as_bstr());
    let Some(bytes) = peers::fetch_file(run, host, &dir, name.as_bstr())? else {
        run.effects
            .report
            .verbose(format_args!("{host} has not answered method {shown} yet"));
        return Ok(None);
    };

    let reply = Reply::decode(&bytes).map_err(|why| format!("answer from {host} rejected: {why}"))?;
    if reply.call != waiting.digest || reply.name != rule.name {
        return Err(format!("answer from {host} rejected: it belongs to another call"));
    }

    // The call is forgotten before its answer is used, so that the answer is never used twice.
    forget(run, rule)?;
    take_back(&run.query, host, waiting);
    run.effects
        .report
        .verbose(format_args!("{host} has answered method {shown}"));
    Ok(Some(reply))
}

fn forget(run: &mut Run<'_>, rule: &MethodRule) -> Result<(), String> {
    results::try_change(run, |methods| {
        methods.waiting.remove(&rule.key);
    })
}

/// Removes the call from `rpc_out`.
fn take_back(query: &Query<'_>, host: &BStr, waiting: &PendingCall) {
    let name = BString::from(waiting.file.as_str());
    let spool_dir = SpoolDir::open(&spool::outgoing(query.paths), false, None).and_then(|dir| dir.of_host(host));
    if let Ok(spool_dir) = spool_dir {
        spool_dir.remove(name.as_bstr());
    }
}
