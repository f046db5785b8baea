//! Access rules: admits that never decide, are fully denied, or admit everybody to private files.

use bstr::{BStr, BString, ByteSlice};

use super::Lint;
use crate::classes::satisfy;
use crate::{Body, Rule, Section};

/// Paths that not everybody should read, with the reason.
static PRIVATE: &[(&str, &str)] = &[
    ("/", "all files on the server"),
    ("/etc", "it contains the server's passwords and keys"),
    ("/etc/shadow", "passwords"),
    ("/etc/ssh", "the server's keys"),
    ("/root", "root's home directory"),
    ("/home", "all homes"),
    ("/var", "it contains mail, spools and keys"),
    ("/var/opt/dsau/cfengine/ppkeys", "the server's keys"),
    ("/var/cfengine/ppkeys", "the server's keys"),
    ("/var/lib/cfengine2/ppkeys", "the server's keys"),
];

/// One path of an admit or deny rule.
struct AccessPath<'a> {
    rule: &'a Rule,
    path: BString,
    hosts: Vec<BString>,
}

impl AccessPath<'_> {
    fn for_all(&self) -> bool {
        let all = ["*", "any", "0.0.0.0/0", "::/0", ".*"];
        self.hosts.iter().any(|host| all.iter().any(|word| host == word))
    }
}

pub(super) fn check(lint: &mut Lint<'_>) {
    let admits = access_paths(lint, Section::Admit);
    let denies = access_paths(lint, Section::Deny);
    let mut found = Vec::new();
    for (at, admit) in admits.iter().enumerate() {
        // The first admit rule that matches decides. So this one never applies if an earlier rule for a parent directory is active
        // whenever this one is.
        let shadow = admits[..at].iter().find(|earlier| {
            // Rules for the very same path add up, so they do not shadow each other.
            earlier.path != admit.path
                && covers(earlier.path.as_bstr(), admit.path.as_bstr())
                && satisfy::implies(&admit.rule.class, &earlier.rule.class)
        });
        // A shadow at the same position is another path of the same rule, and admits the same hosts.
        if let Some(earlier) = shadow.filter(|earlier| earlier.rule.pos != admit.rule.pos) {
            let message = format!(
                "admit rule for {} never applies: the first matching rule wins ({} at {})",
                admit.path, earlier.path, earlier.rule.pos
            );
            found.push(("shadowed-admit", admit, message, "put the longer path first"));
            continue;
        }

        // A deny rule takes back all that this rule admits.
        let denied = denies.iter().find(|deny| {
            let denies_same_hosts =
                deny.for_all() || (!admit.hosts.is_empty() && admit.hosts.iter().all(|host| deny.hosts.contains(host)));
            denies_same_hosts
                && covers(deny.path.as_bstr(), admit.path.as_bstr())
                && satisfy::implies(&admit.rule.class, &deny.rule.class)
        });
        if let Some(deny) = denied {
            let message = format!(
                "admit rule for {} has no effect: the deny rule for {} at {} overrides it",
                admit.path, deny.path, deny.rule.pos
            );
            found.push((
                "denied-admit",
                admit,
                message,
                "deny overrides admit, regardless of order",
            ));
            continue;
        }

        // A private path is open to all.
        let private = PRIVATE.iter().find(|(path, _)| admit.path == *path);
        let keys = admit.path.ends_with(b"/ppkeys") || admit.path.ends_with(b"localhost.priv");
        let why = private.map(|(_, why)| *why).or(keys.then_some("the server's keys"));
        if let Some(why) = why
            && admit.for_all()
        {
            let message = format!("any host can read {}: {why}", admit.path);
            found.push((
                "open-admit",
                admit,
                message,
                "list the hosts explicitly, or admit only what they need",
            ));
        }
    }

    let found: Vec<_> = found
        .into_iter()
        .map(|(check, entry, message, hint)| (check, entry.rule.pos.clone(), message, hint))
        .collect();
    for (check, pos, message, hint) in found {
        lint.warn(check, &pos, message, hint);
    }
}

/// One entry for each path of each rule of `admit:` or `deny:`, with variables and lists expanded.
fn access_paths<'a>(lint: &Lint<'a>, section: Section) -> Vec<AccessPath<'a>> {
    let context = &lint.program.context;
    let split = |text: BString| -> Vec<BString> {
        text.split(|byte| *byte == b',' || byte.is_ascii_whitespace())
            .filter(|word| !word.is_empty())
            .map(|word| word.to_ascii_lowercase().into())
            .collect()
    };
    let rules = lint.program.section(section);
    rules
        .flat_map(|rule| {
            let mut hosts = Vec::new();
            if let Body::Members(members) = &rule.body {
                for (word, _) in members {
                    hosts.extend(context.iterate(word.as_bstr()).into_iter().take(1000).flat_map(split));
                }
            }

            context
                .iterate(rule.promiser.as_bstr())
                .into_iter()
                .take(1000)
                .map(move |path| AccessPath {
                    rule,
                    path: trimmed(&path),
                    hosts: hosts.clone(),
                })
        })
        .collect()
}

fn trimmed(path: &BString) -> BString {
    match path.trim_end_with(|c| c == '/') {
        b"" => "/".into(),
        path => path.into(),
    }
}

/// Whether `above` is the path or a parent directory of it.
pub(crate) fn covers(above: &BStr, path: &BStr) -> bool {
    above == "/"
        || path
            .strip_prefix(above.as_bytes())
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}
