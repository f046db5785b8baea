//! The output of `--lint` and `--explain`, as text or as one JSON object a line.

use std::ffi::OsStr;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::{lint, site};
use dsau_base::diag::{Exit, Fail, Out, harmless};
use dsau_base::hosts::{CfrunHosts, HostName};
use dsau_base::sys::Paths;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::{self as policy, Explained, Mention, Program};
use dsau_transfer::fsx::{Kind, Local, Select, Source, SourceError};
use dsau_transfer::sync;

pub struct PolicyQuery {
    what: QueryKind,
    json: bool,
}

enum QueryKind {
    Lint,
    Explain(BString),
}

impl PolicyQuery {
    /// What `--explain WORD` or `--lint` ask for; `None` if neither was given.
    pub fn new(lint: bool, explain: Option<&OsStr>, json: bool) -> Option<PolicyQuery> {
        let what = match explain {
            Some(word) => QueryKind::Explain(word.as_bytes().into()),
            None if lint => QueryKind::Lint,
            None => return None,
        };
        Some(PolicyQuery { what, json })
    }

    /// Prints the answer for the programs that a run would use, `update.conf` first. The status is 1 if there are
    /// findings, or if the word to explain is unknown.
    pub fn answer(&self, programs: &[Program]) -> Result<Exit, Fail> {
        if programs.is_empty() {
            let fail = Fail::new(Exit::Failed, "no policy found");
            return Err(fail.hint("specify one with -f, or put cfagent.conf in the inputs directory"));
        }

        let terminal = std::io::stdout().is_terminal();
        let mut out = Out::stdout();
        let mut print = |text: String| {
            let line = if terminal {
                bstr::join("\n", text.lines().map(|line| harmless(line.as_bytes())))
            } else {
                text.into_bytes()
            };
            out.line(line)
                .map_err(|e| Fail::new(Exit::Failed, "cannot write").because(e))
        };

        match &self.what {
            QueryKind::Lint => {
                let (problems, has_failed) = lint::findings(programs, &managed_hosts(&Paths::from_env()));
                for problem in &problems {
                    print(if self.json {
                        site::json(problem).to_string()
                    } else {
                        site::text(problem, "", terminal)
                    })?;
                }
                Ok(if has_failed { Exit::Failed } else { Exit::Done })
            }
            QueryKind::Explain(word) => {
                let hosts = managed_hosts(&Paths::from_env());
                let all: Vec<Explained> = programs.iter().map(|program| explain(program, word, &hosts)).collect();
                let known = all.iter().any(|explained| explained.known);
                // Only the programs that know the word are printed. If none does, each of them says so.
                for (program, explained) in programs
                    .iter()
                    .zip(&all)
                    .filter(|(_, explained)| explained.known || !known)
                {
                    for line in self.explanation_lines(program, explained, programs.len() > 1) {
                        print(line)?;
                    }
                }
                Ok(if known { Exit::Done } else { Exit::Failed })
            }
        }
    }

    /// The lines of `--explain` for one program. If there are `several` programs, the text begins with the name of its file.
    fn explanation_lines(&self, program: &Program, explained: &Explained, several: bool) -> Vec<String> {
        if self.json {
            return explained_json(explained);
        }

        let mut lines = Vec::new();
        if several && let Some(file) = program.files.first() {
            lines.push(format!("{}:", file.display()));
        }
        if !explained.known {
            let text = match explained.about {
                policy::About::Path => format!("no rule touches {}", explained.word),
                _ => format!("nothing sets or uses {}", explained.word),
            };
            lines.push(text);
        }

        lines.extend(explained.facts.iter().cloned());
        lines.extend(
            explained
                .mentions
                .iter()
                .map(|mention| mention_text(mention, explained.about, program.main_sequence().count())),
        );
        lines
    }
}

/// What a program says about a word, and three further kinds of facts: the hosts whose name defines the word as a class, the values of
/// that name, and the golden files for that path.
fn explain(program: &Program, word: &BString, hosts: &[String]) -> Explained {
    let mut explained = policy::explain(program, word.as_bstr());
    let mut facts = Vec::new();
    if explained.about == policy::About::Class {
        for host in hosts.iter().filter(|host| gives_class(host, word)) {
            facts.push(format!("it is defined on {host} by its host name"));
        }
    }
    for (name, text, source) in program.context.values().explain(&word.to_str_lossy()) {
        facts.push(format!("{name} = {text}   {source}"));
    }
    facts.extend(golden_files(program, word));

    explained.known |= !facts.is_empty();
    explained.facts.extend(facts);
    explained
}

/// The names and declared aliases of the hosts that this master manages.
fn managed_hosts(paths: &Paths) -> Vec<String> {
    let hosts = CfrunHosts::read(&paths.cfrun_hosts()).unwrap_or_default().hosts;
    hosts
        .into_iter()
        .flat_map(|host| [host.name].into_iter().chain(host.aliases))
        .collect()
}

/// Whether a host has the class because of its name, short or whole.
fn gives_class(host: &str, class: &BString) -> bool {
    [HostName::new(host).short(), host]
        .iter()
        .any(|name| policy::canonify(name.as_bytes()) == *class)
}

