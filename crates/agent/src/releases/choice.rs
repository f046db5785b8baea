//! Chooses among the builds of one release. A host has several if it has built the same members again, because of `cfrun --rebuild` or
//! `buildinput=`, or because the directory in use is damaged.

use super::spec::stem_of;
use super::{Settings, Spec, releases_dir, usage};
use crate::records::releases::{Application, Release};

pub struct Choice {
    pub id: String,
    /// Otherwise it must be built, and a directory with this ID may be removed for that.
    pub is_built: bool,
}

/// The builds of the release of a rule, except the `current` one.
fn other_builds<'a>(
    application: &'a Application,
    spec: &'a Spec,
    current: Option<&'a str>,
) -> impl Iterator<Item = (&'a String, &'a Release)> {
    let is_other = move |id: &str| stem_of(id) == stem_of(&spec.id) && Some(id) != current;
    application.releases.iter().filter(move |(id, _)| is_other(id))
}

/// `current` is the ID that the link leads to, and `rebuild` the time of the last `cfrun --rebuild`. `reachable` has the
/// slots of the generations that a rollback can reach.
pub fn choose(
    application: &Application,
    spec: &Spec,
    current: Option<&str>,
    settings: &Settings,
    rebuild: i64,
    reachable: &[u64],
) -> Choice {
    let stem = stem_of(&spec.id);
    let exists = |id: &str| releases_dir(&spec.link).join(id).is_dir();
    let fits = |release: &Release| release.is_built && release.inputs == settings.inputs && release.rebuild >= rebuild;
    let built = |id: &str| Choice {
        id: id.into(),
        is_built: true,
    };

    // If the records were lost, the build in use is taken to be complete.
    if let Some(id) = current.filter(|id| stem_of(id) == stem && exists(id))
        && application.releases.get(id).map_or(rebuild == 0, fits)
    {
        return built(id);
    }

    // A build that the link has left without a proof was rejected.
    let is_usable = |id: &str, release: &Release| release.is_built && !release.is_unproved && exists(id);
    // The settings may have been corrected because of a build that has failed later, as in its migration or on another host.
    let may_be_stale = |release: &Release| {
        let is_way_back = release.generations.iter().any(|slot| reachable.contains(slot));
        !is_way_back && spec.may_build_settings_in() && release.has_never_had(&settings.all)
    };
    let earlier = other_builds(application, spec, current)
        .filter(|(id, release)| is_usable(id, release) && fits(release) && !may_be_stale(release))
        .max_by_key(|(_, release)| (release.rebuild, release.switched));
    if let Some((id, _)) = earlier {
        return built(id);
    }

    let is_taken = |id: &str| {
        Some(id) == current
            || application.releases.get(id).is_some_and(|release| {
                is_usable(id, release)
                    || (release.is_built && exists(id) && usage::is_in_use(&spec.link, application, id))
            })
    };
    let mut id = stem.to_string();
    for number in 2.. {
        if !is_taken(&id) {
            break;
        }
        id = format!("{stem}.{number}");
    }
    Choice { id, is_built: false }
}

/// The build to which a run will probably switch, as far as that is known before its settings are installed. `generation` is the slot of
/// the present one; what was rejected in it is still wanted.
pub fn expected(
    application: &Application,
    spec: &Spec,
    current: Option<&str>,
    generation: Option<u64>,
) -> Option<String> {
    let is_rejected =
        |release: &Release| release.is_unproved && generation.is_some_and(|slot| release.generations.contains(&slot));
    let rejected = other_builds(application, spec, current).find(|(_, release)| is_rejected(release));
    match rejected {
        Some((id, _)) => Some(id.clone()),
        None if current.map(stem_of) == Some(&spec.id) => None,
        None => Some(spec.id.clone()),
    }
}
