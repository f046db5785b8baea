//! Reads the rules of `services:`.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bstr::{BString, ByteSlice};

use crate::services::{AcceptedChecks, HEALTH_TIMEOUT, PathRules, Spec, TIMEOUT, key_of_name};
use crate::{BadAttr, BytesPath, Job, Query, Run};
use dsau_policy::{Body, Rule, Section};

pub fn only_warns(query: &Query<'_>, job: &Job) -> bool {
    query
        .value(job, "action")
        .is_some_and(|word| word.eq_ignore_ascii_case(b"warn"))
}

/// The spec that one rule asks for. Attribute values that come from variables are validated here, because the parser cannot know them.
pub fn spec(query: &Query<'_>, job: &Job) -> Result<Spec, BadAttr> {
    let name = job
        .object
        .to_str()
        .ok()
        .filter(|name| key_of_name(name).is_some())
        .ok_or_else(|| BadAttr(format!("invalid service name '{}'", job.object)))?;

    // An error in a value makes the rule invalid here. Skipping only its promise would not be enough, because the checks of all rules of
    // a service are merged and run together.
    if let Some(error) = query.value_error(&job.rule) {
        return Err(BadAttr(error));
    }

    let invalid = |attribute: &str, value: &BString| BadAttr(format!("invalid value {attribute}={value}"));
    // For an attribute that takes one of two words: false for the first word, which is the default, and true for the second. Any other
    // value is an error.
    let is_second_word = |attribute, words: [&str; 2]| {
        let Some(value) = query.value(job, attribute) else {
            return Ok(false);
        };
        let index = words
            .iter()
            .position(|word| value.eq_ignore_ascii_case(word.as_bytes()));
        index.map(|index| index == 1).ok_or_else(|| invalid(attribute, &value))
    };

    let seconds = |attribute| {
        let parse = |value: BString| {
            let seconds = value.to_str().ok().and_then(|text| text.parse::<u32>().ok());
            seconds
                .map(|seconds| Duration::from_secs(seconds.into()))
                .ok_or_else(|| invalid(attribute, &value))
        };
        query.value(job, attribute).map(parse).transpose()
    };

    let commands = |attribute| -> Result<Vec<String>, BadAttr> {
        let line = |value: BString| match value.to_str() {
            Ok(line) if query.current_context().is_command_attribute(line.as_bytes()) => Ok(line.to_string()),
            _ => Err(invalid(attribute, &value)),
        };
        query.values(job, attribute).into_iter().map(line).collect()
    };

    let mut watch = Vec::new();
    for watched in job.rule.watched_paths() {
        for path in query.iterate(watched) {
            if !path.starts_with(b"/") || !path.is_utf8() {
                return Err(invalid("watch", &path));
            }
            watch.push(path.as_path().to_path_buf());
        }
    }

    let should_run = !is_second_word("state", ["running", "stopped"])?;
    let running = should_run && !(query.paths.is_test_host() && crate::services::needs_machine(query.paths, name));
    let restart = is_second_word("onchange", ["reload", "restart"])?;
    let mut onchange = PathRules::default();
    if restart {
        onchange.restart.clone_from(&watch);
    } else if query.value(job, "onchange").is_some() {
        onchange.reload.clone_from(&watch);
    }

    Ok(Spec {
        name: name.to_string(),
        running,
        enabled: query.flag(job, "enabled", should_run),
        watch,
        validate: commands("validate")?,
        health: commands("health")?,
        drain: commands("drain")?,
        undrain: commands("undrain")?,
        restart,
        onchange,
        timeout: seconds("timeout")?.unwrap_or(TIMEOUT),
        health_timeout: seconds("healthtimeout")?.unwrap_or(HEALTH_TIMEOUT),
        settle: seconds("settle")?,
        optional: query.flag(job, "optional", false),
        ..Spec::default()
    })
}

/// The watched paths of a rule that has an error. Changes of these paths wait in the journal until the rule is corrected.
fn only_paths(query: &Query<'_>, job: &Job) -> Option<Spec> {
    let name = job.object.to_str().ok().filter(|name| key_of_name(name).is_some())?;
    let paths = job
        .rule
        .watched_paths()
        .flat_map(|path| query.iterate(path))
        .filter(|path| path.starts_with(b"/") && path.is_utf8());
    Some(Spec {
        name: name.into(),
        running: true,
        enabled: true,
        timeout: TIMEOUT,
        watch: paths.map(|path| path.as_path().to_path_buf()).collect(),
        ..Spec::default()
    })
}

/// The promises of all rules, whether their classes hold or not.
pub fn all_jobs(query: &Query<'_>) -> Vec<Job> {
    let mut jobs = Vec::new();
    for (number, rule) in query.all_rules().iter().enumerate() {
        if rule.section == Section::Services {
            for (index, object) in query.iterate(rule.promiser.as_bstr()).into_iter().enumerate() {
                jobs.push(Job {
                    rule: Rc::clone(rule),
                    id: (number, index),
                    object,
                    other: BString::default(),
                });
            }
        }
    }
    jobs
}

