//! `resolve`: the name servers in `/etc/resolv.conf`.

use std::io::{self, Read};

use bstr::{BStr, BString, ByteSlice};

use crate::changes::{At, Operation};
use crate::reporting::diff;
use crate::reporting::event::Digest;
use crate::reporting::notice::Notice;
use crate::run::{FileChange, Planned};
use crate::{Action, Job, Outcome, Promises, Run, Work};
use dsau_policy::Section;
use dsau_transfer::fsx::{FileAttributes, Place};

pub static ACTION: Action = Action {
    name: "resolve",
    section: Section::Resolve,
    operator: "resolve",
    once: true,
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

/// Bytes of the largest file that is edited.
const MAX_BYTES: u64 = 64 * 1024;

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut jobs = promises.due(run);
    jobs.retain(|job| promises.begin(run, job));
    if jobs.is_empty() {
        return;
    }

    let outcome = match rewrite(run, &jobs) {
        Ok(outcome) => outcome,
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot rewrite /etc/resolv.conf: {error}"));
            Outcome::Failed
        }
    };
    for job in &jobs {
        run.record(job, outcome);
        promises.end(run, job);
    }
}

fn rewrite(run: &mut Run<'_>, jobs: &[Job]) -> io::Result<Outcome> {
    let files = run.effects.files.clone();
    let link = run.query.paths.at("/etc/resolv.conf");
    let real = match files.follow(&link) {
        Ok((real, _)) => real,
        Err(error) if error.kind() == io::ErrorKind::NotFound => link.clone(),
        Err(error) => return Err(error),
    };
    let old = read(&files, &files.place(&real)?)?;

    // A symbolic link stays, and its target is written. The exception is the file in /run of a service such as
    // systemd-resolved, which rewrites it at any time: there the link is replaced by a file, which the service reads and leaves
    // alone.
    let generated =
        real.starts_with(std::fs::canonicalize(run.query.paths.at("/run")).unwrap_or_else(|_| "/run".into()));
    let path = if generated { link } else { real };
    let place = files.place(&path)?;
    let is_known = |domain: &BString| !domain.is_empty() && domain != "undefined.domain";
    let domain = run.query.get("domain").filter(is_known);
    let servers: Vec<BString> = jobs.iter().map(|job| job.object.clone()).collect();
    let keeps_old_lines = !run.query.is_on("EmptyResolvConf");
    let new = content(
        old.as_deref().unwrap_or_default(),
        domain.as_ref().map(|d| d.as_bstr()),
        &servers,
        keeps_old_lines,
    );
    // A link to a generated file is replaced even if the content is right.
    if !generated && old.as_deref() == Some(new.as_slice()) {
        return Ok(Outcome::Kept);
    }

    let shown = path.display();
    let attributes = FileAttributes {
        mode: 0o644,
        ..FileAttributes::default()
    };
    let change = FileChange::new(Operation::write(At::of(&place), &new, &attributes, None)).saying(
        format!("Saving edit changes to file {shown}"),
        format!("edit file {shown}"),
    );

    let lines = diff::unified(&path, old.as_deref().unwrap_or_default(), &new);
    if !run.effects.change(change.before(Notice::Diff(lines)))? {
        return Ok(Outcome::Kept);
    }
    if run.effects.report.wants_digests() {
        let name = path.as_os_str().as_encoded_bytes();
        run.effects
            .report
            .changed(name, old.as_deref().map(Digest::of), Some(Digest::of(&new)));
    }
    Ok(Outcome::Repaired)
}

fn read(files: &Planned, place: &Place) -> io::Result<Option<Vec<u8>>> {
    // A link that still exists here is dangling, such as that of a service which is switched off. The file replaces it.
    if files.look_at(place)?.is_none_or(|meta| meta.is_link()) {
        return Ok(None);
    }

    let Some(file) = files.read(place)? else {
        return Ok(None);
    };

    let mut content = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut content)?;
    if content.len() as u64 > MAX_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "file too large for a resolver configuration",
        ));
    }
    Ok(Some(content))
}

/// The new content: the domain, the servers in their order, then the other lines of the old file. A value that begins with a
/// digit or is an IPv6 address is a server; others are lines of their own.
fn content(old: &[u8], domain: Option<&BStr>, servers: &[BString], keeps_old_lines: bool) -> Vec<u8> {
    let mut lines: Vec<BString> = Vec::new();
    if let Some(domain) = domain {
        lines.push(BString::from([b"domain ", domain.as_bytes()].concat()));
    }
    for server in servers {
        let is_address = server.first().is_some_and(u8::is_ascii_digit)
            || server
                .to_str()
                .is_ok_and(|text| text.parse::<std::net::IpAddr>().is_ok());
        let line = if is_address {
            BString::from([b"nameserver ", server.as_bytes()].concat())
        } else {
            server.clone()
        };
        if !lines.contains(&line) {
            lines.push(line);
        }
    }

    if keeps_old_lines {
        // `domain` and `search` override each other, so the old lines of both kinds are dropped if the new lines have either.
        let sets_search = |line: &[u8]| matches!(line.fields().next(), Some(b"domain" | b"search"));
        let has_search = lines.iter().any(|line| sets_search(line));
        for line in old.lines() {
            let is_replaced = has_search && sets_search(line);
            if !is_replaced && !lines.iter().any(|known| known == line) {
                lines.push(line.into());
            }
        }
    }

    let mut content = Vec::new();
    for line in lines {
        content.extend_from_slice(&line);
        content.push(b'\n');
    }
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(old: &str, servers: &[&str], keep: bool) -> String {
        let servers: Vec<BString> = servers.iter().map(|server| BString::from(*server)).collect();
        String::from_utf8(content(old.as_bytes(), Some("example.org".into()), &servers, keep)).unwrap()
    }

    #[test]
    fn search_line_stays_without_a_domain() {
        let new = content(b"search a b\n", None, &["10.0.0.1".into()], true);
        assert_eq!(new.as_bstr(), "nameserver 10.0.0.1\nsearch a b\n");
        let new = content(b"search a b\n", None, &["search c".into()], true);
        assert_eq!(new.as_bstr(), "search c\n");
    }

    #[test]
    fn domain_and_servers_come_first() {
        let old = "search a b\noptions edns0\nnameserver 10.0.0.9\ndomain old\n";
        let wanted = "domain example.org\nnameserver 10.0.0.1\nsortlist x\nnameserver fe80::1\noptions edns0\nnameserver 10.0.0.9\n";
        let new = made(old, &["10.0.0.1", "sortlist x", "fe80::1"], true);
        assert_eq!(new, wanted);
        assert_eq!(
            made(&new, &["10.0.0.1", "sortlist x", "fe80::1"], true),
            wanted,
            "a second run changes nothing"
        );
        assert_eq!(
            made(old, &["10.0.0.1"], false),
            "domain example.org\nnameserver 10.0.0.1\n"
        );
    }
}
