//! A promise in a dry run. Nothing is fetched or built.

use bstr::ByteSlice;

use super::ReleaseError;
use super::file_rules;
use super::goal::Goal;
use super::migration::{self, Need};
use super::present::Present;
use super::{switch, takeover};
use crate::actions::copy::release_files;
use crate::actions::files::Missing;
use crate::records::releases::Application;
use crate::releases::adoption::{self, Source};
use crate::releases::shared;
use crate::reporting::event::ChangeKind;
use crate::{BytesPath, Level, Run};
use dsau_transfer::fsx::Dir;

/// Returns whether a real run would change anything.
pub(super) fn show(run: &mut Run<'_>, goal: &Goal) -> Result<bool, ReleaseError> {
    let Goal {
        spec,
        offer,
        present,
        is_built,
        ..
    } = goal;
    let is_built = *is_built;
    let application = Application::read(&run.query.paths.state(), &spec.link);
    let activity_before = run.effects.activity;
    let link = spec.link.display();
    let in_use = present.directory(spec);

    let mut moves_data = false;
    if let Some(real) = &in_use
        && let Ok(dir) = Dir::open(real)
    {
        for rel in spec
            .shared
            .keys()
            .filter(|rel| !shared::is_linked(spec, &dir, rel.as_bstr()))
        {
            let source = Source {
                dir: &dir,
                real,
                had_link: application.had_link(present.id(spec).as_deref(), rel),
            };
            if adoption::plan(spec, &source, rel.as_bstr())?.is_some() {
                let path = spec.link.join(rel.as_path());
                let detail = format!("is shared from {}", spec.shared_dir().join(rel.as_path()).display());
                run.effects
                    .report
                    .say(Level::Silent, format_args!("Need to share {}", path.display()));
                run.effects.changed(path.display(), ChangeKind::Linked, detail);
                moves_data = true;
            }
        }
    }

    if !is_built {
        run.effects.report.say(
            Level::Silent,
            format_args!("Need to build release {} of {link}", spec.id),
        );
        let detail = format!("release {}", spec.id);
        let mut lines = spec.build.clone();
        lines.extend(takeover::name_extras(run, spec, offer, present).map(Into::into));
        run.effects.changed_showing(&link, ChangeKind::Built, detail, lines);
    }

    // The golden files of a new release are compared with those of the one in use, which shows what changes in them.
    let compared = if is_built { Some(spec.dir()) } else { in_use };
    if let Some(dir) = compared {
        release_files::install_golden(run, offer, &spec.link, &dir)?;
        file_rules::apply(run, spec, &dir, Missing::IsExpected)?;
    }

    let need = migration::need(&application, goal);
    let skip = if *present == Present::Wanted {
        None
    } else {
        migration::explanation(need, goal)
    };
    for text in goal.stale_settings(&application).into_iter().chain(skip) {
        run.effects
            .report
            .say(Level::Silent, format_args!("Release {link}: {text}"));
        run.effects.changed(&link, ChangeKind::Changed, text);
    }

    let migrates = need == Need::Run;
    if migrates {
        run.effects
            .report
            .say(Level::Silent, format_args!("Need to run the migration of {link}"));
        let detail = format!("to release {}", spec.id);
        run.effects
            .changed_showing(&link, ChangeKind::Migrated, detail, spec.migrate.clone());
    }

    if *present == Present::Directory {
        let detail = format!("to {}", switch::original_path(spec).display());
        run.effects.changed(&link, ChangeKind::Renamed, detail);
        run.effects.files.put(&spec.link, None)?;
    }
    if *present != Present::Wanted {
        let place = run.effects.place_with_parents(&spec.link)?;
        switch::link(run, spec, &place)?;
    }
    if !is_built {
        run.effects.plan_unknown_effects();
    }
    Ok(moves_data || !is_built || migrates || *present != Present::Wanted || run.effects.activity != activity_before)
}