/// The services that this run may have to reload, by their keys. This includes rules whose class does not hold yet, because it may be
/// defined after the files have changed.
pub fn candidates(query: &Query<'_>) -> BTreeMap<String, Spec> {
    with_earlier_paths(query, merged(query, |job| query.could_hold(&job.rule.class)))
}

/// Adds to each running service the paths that its last accepted rule watched and its present rule does not. The service still runs with
/// these files, so a rejection must restore them.
pub fn with_earlier_paths(query: &Query<'_>, mut specs: BTreeMap<String, Spec>) -> BTreeMap<String, Spec> {
    for (key, spec) in specs.iter_mut().filter(|(_, spec)| spec.running) {
        let mut earlier = AcceptedChecks::of_service(&query.paths.state(), key)
            .unwrap_or_default()
            .watch;
        earlier.retain(|path| !spec.watch.contains(path));
        spec.watch.append(&mut earlier);
    }
    specs
}

/// The services whose rules apply now, by their keys.
pub fn applying(run: &Run<'_>) -> BTreeMap<String, Spec> {
    merged(&run.query, |job| run.applies(job.id.0) && spec(&run.query, job).is_ok())
}

/// One spec for each service, by its key: the sum of its wanted rules, except those that only warn.
fn merged(query: &Query<'_>, is_wanted: impl Fn(&Job) -> bool) -> BTreeMap<String, Spec> {
    let mut specs = BTreeMap::<String, Spec>::new();
    let jobs = all_jobs(query)
        .into_iter()
        .filter(|job| is_wanted(job) && !only_warns(query, job));
    for spec in jobs.filter_map(|job| spec(query, &job).ok().or_else(|| only_paths(query, &job))) {
        match specs.get_mut(spec.key()) {
            Some(earlier) => earlier.merge(spec),
            None => {
                specs.insert(spec.key().to_string(), spec);
            }
        }
    }
    specs
}

/// A digest of the rules that may change the watched files of a service. While a rejected change is held back, a run cannot see whether
/// an edit of such a rule would give other files. So any edit changes this digest, which gives the change another try.
pub fn digest_of_changers(query: &Query<'_>, spec: &Spec) -> String {
    let mut hasher = blake3::Hasher::new();
    for rule in changers(query, spec) {
        hasher.update(format!("{:?}", (rule.class.text(), expanded(query, rule))).as_bytes());
    }
    hasher.finalize().to_hex().to_string()
}

/// For each rule of a service, by its number: the classes that a change of the service's files may define.
pub fn triggers(query: &Query<'_>, spec: &Spec) -> Vec<(usize, Vec<BString>)> {
    let methods = query.all_rules().iter().filter(|rule| rule.section == Section::Methods);
    let classes: Vec<BString> = changers(query, spec)
        .into_iter()
        .chain(methods.map(Rc::as_ref))
        .flat_map(|rule| expanded(query, rule))
        .filter(|(name, _)| ["define", "DefineClasses"].contains(name))
        .flat_map(|(_, list)| dsau_policy::class_list(&list))
        .collect();

    let is_own = |job: &Job| job.object.to_str().ok().and_then(key_of_name) == Some(spec.key());
    all_jobs(query)
        .into_iter()
        .filter(is_own)
        .map(|job| (job.id.0, classes.clone()))
        .collect()
}

/// The rules that may change the watched files of a service.
fn changers<'q>(query: &'q Query<'_>, spec: &Spec) -> Vec<&'q Rule> {
    let scope = spec.scope(query.paths);
    let is_related = |path: &Path| scope.contains(path) || spec.watch.iter().any(|top| top.starts_with(path));
    let may_change = |rule: &&Rule| {
        let written = rule.changed_path();
        let paths = written.map_or_default(|text| query.iterate(text));
        paths.iter().any(|path| is_related(path.as_path()))
    };
    query.all_rules().iter().map(Rc::as_ref).filter(may_change).collect()
}

/// The names and values of a rule, without their positions.
fn expanded<'r>(query: &Query<'_>, rule: &'r Rule) -> Vec<(&'r str, BString)> {
    // The promiser is not an attribute, so its name is empty.
    let mut parts = vec![("", &rule.promiser)];
    parts.extend(rule.attrs.0.iter().map(|attr| (attr.name, &attr.value)));
    match &rule.body {
        Body::Edit(commands) => parts.extend(commands.iter().map(|command| (command.name, &command.arg))),
        Body::Link { to, force, .. } => parts.push((if *force { "->!" } else { "->" }, to)),
        _ => {}
    }
    parts
        .into_iter()
        .map(|(name, text)| (name, query.expand(text.as_bstr())))
        .collect()
}
