//! What one promise must reach: a build of the offered release, with its migration. Finding that out changes nothing.

use std::path::Path;
use std::rc::Rc;

use super::ReleaseError;
use super::present::Present;
use crate::actions::copy::release_files;
use crate::records::releases::{Application, ReleaseRecords};
use crate::releases::{Settings, Spec, choice};
use crate::run::releases::Offer;
use crate::{Job, Run};
use dsau_transfer::fsx::Label;

pub(super) struct Goal {
    /// It has the ID of the chosen build.
    pub spec: Rc<Spec>,
    pub offer: Rc<Offer>,
    pub label: Label,
    /// See [`Offer::is_superseded`]. The master may say so only while the release is built.
    pub is_superseded: bool,
    pub settings: Settings,
    pub present: Present,
    pub is_built: bool,
    /// `--migrate` names this release.
    pub is_asked_to_migrate: bool,
}

impl Goal {
    /// `None` if the download was not listed, because the copy has failed or an option has left it out.
    pub fn of(run: &mut Run<'_>, job: &Job, link: &Path) -> Result<Option<Goal>, ReleaseError> {
        let releases = &run.effects.state.releases;
        let offer: Rc<Offer> = match releases.offers.get(link) {
            Some(offer) => offer.clone().map_err(ReleaseError::Offer)?,
            None if releases.is_listed => return Err(ReleaseError::Offer("no download provides it for this host")),
            None => return Ok(None),
        };
        let state = run.query.paths.state();
        ReleaseRecords::check(&state)?;
        let mut spec = Spec::of(&run.query, job, &offer).map_err(ReleaseError::Rule)?;
        let label = release_files::label(run, &offer, spec.database.name())?;
        let settings = Settings::read(&run.effects.files, &spec, &offer);

        let current = Present::at(run, &spec)?.id(&spec);
        let application = Application::read(&state, link);
        let reachable = crate::trial::reachable(&state);
        let choice = choice::choose(
            &application,
            &spec,
            current.as_deref(),
            &settings,
            label.rebuild,
            &reachable,
        );
        spec.id = choice.id;
        Ok(Some(Goal {
            present: Present::at(run, &spec)?,
            is_built: choice.is_built,
            is_superseded: offer.is_superseded,
            is_asked_to_migrate: run.query.options.migrate.as_deref() == Some(link),
            spec: Rc::new(spec),
            offer,
            label,
            settings,
        }))
    }

    /// The warning that the settings have changed, if the chosen build does not follow them and no run has said so.
    pub fn stale_settings(&self, application: &Application) -> Option<String> {
        let release = application.releases.get(&self.spec.id)?;
        (self.is_built && self.spec.may_build_settings_in() && release.has_never_had(&self.settings.all)).then(|| {
            let link = self.spec.link.display();
            format!("its settings have changed, but nothing is built; if the build reads them, use 'cfrun --rebuild {link}' or buildinput=")
        })
    }
}
