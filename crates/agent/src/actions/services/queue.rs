//! What the services of one round have to know about each other before the first step.

use bstr::BStr;

use super::{ACTION, Service, rules};
use crate::Run;
use crate::run::possible_and_certain;
use crate::services::{Retiring, Spec};

/// Sets [`Spec::has_socket_rule`] for each service that is to be disabled while another rule enables its socket.
pub(super) fn note_socket_rules(run: &Run<'_>, services: &mut [Service]) {
    if services.iter().any(|service| !service.spec.enabled) {
        let jobs = rules::all_jobs(&run.query);
        let specs: Vec<_> = jobs
            .iter()
            .filter(|job| run.applies(job.id.0) && !rules::only_warns(&run.query, job))
            .filter_map(|job| rules::spec(&run.query, job).ok())
            .collect();
        for Service { spec, .. } in services.iter_mut().filter(|service| !service.spec.enabled) {
            spec.has_socket_rule = specs
                .iter()
                .any(|other| other.enabled && other.service_of_socket() == Some(spec.key()));
        }
    }
}

/// Moves stops ahead of the steps that would spoil them. Otherwise the order is that of the policy.
pub(super) fn order(run: &Run<'_>, services: &mut [Service]) {
    // The services that are stopped and lose files come first. Otherwise the daemon-reload of another service would make systemd forget
    // the stop command of a removed unit.
    let has_removals = |key: &str| {
        let watch = run.effects.state.services.by_key.get(key);
        watch.is_some_and(|watch| watch.journal.has_touched(|path| !path.is_file() && !path.is_dir()))
    };
    let can_wait = |Service { spec, .. }: &Service| spec.running || !has_removals(spec.key());
    // The sort is stable, and `false` comes first.
    services.sort_by_cached_key(can_wait);

    // Of the services that are stopped and lose files, only the last one does the daemon-reload.
    let retired = services.iter().take_while(|service| !can_wait(service)).count();
    for service in &mut services[..retired.saturating_sub(1)] {
        service.spec.leaves_daemon_reload = true;
    }
    // A socket that is to stop moves in front of its daemon. A daemon that restarts before its socket stops would keep the descriptors.
    for index in 0..services.len() {
        let socket = &services[index].spec;
        if !socket.running
            && let Some(key) = socket.service_of_socket()
            && let Some(daemon) = services[..index].iter().position(|other| other.spec.key() == key)
        {
            services[daemon..=index].rotate_right(1);
        }
    }
}

/// The services that this run is sure to stop, whichever classes it goes on to define. If a service has several rules, the last one
/// counts.
pub(super) fn retiring(run: &Run<'_>) -> Vec<Retiring> {
    let query = &run.query;
    let mut specs = rules::applying(run);
    specs.retain(|_, spec| !spec.running);
    if specs.is_empty() || run.effects.dry || query.options.excludes(ACTION.name) {
        return Vec::new();
    }

    // The installable classes are those that rules may still define later in this run.
    let installable = query.current_context().installable();
    let mut keys = Vec::new();
    let may_be_defined = |name: &BStr| installable.iter().any(|class| class == name);
    for job in rules::all_jobs(query)
        .iter()
        .filter(|job| !rules::only_warns(query, job))
    {
        let (may_apply, will_apply) = possible_and_certain(&job.rule.class, &|name| query.has(name), &may_be_defined);
        match rules::spec(query, job) {
            // A rule that may run the service cancels the earlier rules that stop it. A stop counts only if its class is certain to hold.
            Ok(spec) if spec.running && may_apply => keys.retain(|key| key != spec.key()),
            Ok(spec) if will_apply => keys.push(spec.key().to_string()),
            _ => {}
        }
    }

    let retiring = |spec| Retiring {
        spec: Spec {
            is_being_removed: true,
            ..spec
        },
        paths: query.paths.clone(),
        needs: None,
    };
    keys.iter().filter_map(|key| specs.remove(key)).map(retiring).collect()
}
