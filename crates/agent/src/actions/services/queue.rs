//! What the services of one round have to know about each other before the first step.

use super::{Service, rules};
use crate::Run;

/// Sets [`crate::services::Spec::has_socket_rule`].
pub(super) fn note_socket_rules(run: &Run<'_>, services: &mut [Service]) {
    if services.iter().any(|service| !service.spec.enabled) {
        let jobs = rules::all_jobs(&run.query);
        let applying = jobs
            .iter()
            .filter(|job| run.applies(job.id.0) && !rules::only_warns(&run.query, job));
        let specs = Vec::from_iter(applying.filter_map(|job| rules::spec(&run.query, job).ok()));
        for Service { spec, .. } in services.iter_mut().filter(|service| !service.spec.enabled) {
            spec.has_socket_rule = specs
                .iter()
                .any(|other| other.enabled && other.service_of_socket() == Some(spec.key()));
        }
    }
}

/// Moves stops ahead of the steps that would spoil them. Otherwise the order is that of the policy.
pub(super) fn order(run: &Run<'_>, services: &mut [Service]) {
    // The daemon-reload of another service would make systemd forget the stop command of a removed unit.
    let has_removals = |key: &str| {
        let watch = run.effects.state.services.by_key.get(key);
        watch.is_some_and(|watch| watch.journal.has_touched(|path| !path.is_file() && !path.is_dir()))
    };
    let stays = |Service { spec, .. }: &Service| spec.running || !has_removals(spec.key());
    services.sort_by_cached_key(stays);
    let retired = services.iter().take_while(|service| !stays(service)).count();
    for service in &mut services[..retired.saturating_sub(1)] {
        service.spec.leaves_daemon_reload = true;
    }
    // A daemon that restarts before its socket stops would keep the descriptors.
    for at in 0..services.len() {
        let socket = &services[at].spec;
        let behind = socket.service_of_socket().filter(|_| !socket.running);
        if let Some(first) = services[..at].iter().position(|other| Some(other.spec.key()) == behind) {
            services[first..=at].rotate_right(1);
        }
    }
}
