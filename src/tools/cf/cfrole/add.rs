//! `cfrole add`: copies roles into the site, and says how to use them.

use super::context::{Context, print, printable, role_names, source_of};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_roles::{Repository, RoleError, RoleValue, Site, Upstream};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Take the roles from this git repository instead of the library
    #[arg(long, value_name = "URL")]
    git: Option<String>,
    /// The tag, branch or commit [default: the default branch]
    #[arg(long = "ref", value_name = "REF", requires = "git")]
    reference: Option<String>,
    /// The directory in the repository that is the role, or has the roles [default: its top]
    #[arg(long, value_name = "DIR", requires = "git")]
    path: Option<String>,
    /// The roles to add
    #[arg(value_name = "ROLE", required = true)]
    names: Vec<String>,
}

/// A role that has passed all checks.
struct NewRole {
    upstream: Upstream,
    values: Vec<RoleValue>,
}

pub(super) fn run(context: &Context, options: &Options) -> Result<Exit, Fail> {
    let site = context.site()?;
    let names = Vec::from_iter(role_names(&options.names));
    let failed = |error| context.failure("add", &names.join(", "), error);
    let path = options.path.as_deref().unwrap_or_default();
    let repository = match &options.git {
        Some(address) => Some(Repository::fetch(address, options.reference.as_deref(), path).map_err(failed)?),
        None => None,
    };
    if names.len() > 1 && repository.as_ref().is_some_and(Repository::is_one_role) {
        return Err(Fail::usage(
            "that directory of the repository is one role, so it takes one name",
        ));
    }

    // All roles are checked before the first is written, so that a misspelled name adds none.
    let mut roles = Vec::new();
    for name in &names {
        let role = prepare(context, &site, repository.as_ref(), name);
        roles.push((name, role.map_err(|error| context.failure("add", name, error))?));
    }

    let writer = site.writer().map_err(failed)?;
    for (name, role) in roles {
        let path = context.path(&format!("roles/{name}"));
        let Some(NewRole { upstream, values }) = role else {
            print([format!("{name}: already in {path}")]);
            continue;
        };

        writer
            .add(&upstream)
            .map_err(|error| context.failure("add", name, error))?;
        let version = upstream.record.label().map_or_default(|label| format!(" {label}"));
        print([format!(
            "{name}: added{version} from {} as {path}",
            source_of(&upstream.record)
        )]);
        advise(context, name, &values);
    }
    Ok(Exit::Done)
}

/// `None` if the site already has exactly this role, from the same source.
fn prepare(
    context: &Context,
    site: &Site,
    repository: Option<&Repository>,
    name: &str,
) -> Result<Option<NewRole>, RoleError> {
    let upstream = match repository {
        Some(repository) => repository.role(name)?,
        None => context.library.role(name)?.ok_or(RoleError::NotInLibrary)?,
    };
    if let Some(role) = site.role(name, &context.library)?
        && role.check_updatable().is_ok()
        && role.origin().map(source_of) == Some(source_of(&upstream.record))
        && role.differences(&upstream)?.is_empty()
    {
        return Ok(None);
    }

    site.check_vacant(name)?;
    let values = upstream.tree.values()?;
    Ok(Some(NewRole { upstream, values }))
}

fn advise(context: &Context, name: &str, values: &[RoleValue]) {
    let hint = |text: String| stderr_line(&format!("  hint: {}", printable(text)));
    let policy = context.path("inputs/cf.main");
    hint(format!(
        "give hosts the role with this line in {policy}: classes: any:: {name} = ( HOST... )"
    ));

    let file = context.path(&format!("values/{name}.toml"));
    for value in values.iter().filter(|value| value.must_be_set()) {
        let meaning = value.declared.as_ref().and_then(|declared| declared.meaning.as_ref());
        let meaning = meaning.map_or_default(|meaning| format!(": {meaning}"));
        hint(format!("{name}.{} is required{meaning}", value.name));
    }
    hint(format!(
        "'cfrole show {name}' lists its values; set them in {file}, and passwords as secrets, see cfvalues(5)"
    ));
}
