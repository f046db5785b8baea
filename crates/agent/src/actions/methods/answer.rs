//! Calls from other hosts: fetches those of each of `MethodPeers`, and runs them as the rule of this host says. A call is
//! recorded before it runs, so it runs at most once.

use bstr::{BStr, BString, ByteSlice};

use super::method_rule::MethodRule;
use super::remote::MAX_WAIT;
use super::{local, peers, results};
use crate::method_call::bundle::{Call, Reply};
use crate::method_call::spool::SpoolDir;
use crate::method_call::{bundle, spool};
use crate::{Job, Outcome, Promises, Run};

/// The limit of recorded calls. When it is reached, no further call is answered.
const MAX_ANSWERED: usize = 100_000;
/// Seconds that the clocks of two hosts may differ.
const SKEW: i64 = 3600;
/// The number of characters of an error that are sent back.
const MAX_ERROR: usize = 500;

/// Runs a promise whose method is called by other hosts. The promise is never locked. `own_name` is the name of this host in `server=`.
pub fn serve_call(run: &mut Run<'_>, promises: &mut dyn Promises, job: &Job, rule: &MethodRule, own_name: &BStr) {
    if !promises.begin_unlocked(run, job) {
        return;
    }

    let peers: Vec<BString> = peers::listed(&run.query);
    // A list among the arguments expands the rule to several promises. The callers bring their own arguments, so only the first one
    // serves them. A policy that is itself running as a method serves nobody.
    let is_further_expansion = job.id.1 > 0;
    if is_further_expansion || run.effects.called.is_some() {
        run.effects.left(job);
        return promises.end(run, job);
    }
    if peers.is_empty() {
        run.effects
            .report
            .verbose("MethodPeers is empty, so no host may call methods here");
    }

    for peer in peers.iter().map(|peer| peer.as_bstr()) {
        if peers::is_own_name(&run.query, peer) {
            continue;
        }
        if let Err(why) = serve_peer(run, job, rule, own_name, peer) {
            super::failed(run, job, &why);
        }
        if run.effects.stop.is_some() {
            break;
        }
    }
    promises.end(run, job);
}

/// Fetches and answers the new calls of one peer.
fn serve_peer(run: &mut Run<'_>, job: &Job, rule: &MethodRule, own_name: &BStr, peer: &BStr) -> Result<(), String> {
    let done = if run.effects.dry {
        // In a dry run an unreadable record does no harm.
        results::answered(run).unwrap_or_default()
    } else {
        results::answered(run)?
    };
    let now = run.query.now.timestamp().as_second();
    let dir = peers::left_for(&run.query, own_name);
    let is_new_call = |name: &BStr| digest_in(name, rule).is_some_and(|digest| !done.contains_key(digest));

    for (name, content) in peers::calls(run, peer, &dir, &is_new_call)? {
        let refused = |why: &str| format!("call {name} from {peer} rejected: {why}");
        let result = content
            .map_err(|why| refused(&why))
            .and_then(|bytes| decode_call(&bytes, name.as_bstr(), rule, own_name, now).map_err(|why| refused(&why)));
        match result {
            Ok(Some((digest, call))) => answer_call(run, job, rule, peer, &digest, call)?,
            Ok(None) => {}
            Err(why) => super::failed(run, job, &dsau_base::log::clean(&why)),
        }
    }
    Ok(())
}

/// The digest in the file name of a call, `CLIENT_SERVER_METHOD_DIGEST`, if the call is for the method of this rule.
fn digest_in<'n>(name: &'n BStr, rule: &MethodRule) -> Option<&'n str> {
    // The name of a file has at most this much of the name of the method; see `spool::file_name`.
    let method = rule.name.get(..60).unwrap_or(&rule.name);
    let (rest, digest) = name.rsplit_once_str("_")?;
    let rest = rest.strip_suffix(method)?;
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b".-:_".contains(byte);
    let fits = rest.ends_with(b"_") && rest.iter().all(plain) && bundle::is_digest(digest);
    if fits { std::str::from_utf8(digest).ok() } else { None }
}

