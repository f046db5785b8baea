//! `methods:`: policies that are called like functions, on this or another host. See "methods" in
//! cflegacy(5).
//!
//! | file | owns |
//! |---|---|
//! | `method_rule` | a parsed rule |
//! | `local` | calling a method on this machine |
//! | `remote` | calling a method on another host |
//! | `answer` | running the calls of other hosts |
//! | `peers` | `MethodPeers`, and fetching files from their `rpc_out` |
//! | `results` | results and pending calls between runs |
//!
//! The files of calls, and the side that is called, are in `method_call`.

mod answer;
mod local;
mod method_rule;
mod peers;
mod remote;
mod results;

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice};

use crate::actions::{services, users};
use crate::method_call::bundle::Reply;
use crate::method_call::{AgentId, bundle, spool};
use crate::{Action, Job, Outcome, Promises, Query, RuleSwitches, Run, Work};
use dsau_base::text::counted;
use dsau_policy::{Body, Rule, Section, inert};
use method_rule::{MethodRule, MethodServer};

pub static ACTION: Action = Action {
    name: "methods",
    section: Section::Methods,
    operator: "method",
    expand,
    work: Work::All(all),
    ..Action::DEFAULT
};

/// The most calls that the lists in the arguments of one rule can make.
const MAX_CALLS: usize = 1_000;

/// One call for each combination of values, the last argument changing fastest.
fn expand(query: &Query<'_>, rule: &Rule) -> Vec<(BString, BString)> {
    let Body::Call(args) = &rule.body else {
        return vec![(rule.promiser.clone(), BString::default())];
    };

    let mut calls: Vec<Vec<BString>> = vec![Vec::new()];
    for arg in bundle::meant(args) {
        let values = query.iterate(arg.as_bstr());
        let mut longer = Vec::new();
        // Extend each list of arguments so far by each value of this argument.
        for call in &calls {
            for value in values.iter().take(MAX_CALLS - longer.len()) {
                longer.push([call.as_slice(), std::slice::from_ref(value)].concat());
            }
        }
        calls = longer;
    }

    let name = query.expand(rule.promiser.as_bstr());
    calls
        .into_iter()
        .map(|args| (name.clone(), bundle::join(&args)))
        .collect()
}

fn all(run: &mut Run<'_>, promises: &mut dyn Promises) {
    if !run.effects.dry && !promises.due(run).is_empty() {
        tidy_up(run, promises);
        forget_old_arguments(run);
    }
    for rule in promises.rules(run) {
        // Expanded only now: the calls before it may have set classes and variables.
        for job in promises.due_of(run, rule) {
            if !run.query.holds(&job.rule.class) {
                continue;
            }
            run.effects.report.rule = run.rule_switches(&job);
            call_method(run, promises, &job);
            run.effects.report.rule = RuleSwitches::default();
            if run.effects.stop.is_some() {
                return;
            }
        }
    }
}

/// The service rules of each call of a method are remembered between runs. If the policy has changed the call `Site(old)` to `Site(new)`,
/// this function forgets the rules of `Site(old)`. Otherwise the health checks of those rules would still run on the changes that the old
/// call has left.
fn forget_old_arguments(run: &mut Run<'_>) {
    let caller = run.agent_id();
    let rules = run.query.rules(Section::Methods);
    let mut calls = BTreeSet::new();
    let mut unknown = Vec::new();
    for (name, args) in rules.iter().flat_map(|rule| expand(&run.query, rule)) {
        // An argument still has a variable, which another method may set. The real arguments are not known yet, so no earlier call of this
        // method may be forgotten.
        if args.contains(&b'$') {
            unknown.push(caller.call(&name, &[]));
        }
        calls.insert(caller.call(&name, &bundle::split(args.as_bstr())));
    }

    let is_obsolete = |old: &AgentId| {
        let is_method_called = calls.iter().any(|call| call.is_same_method(old));
        let has_unknown_arguments = unknown.iter().any(|call| call.is_same_method(old));
        is_method_called && !calls.contains(old) && !has_unknown_arguments
    };
    if let Err(error) = services::forget_calls(run, &is_obsolete) {
        let text = format_args!("Cannot remove the rules of former method calls: {error}");
        run.effects.report.error(text);
    }
}