/// One line for each file of the master that may be copied to `path`. A copy with `classdirs=` installs `SOURCE/web/etc/motd` as
/// `/etc/motd` on the hosts of the class `web`. SOURCE is read here if this machine has it, and otherwise from the server of the rule.
fn golden_files(program: &Program, path: &BString) -> Vec<String> {
    let mut found = Vec::new();
    for (rule, from, to) in policy::class_dirs(program) {
        if !path.starts_with(b"/") {
            continue;
        }
        let Some(relative) = path.strip_prefix(to.as_slice()) else {
            continue;
        };

        let from = Path::new(OsStr::from_bytes(&from));
        let relative = Path::new(OsStr::from_bytes(relative.trim_start_with(|c| c == '/')));
        let server = rule
            .attrs
            .get("server")
            .map(|attr| program.context.expand(attr.value.as_bstr()));
        let files = if from.is_dir() {
            class_files(&mut Local::new(false), from, relative)
        } else {
            server.map_or(Ok(Vec::new()), |server| {
                remote_files(&server.to_str_lossy(), from, relative)
            })
        };

        match files {
            Ok(files) => found.extend(files.into_iter().map(|(class, file)| {
                let place = match class.as_str() {
                    "all" => "on every machine".to_string(),
                    class => format!("where the class {class} is defined"),
                };
                format!("{}: copy: kept as {} {place}", rule.pos, file.display())
            })),
            Err(error) => found.push(format!(
                "{}: copy: files from the master may be copied there, but the master is unavailable: {error}",
                rule.pos
            )),
        }
    }
    found
}

/// As [`class_files`], on the cfservd of `server`.
fn remote_files(server: &str, from: &Path, relative: &Path) -> Result<Vec<(String, PathBuf)>, SourceError> {
    let options = sync::Options {
        connect: Duration::from_secs(5),
        timeout: Duration::from_secs(5),
        ..sync::Options::default()
    };
    class_files(&mut sync::connect(server, &options)?, from, relative)
}

/// Finds the files `from/CLASS/relative`, also as templates or encrypted. Returns the class and the path of each.
fn class_files(source: &mut dyn Source, from: &Path, relative: &Path) -> Result<Vec<(String, PathBuf)>, SourceError> {
    let level = |recurse| Select {
        recurse,
        ..Select::default()
    };
    let mut found = Vec::new();
    // Level 1 lists the class directories, and `from` itself, which has the empty path. Level 0 asks about one file only.
    for entry in source
        .manifest(from, &level(1))?
        .iter()
        .filter(|entry| !entry.path.is_empty())
    {
        let class = entry.path.to_str_lossy().into_owned();
        let file = from.join(OsStr::from_bytes(&entry.path)).join(relative);
        for suffix in [&b""[..], TEMPLATE_SUFFIX, b".age"] {
            let file = PathBuf::from(OsStr::from_bytes(&[file.as_os_str().as_bytes(), suffix].concat()));
            match source.manifest(&file, &level(0)) {
                Ok(entries) if entries.first().is_some_and(|entry| entry.kind != Kind::Dir) => {
                    found.push((class.clone(), file))
                }
                // The directory of another host or group is private.
                Err(SourceError::Refused(_)) => break,
                Ok(_) | Err(SourceError::Missing | SourceError::Io(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(found)
}

/// One line for a place in the policy that mentions the word. `entries` is the length of the action sequence.
///
/// For a path, the line also gives the *turn* of the rule: the position in the action sequence at which the rule is carried out.
fn mention_text(mention: &Mention, about: policy::About, entries: usize) -> String {
    let holds = if mention.holds { "holds" } else { "does not hold" };
    let is_about_path = about == policy::About::Path;
    let turn = match mention.turn {
        Some(turn) if is_about_path => format!(", turn {turn} of {entries}"),
        None if is_about_path && mention.relation == "touches" => ", no turn".into(),
        _ => String::new(),
    };
    let decides = if mention.decides.is_empty() {
        String::new()
    } else {
        format!(" [decides {}]", mention.decides.join(", "))
    };

    let relation = if is_about_path {
        String::new()
    } else {
        format!("{} ", mention.relation)
    };
    format!(
        "{}: {relation}{}: ({}:: {holds}{turn}) {}{decides}",
        mention.pos,
        mention.section,
        mention.class.text(),
        mention.does
    )
}

fn explained_json(explained: &Explained) -> Vec<String> {
    let word = explained.word.to_str_lossy();
    let about = explained.about.name();
    let mut lines = vec![
        serde_json::json!({
            "event": "explained",
            "word": word,
            "about": about,
            "known": explained.known,
            "facts": explained.facts,
        })
        .to_string(),
    ];
    lines.extend(explained.mentions.iter().map(|mention| {
        serde_json::json!({
            "event": "mention",
            "word": word,
            "about": about,
            "relation": mention.relation,
            "file": &*mention.pos.file,
            "line": mention.pos.line,
            "col": mention.pos.col,
            "section": mention.section,
            "class": mention.class.text().to_str_lossy(),
            "holds": mention.holds,
            "turn": mention.turn,
            "does": mention.does,
            "decides": mention.decides,
        })
        .to_string()
    }));
    lines
}