/// Decodes a call and checks it; `None`: it is for another method, or has expired.
fn decode_call(
    bytes: &[u8],
    name: &BStr,
    rule: &MethodRule,
    own_name: &BStr,
    now: i64,
) -> Result<Option<(String, Call)>, String> {
    let digest = bundle::digest(bytes);
    if digest_in(name, rule) != Some(&digest) {
        return Err("digest mismatch".into());
    }

    let call = Call::decode(bytes).map_err(|why| why.to_string())?;
    if call.name != rule.name {
        return Ok(None);
    }
    if !call.server.eq_ignore_ascii_case(own_name) {
        return Err(format!("it comes from {}", call.server));
    }
    if call.until < now {
        return Ok(None);
    }
    if call.until > now + MAX_WAIT + SKEW {
        return Err("its expiry time is too far in the future, or the clocks of the hosts differ".into());
    }
    Ok(Some((digest, call)))
}

/// Runs a call, and leaves its answer in `rpc_out`. An `Err` stops the serving of this peer, as when its queue is full. The failure of the
/// method itself goes into the answer instead.
fn answer_call(
    run: &mut Run<'_>,
    job: &Job,
    rule: &MethodRule,
    peer: &BStr,
    digest: &str,
    call: Call,
) -> Result<(), String> {
    let shown = MethodRule {
        args: call.args.clone(),
        ..rule.clone()
    }
    .shown();
    if run.effects.dry {
        let text = format!("Method {shown} would be executed for {peer}");
        run.effects.report.say(crate::Level::Silent, text);
        run.effects.mark(job, Outcome::Repaired);
        return Ok(());
    }

    let reply_to = BString::from(call.reply_to.to_ascii_lowercase());
    let replies_to_peer = peers::listed(&run.query).contains(&peers::qualified(&run.query, &reply_to));
    if !bundle::is_host(&reply_to) || !replies_to_peer {
        super::failed(
            run,
            job,
            &format!("call from {peer} rejected: its reply address {reply_to} is not in MethodPeers"),
        );
        return Ok(());
    }

    let spool_dir = SpoolDir::open(&spool::outgoing(run.query.paths), true, None)?.of_host(reply_to.as_bstr())?;
    if spool_dir.is_full() {
        return Err(format!("too many answers are queued for {reply_to}"));
    }
    record_call(run, digest, call.until)?;
    run.effects
        .report
        .inform(format_args!("Executing method {shown} for {peer}"));

    let until = call.until;
    let file = spool::file_name(&call.client, &call.server, &call.name, digest);
    let result = execute(run, rule, peer, call);
    let mut reply = match &result {
        Ok(reply) => reply.clone(),
        Err(why) => Reply {
            error: Some(why.chars().take(MAX_ERROR).collect::<String>().into()),
            ..Reply::default()
        },
    };
    reply.name = rule.name.clone();
    reply.call = digest.into();
    reply.until = until;
    spool_dir.put(spool::reply_name(file.as_bstr()).as_bstr(), &reply.encode())?;

    match result {
        Err(why) => super::failed(run, job, &format!("called by {peer}: {why}")),
        Ok(reply) => match reply.figures {
            // The figures count the kept, repaired and failed promises.
            [_, 0, 0] => run.record(job, Outcome::Kept),
            [_, _, 0] => run.record(job, Outcome::Repaired),
            [_, _, failed] => {
                let text = format!("called by {peer}: {failed} of its promises could not be kept");
                super::failed(run, job, &text);
            }
        },
    }
    Ok(())
}

/// Records a call before it runs.
fn record_call(run: &mut Run<'_>, digest: &str, until: i64) -> Result<(), String> {
    let now = run.query.now.timestamp().as_second();
    let mut is_recorded = false;
    results::try_change(run, |methods| {
        methods.answered.retain(|_, until| *until + SKEW >= now);
        if methods.answered.len() < MAX_ANSWERED {
            is_recorded = methods.answered.insert(digest.into(), until).is_none();
        }
    })?;
    if is_recorded {
        Ok(())
    } else {
        Err("another run is handling it, or the limit of answered calls has been reached".into())
    }
}

/// Combines the call with our own rule: from the caller come only the arguments, and those classes that the rule accepts.
fn execute(run: &mut Run<'_>, rule: &MethodRule, peer: &BStr, call: Call) -> Result<Reply, String> {
    let call = Call {
        name: rule.name.clone(),
        file: local::file_of(&run.query, rule),
        time: run.query.now.timestamp().as_second(),
        until: local::until(run, rule).min(call.until),
        client: peer.to_owned(),
        classes: call
            .classes
            .into_iter()
            .filter(|class| rule.accept.contains(class))
            .collect(),
        args: call.args,
        chain: local::check_recursion(call.chain, rule)?,
        nonce: local::nonce(run),
        run_as: rule.run_as.clone(),
        ..Call::default()
    };
    local::execute(run, &call)
}
