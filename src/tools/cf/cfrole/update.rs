//! `cfrole update`: replaces copies by the version that their source has now, and lists what changes.

use std::ffi::OsString;

use bstr::BString;

use super::context::{Context, change_line, print, role_names};
use super::source::SourceOptions;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::text::counted;
use dsau_roles::{OnEdits, RoleError, SiteRole, Update, Writer};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Change nothing; list what would change
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Keep local edits of files that the update does not change
    #[arg(long)]
    merge: bool,
    /// Like --merge, and keep FILE, into which you have merged the update by hand
    #[arg(long, value_name = "FILE", conflicts_with = "force", requires = "names")]
    resolved: Vec<OsString>,
    /// Replace an edited copy too, and save it as roles/ROLE.~N~
    #[arg(long, conflicts_with = "merge", requires = "names")]
    force: bool,
    /// Accept a version that is older than the copy
    #[arg(long, requires = "names")]
    allow_older: bool,
    #[command(flatten)]
    source: SourceOptions,
    /// The roles to update [default: all that can be updated]
    #[arg(value_name = "ROLE")]
    names: Vec<String>,
}

pub(super) fn run(context: &Context, options: &Options) -> Result<Exit, Fail> {
    if !options.resolved.is_empty() && role_names(&options.names).len() > 1 {
        return Err(Fail::usage("--resolved takes one role"));
    }

    let site = context.site()?;
    let writer = if options.dry_run || !site.roles_dir().exists() {
        None
    } else {
        Some(
            site.writer()
                .map_err(|error| context.failure("update", "the roles", error))?,
        )
    };

    let mut count = 0;
    let is_complete = context.each_role(&site, &options.names, "update", |role| {
        count += usize::from(update(context, options, writer.as_ref(), role)?);
        Ok(())
    });

    let roles = counted(count, "role");
    match (count, &writer) {
        (0, _) if !is_complete => {}
        (0, _) => stderr_line("cfrole: nothing to update"),
        (_, None) => stderr_line(&format!(
            "cfrole: {roles} would be updated; 'cfrole diff' shows the changes"
        )),
        (_, Some(_)) => stderr_line(&format!(
            "cfrole: {roles} updated; hosts get the changes with the next push"
        )),
    }
    Ok(if is_complete { Exit::Done } else { Exit::Failed })
}

/// Returns whether the role needed an update. Without a writer, this is a dry run.
fn update(context: &Context, options: &Options, writer: Option<&Writer>, role: &SiteRole) -> Result<bool, RoleError> {
    let resolved = Vec::from_iter(options.resolved.iter().map(|file| path_in_role(role, file)));
    let on_edits = match (options.force, options.merge || !resolved.is_empty()) {
        (true, _) => OnEdits::Replace,
        (_, true) => OnEdits::Merge { resolved: &resolved },
        _ => OnEdits::Refuse,
    };
    role.check_updatable()?;
    let upstream = role.upstream(&context.library, options.source.new_source())?;
    let new_version = upstream.record.label().map(String::from);
    let update = role.plan(upstream, on_edits, options.allow_older)?;
    if !update.is_needed {
        return Ok(false);
    }

    let saved = match writer {
        Some(writer) => writer.update(role, &update)?,
        None => None,
    };
    let mut lines = report(role, new_version, &update);
    match saved {
        Some(path) => lines.push(format!("{}: the edited copy is saved as {}", role.name, path.display())),
        None if update.saves_copy => lines.push(format!("{}: the edited copy would be saved", role.name)),
        None => {}
    }
    print(lines);
    Ok(true)
}

/// A file is named as the list of conflicts has it, or from the top of the site, as `cfrole diff` does.
fn path_in_role(role: &SiteRole, file: &OsString) -> BString {
    let file = file.as_encoded_bytes();
    let top = format!("roles/{}/", role.name);
    file.trim_prefix(top.as_bytes()).into()
}

fn report(role: &SiteRole, new_version: Option<String>, update: &Update) -> Vec<String> {
    let version = |version: Option<String>| version.unwrap_or("(no version)".into());
    let mut lines = vec![format!(
        "{}: {} -> {}",
        role.name,
        version(role.version()),
        version(new_version)
    )];
    lines.extend(
        update
            .changes
            .iter()
            .map(|change| format!("    {}", change_line(change))),
    );
    lines.extend(
        update
            .kept_edits
            .iter()
            .map(|(_, path)| format!("    kept    {path} (local edit)")),
    );
    lines
}
