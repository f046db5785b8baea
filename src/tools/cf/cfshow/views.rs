//! The views of `cfshow`: each prints one state file as text and JSON. A new view is one function and one row of
//! [`VIEWS`].

use std::io;
use std::path::PathBuf;

use jiff::{Timestamp, ZonedDateTime};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::forget::Forget;
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::text::iso_time;
use dsau_transfer::state::{self, AgentLock, Audit, Classes, Digests, History, Hosts, Promises, Runs, Store};

/// Bytes of the object in the name of a lock.
const MAX_OBJECT_LEN: usize = 100;

/// One kind of record that cfshow can print, with the option that selects it.
pub(super) struct View {
    pub option: &'static str,
    pub short: char,
    pub help: &'static str,
    /// The name of the state file that has the records.
    pub file: &'static str,
    pub lines: fn(&Query) -> io::Result<Vec<Row>>,
    /// What `--purge` removes.
    pub forget: Option<Forget>,
}

/// In the order of `--help`.
pub(super) static VIEWS: &[View] = &[
    View {
        option: "locks",
        short: 'l',
        help: "When each promise was last checked",
        file: Promises::FILE,
        lines: locks,
        forget: Some(Forget::Locks),
    },
    View {
        option: "checksums",
        short: 'c',
        help: "Checksums of the files that are watched",
        file: Digests::FILE,
        lines: checksums,
        forget: Some(Forget::Checksums),
    },
    View {
        option: "classes",
        short: 'C',
        help: "How often and when each class was last defined",
        file: History::FILE,
        lines: classes,
        forget: Some(Forget::Classes),
    },
    View {
        option: "performance",
        short: 'p',
        help: "How long promises take",
        file: History::FILE,
        lines: performance,
        forget: Some(Forget::Performance),
    },
    View {
        option: "last-seen",
        short: 's',
        help: "Which hosts have communicated with this one, and when",
        file: Hosts::FILE,
        lines: last_seen,
        forget: Some(Forget::Hosts),
    },
    View {
        option: "active",
        short: 'a',
        help: "Which runs are in progress",
        file: "agent.lock",
        lines: active,
        forget: None,
    },
    View {
        option: "audit",
        short: 'A',
        help: "The audit log, if the policy sets Auditing = ( on )",
        file: Audit::FILE,
        lines: audit,
        forget: Some(Forget::Audit),
    },
];

/// `--last` takes a number, unlike the others.
pub(super) static LAST: View = View {
    option: "last",
    short: ' ',
    help: "The result of the last run, or of the last N runs",
    file: Runs::FILE,
    lines: last,
    forget: None,
};

/// What the views need to read and print their records.
pub(super) struct Query {
    /// The state directory.
    pub dir: PathBuf,
    /// The file of `-f`.
    pub file: Option<PathBuf>,
    /// The number of runs for `--last`.
    pub runs: usize,
    now: ZonedDateTime,
    host: String,
}

/// One record.
pub(super) struct Row {
    /// The text that `-r` matches.
    pub name: String,
    pub text: String,
    pub json: Value,
}

impl Query {
    pub fn new(dir: PathBuf, file: Option<PathBuf>) -> Query {
        Query {
            dir,
            file,
            runs: 1,
            now: ZonedDateTime::now(),
            host: HostName::new(&kernel_host_name()).short().to_string(),
        }
    }

    pub fn now(&self) -> i64 {
        self.now.timestamp().as_second()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.file.clone().unwrap_or_else(|| self.dir.join(name))
    }

    /// Reads a state file. A missing one is empty, unless `-f` named it.
    fn read<T: DeserializeOwned + Default>(&self, name: &str) -> io::Result<T> {
        match (Store::peek(&self.path(name))?, &self.file) {
            (None, Some(_)) => Err(io::ErrorKind::NotFound.into()),
            (found, _) => Ok(found.unwrap_or_default()),
        }
    }

    /// Seconds since the epoch as local time: `Sat Nov 21 20:49:25 2026`.
    fn ctime(&self, at: i64) -> String {
        let moment = Timestamp::from_second(at).unwrap_or_default();
        let moment = moment.to_zoned_datetime(self.now.time_zone().clone());
        moment.strftime("%a %b %e %H:%M:%S %Y").to_string()
    }

    /// As [`Query::ctime`], without seconds and year.
    fn minute(&self, at: i64) -> String {
        self.ctime(at).chars().take(16).collect()
    }
}

/// Reverses [`state::key_of`]. A name that is not valid UTF-8 stays escaped.
fn unescaped(key: &str) -> String {
    String::from_utf8(<Vec<u8> as bstr::ByteVec>::unescape_bytes(key)).unwrap_or_else(|_| key.to_string())
}