/// Reports directories that others can read, once a run, and removes expired calls.
fn tidy_up(run: &mut Run<'_>, promises: &dyn Promises) {
    let now = run.query.now.timestamp().as_second();
    for path in [spool::incoming(run.query.paths), spool::outgoing(run.query.paths)] {
        if !promises.is_first_pass() || !path.exists() {
            continue;
        }
        match spool::SpoolDir::open(&path, false, Some(&mut run.effects.report)) {
            Ok(spool_dir) => {
                let count = spool_dir.sweep(now);
                if count > 0 {
                    let calls = counted(count, "expired method call");
                    run.effects
                        .report
                        .verbose(format_args!("Removed {calls} from {}", path.display()));
                }
            }
            Err(why) => run.effects.report.error(why),
        }
    }
}

fn call_method(run: &mut Run<'_>, promises: &mut dyn Promises, job: &Job) {
    let rule = match MethodRule::of(&run.query, job) {
        Ok(rule) => rule,
        Err(why) => {
            if promises.begin(run, job) {
                failed(run, job, &why);
                promises.end(run, job);
            }
            return;
        }
    };
    // A rule that names this host as its server answers the calls of others.
    if let MethodServer::Host(host) = &rule.server {
        return if peers::is_own_name(&run.query, host.as_bstr()) {
            answer::serve_call(run, promises, job, &rule, host.as_bstr())
        } else {
            remote::call_remote(run, promises, job, &rule, host.as_bstr())
        };
    }

    let id = run.agent_id().call(&rule.name, &rule.args);
    let has_begun = if users::needs_call(run, &id) {
        promises.begin_unlocked(run, job)
    } else {
        promises.begin(run, job)
    };
    if !has_begun {
        // The call is not due, so its last result counts.
        users::note_call(run, &id, false);
        services::note_call(run, id);
        if results::has_failed(run, &rule) {
            let text = format_args!(
                "{}: method {}: its last call failed, and the next is not due yet",
                job.rule.pos, job.object
            );
            run.effects.report.error(text);
            run.effects.count(Outcome::Failed);
        }
        return results::recall(run, &rule);
    }

    let result = match rule.server {
        MethodServer::Nowhere => {
            run.effects
                .report
                .verbose(format_args!("server=none: method {} is not called", rule.shown()));
            run.effects.left(job);
            Ok(())
        }
        MethodServer::Here | MethodServer::Host(_) => call_local(run, job, &rule),
    };
    results::note_outcome(run, &rule, result.is_err());
    if let Err(why) = result {
        failed(run, job, &why);
    }
    promises.end(run, job);
}

fn call_local(run: &mut Run<'_>, job: &Job, rule: &MethodRule) -> Result<(), String> {
    match local::call(run, rule)? {
        Some(reply) => take(run, job, rule, &reply)?,
        None => run.record(job, Outcome::Repaired),
    }
    Ok(())
}

/// Takes variables, classes and the outcome from an answer.
fn take(run: &mut Run<'_>, job: &Job, rule: &MethodRule, reply: &Reply) -> Result<(), String> {
    if let Some(error) = &reply.error {
        return Err(dsau_base::log::clean(&error.to_str_lossy()));
    }
    if reply.values.len() < rule.vars.len() {
        return Err(format!(
            "it returned {} variables, but returnvars= lists {}",
            reply.values.len(),
            rule.vars.len()
        ));
    }

    for class in reply.classes.iter().filter(|class| !rule.classes.contains(class)) {
        run.effects
            .report
            .verbose(format_args!("Class {class} of method {} was not requested", rule.name));
    }

    let result = results::MethodResult {
        vars: rule.vars.iter().cloned().zip(reply.values.iter().cloned()).collect(),
        classes: reply
            .classes
            .iter()
            .filter(|class| rule.classes.contains(class))
            .cloned()
            .collect(),
    };
    results::remember(run, rule, &result);
    bind(run, rule, &result);

    let [_, repaired, failed] = reply.figures;
    if failed > 0 {
        return Err(format!("{failed} of its promises could not be kept"));
    }
    let outcome = if repaired > 0 { Outcome::Repaired } else { Outcome::Kept };
    run.record(job, outcome);
    Ok(())
}

/// Sets `$(Name.var)` and `Name_class`. References in a returned value are never expanded.
fn bind(run: &mut Run<'_>, rule: &MethodRule, result: &results::MethodResult) {
    for (var, value) in &result.vars {
        let name = format!("{}.{var}", rule.name);
        run.set(name, inert(value, false));
    }
    for class in &result.classes {
        let class = BString::from(format!("{}_{class}", rule.name));
        run.define(class.as_bstr());
    }
}

fn failed(run: &mut Run<'_>, job: &Job, why: &str) {
    let pos = &job.rule.pos;
    let text = format!("{}:{}: method {}: {why}", pos.file, pos.line, job.object);
    run.effects.report.error(text);
    run.record(job, Outcome::Failed);
}
