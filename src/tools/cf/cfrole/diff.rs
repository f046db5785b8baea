//! `cfrole diff`: unified diffs from the copies to their sources, each after a line that says which side has changed.

use std::io::{self, IsTerminal};

use bstr::BString;

use super::context::{Context, printable};
use super::source::SourceOptions;
use dsau_base::diag::{Exit, Fail, Out, harmless, lost_output};
use dsau_base::diff::unified;
use dsau_roles::{Change, Difference, Object};

/// The statuses of diff(1).
const DIFFERENT: Exit = Exit::Code(1);
const TROUBLE: Exit = Exit::Code(2);

#[derive(clap::Args)]
pub(super) struct Options {
    /// Only name the files that differ
    #[arg(short = 'q', long)]
    brief: bool,
    #[command(flatten)]
    source: SourceOptions,
    /// The roles to compare [default: all that can be updated]
    #[arg(value_name = "ROLE")]
    names: Vec<String>,
}

pub(super) fn run(context: &Context, options: &Options) -> Result<Exit, Fail> {
    let site = context.site()?;
    let mut lines = Vec::new();
    let is_complete = context.each_role(&site, &options.names, "compare", |role| {
        let upstream = role.upstream(&context.library, options.source.new_source())?;
        for difference in role.differences(&upstream)? {
            let path = format!("roles/{}/{}", role.name, printable(&difference.path));
            lines.push(format!("{path}: {}", cause(&difference)).into());
            if !options.brief {
                let old = role.tree().objects.get(&difference.path);
                lines.extend(patch(&path, old, upstream.tree.objects.get(&difference.path)));
            }
        }
        Ok(())
    });

    write(&lines).map_err(|error| Fail::new(TROUBLE, "cannot write the output").because(error))?;
    Ok(match (is_complete, lines.is_empty()) {
        (false, _) => TROUBLE,
        (true, false) => DIFFERENT,
        (true, true) => Exit::Done,
    })
}

/// A pipe gets the contents as they are, so that patch(1) can apply them.
fn write(lines: &[BString]) -> io::Result<()> {
    let is_terminal = io::stdout().is_terminal();
    let mut out = Out::stdout();
    for line in lines {
        out.line(if is_terminal { harmless(line) } else { line.to_vec() })?;
    }
    drop(out);
    lost_output().map_or(Ok(()), Err)
}

fn cause(difference: &Difference) -> String {
    let verb = |change| match change {
        Change::Mode => "execute bit changed".into(),
        change => change.to_string(),
    };
    match difference.edit {
        None => format!("{} by the update", verb(difference.change)),
        Some(edit) if difference.is_update => format!("{} locally, and also changed in the source", verb(edit)),
        Some(edit) => format!("{} locally", verb(edit)),
    }
}

fn patch(path: &str, old: Option<&Object>, new: Option<&Object>) -> Vec<BString> {
    let mut lines = Vec::new();
    if let Some((old, new)) = old.zip(new)
        && old.kind() != new.kind()
    {
        lines.push(format!("The copy has a {}, and the source has a {}", noun(old), noun(new)).into());
    }
    let old_text = old.map_or_default(Object::normalized);
    let new_text = new.map_or_default(Object::normalized);
    if let Some((Object::File { content: old, .. }, Object::File { content: new, .. })) = old.zip(new)
        && old != new
        && old_text == new_text
    {
        lines.push("The copy and the source differ only in their line ends".into());
    }
    if old_text == new_text || old == Some(&Object::Unread) {
        return lines;
    }

    let name = |side: &str, object: Option<&Object>| object.map_or("/dev/null".into(), |_| format!("{side}/{path}"));
    let old_name = name("a", old);
    let new_name = name("b", new);
    if [old, new].iter().any(|object| matches!(object, Some(Object::Link(_)))) {
        let target = |object: Option<&Object>| match object {
            Some(Object::Link(target)) => format!("a link to {}", printable(target)),
            _ => "no link".into(),
        };
        lines.push(format!("The copy has {}, and the source has {}", target(old), target(new)).into());
    } else if old_text.contains(&0) || new_text.contains(&0) {
        lines.push(format!("Binary files {old_name} and {new_name} differ").into());
    } else {
        lines.extend(unified(&old_name, &new_name, &old_text, &new_text));
    }
    lines
}

fn noun(object: &Object) -> &'static str {
    match object {
        Object::Unread => "special or very large file",
        object => object.kind(),
    }
}