/// The text as a part of the name of a lock: shortened, and with `_` for all but letters and digits.
fn canonical(text: &str) -> String {
    let clean = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    text.chars().take(MAX_OBJECT_LEN).map(clean).collect()
}

/// `last._x3_cf.orc.shellcommand._bin_echo_lk_4439 = Sat Nov 21 20:49:25 2026`. In this view a *lock* is the
/// time when a promise was last checked. Its name has the phase instead of the
/// policy file, so a promise keeps its lock when it moves to another file.
fn locks(query: &Query) -> io::Result<Vec<Row>> {
    let promises: Promises = query.read(Promises::FILE)?;
    let line = |(key, at): (&String, &i64)| {
        let key = &unescaped(key);
        // The key is `PHASE.OPERATOR.OBJECT.DIGEST`. The object may contain dots, so the digest is split off from the right.
        let (phase, rest) = key.split_once('.').unwrap_or(("", key));
        let (operator, rest) = rest.split_once('.').unwrap_or(("", rest));
        let (object, digest) = rest.rsplit_once('.').unwrap_or((rest, ""));
        let object = object.trim_end_matches('.');
        let name = format!(
            "last.{phase}.{}.{operator}.{}_{digest}",
            canonical(&query.host),
            canonical(object)
        );
        Row {
            text: format!("{name} = {}", query.ctime(*at)),
            json: json!({"view": "lock", "phase": phase, "promise": operator, "object": object, "digest": digest,
                "last": iso_time(*at)}),
            name: key.clone(),
        }
    };
    Ok(promises.last.iter().map(line).collect())
}

/// `/etc/sum = BLAKE3=f4d5…`. The line names BLAKE3 because that is always used, whatever `checksum=` of the rule says.
fn checksums(query: &Query) -> io::Result<Vec<Row>> {
    let digests: Digests = query.read(Digests::FILE)?;
    let mut lines = Vec::new();
    for (file, by_checksum) in &digests.files {
        let file = unescaped(file);
        for (checksum, digest) in by_checksum {
            lines.push(Row {
                name: file.clone(),
                text: format!("{file} = BLAKE3={digest}"),
                json: json!({"view": "checksum", "file": file, "checksum": checksum, "algorithm": "blake3", "digest": digest}),
            });
        }
    }
    lines.dedup_by(|a, b| a.text == b.text && a.json == b.json);
    Ok(lines)
}

/// `( 1.0000 @ Sat Nov 21 20:44) linux`
fn classes(query: &Query) -> io::Result<Vec<Row>> {
    let history: History = query.read(History::FILE)?;
    // Persistent classes are in a second file. It belongs to this machine, so it is not combined with a file of `-f`.
    let persistent: Classes = match query.file {
        Some(_) => Classes::default(),
        None => query.read(Classes::FILE)?,
    };
    let until = |class: &str| persistent.until.get(class).filter(|until| **until > query.now());
    let line = |(class, seen): (&String, &state::ClassSeen)| {
        let until = until(class);
        let class = &unescaped(class);
        let holds = until.map_or_default(|until| format!(" (persistent until {})", query.ctime(*until)));
        Row {
            name: class.clone(),
            text: format!("( {:.4} @ {}) {class}{holds}", seen.probability, query.minute(seen.at)),
            json: json!({"view": "class", "class": class, "probability": seen.probability, "last": iso_time(seen.at),
                "persistent_until": until.map(|until| iso_time(*until))}),
        }
    };
    Ok(history.classes.iter().map(line).collect())
}

/// `( 0.0062 mins @ Sat Nov 21 20:44) Av  0.0062 +/-  0.0005 for Copy(127.0.0.1:/a > /b)`
fn performance(query: &Query) -> io::Result<Vec<Row>> {
    let history: History = query.read(History::FILE)?;
    let line = |(promise, timing): (&String, &state::Timing)| {
        let promise = &unescaped(promise);
        let average = timing.seconds.average;
        let deviation = timing.seconds.deviation();
        Row {
            name: promise.clone(),
            text: format!(
                "({:7.4} mins @ {}) Av {:7.4} +/- {:7.4} for {promise}",
                timing.last / 60.0,
                query.minute(timing.at),
                average / 60.0,
                deviation / 60.0,
            ),
            json: json!({"view": "performance", "promise": promise, "last": iso_time(timing.at),
                "seconds": timing.last, "average": average, "deviation": deviation}),
        }
    };
    Ok(history.promises.iter().map(line).collect())
}

/// `IP +                 localhost       127.0.0.1  @ [Sat Nov 21 20:44] not seen for (0.09) hrs, Av 0.00 +/- 0.00 hrs`
fn last_seen(query: &Query) -> io::Result<Vec<Row>> {
    let hosts: Hosts = query.read(Hosts::FILE)?;
    let hours = |seconds: f64| seconds / 3600.0;
    let line = |(key, contact): (&String, &state::Contact)| {
        // The key is `+ADDRESS` for a host that this machine has called, and `-ADDRESS` for one that has called this machine.
        let sign: String = key.chars().take(1).collect();
        let address = key.get(1..).unwrap_or_default();
        let silent = hours((query.now() - contact.at) as f64);
        let average = hours(contact.interval.average);
        let deviation = hours(contact.interval.deviation());
        let policy = contact
            .policy
            .as_ref()
            .map_or_default(|policy| format!(", policy {} since {}", policy.id, query.minute(policy.since)));
        Row {
            name: format!("{} {address}", contact.name),
            text: format!(
                "IP {sign} {:>25} {address:>15}  @ [{}] not seen for ({silent:.2}) hrs, Av {average:.2} +/- {deviation:.2} hrs{policy}",
                contact.name,
                query.minute(contact.at),
            ),
            json: json!({"view": "host", "direction": if sign == "+" { "out" } else { "in" }, "name": contact.name,
                "address": address, "last": iso_time(contact.at), "hours": silent,
                "average_hours": average, "deviation_hours": deviation,
                "policy": contact.policy.as_ref().map(|policy| json!({"generation": policy.id,
                    "since": iso_time(policy.since), "version": unescaped(&policy.version)}))}),
        }
    };
    Ok(hosts.seen.iter().map(line).collect())
}

/// `lock.cfagent.orc.1234 = Sat Nov 21 20:49:25 2026`: the holder of a lock and the time it was taken.
fn active(query: &Query) -> io::Result<Vec<Row>> {
    // With `-f`, only that file is read, as a lock of the agent.
    let agent = match &query.file {
        Some(file) => state::lock_holder(file)?,
        None => AgentLock::holder(&query.dir)?,
    };
    let scheduler = match query.file {
        Some(_) => None,
        None => state::lock_holder(&query.dir.join("cfexecd.lock"))?,
    };
    let held = [("cfagent", agent), ("cfexecd", scheduler)];
    Ok(held
        .into_iter()
        .filter_map(|(program, holder)| {
            let holder = holder?;
            let name = format!("lock.{program}.{}.{}", canonical(&query.host), holder.pid);
            Some(Row {
                text: format!("{name} = {}", query.ctime(holder.since)),
                json: json!({"view": "active", "program": program, "pid": holder.pid, "since": iso_time(holder.since)}),
                name,
            })
        })
        .collect())
}

/// `Sat Nov 21 20:49:25 2026 repaired files./etc/motd (cf.main:12, version 1.2)`
fn audit(query: &Query) -> io::Result<Vec<Row>> {
    let audit: Audit = query.read(Audit::FILE)?;
    let line = |entry: &state::AuditEntry| {
        let version = match entry.version.as_str() {
            "" => String::new(),
            version => format!(", version {version}"),
        };
        let mut json = serde_json::to_value(entry).unwrap_or_default();
        json["view"] = json!("audit");
        json["at"] = json!(iso_time(entry.at));
        Row {
            name: entry.promise.clone(),
            text: format!(
                "{} {} {} ({}{version})",
                query.ctime(entry.at),
                entry.outcome,
                entry.promise,
                entry.place
            ),
            json,
        }
    };
    Ok(audit.entries.iter().map(line).collect())
}

/// `Sat Nov 21 20:49:25 2026 12 promises: 10 kept, 1 repaired, 1 failed, 0 skipped, in 2.045 s`; the newest is last.
fn last(query: &Query) -> io::Result<Vec<Row>> {
    let runs: Runs = query.read(Runs::FILE)?;
    let line = |run: &state::RunSummary| {
        let mut text = format!("{} {run}", query.ctime(run.began));
        if let Some(version) = &run.version {
            text.push_str(&format!(", version {version}"));
        }
        if run.dry {
            text.push_str(", dry run");
        }
        if run.status != 0 {
            text.push_str(&format!(", status {}", run.status));
        }

        let mut json = serde_json::to_value(run).unwrap_or_default();
        json["view"] = json!("run");
        json["began"] = json!(iso_time(run.began));
        Row {
            name: text.clone(),
            text,
            json,
        }
    };
    let first = runs.runs.len().saturating_sub(query.runs);
    Ok(runs.runs[first..].iter().map(line).collect())
}
