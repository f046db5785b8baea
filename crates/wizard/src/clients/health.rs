//! The facts of a client, compared with the state of the master.

use std::collections::BTreeMap;
use std::fs;
use std::time::SystemTime;

use bstr::ByteSlice;
use dsau_base::digest::{hex, sha256};
use dsau_base::sys::{Paths, clock};
use dsau_base::text::{counted, duration_text};
use dsau_setup::remote::ScriptOutput;
use dsau_transfer::keys::{KeyStore, Location};
use dsau_transfer::wire::REPEATED_CONNECTION;
use serde::Serialize;
use serde_json::Value;

use super::reach;
use crate::context::Environment;
use crate::error::{ClientError, WizardError};
use crate::remote::first_run::{FetchFailure, FirstRun};
use crate::site::{files, staging};

/// Seconds of clock difference. More breaks copies that compare times, and confuses readers of logs.
const MAX_CLOCK_SKEW: u64 = 5;
/// Seconds since the last run of cfagent; the template of cf.main schedules it more often.
const MAX_RUN_AGE: u64 = 2 * 60 * 60;

/// The status of a cfagent that ran the last good policy.
const OUTDATED: u64 = 3;

/// The state of one client, as `--json` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ClientHealth {
    /// The fully qualified name.
    pub client: String,
    /// `trouble` is empty.
    pub ok: bool,
    /// Why root cannot run commands there.
    pub ssh: Option<String>,
    /// The master and the client trust each other's current key.
    pub keys: Option<bool>,
    /// Policy files that differ from those of the master.
    pub policy_differs: Vec<String>,
    /// Seconds since the master's version of them changed.
    pub policy_behind: Option<u64>,
    /// cfservd runs.
    pub cfservd: Option<bool>,
    /// cfservd starts at boot.
    pub boot: Option<bool>,
    /// It can fetch from the master.
    pub fetch: Option<bool>,
    /// A push can start its agent.
    pub push: Option<bool>,
    /// Seconds by which its clock is ahead of the master's.
    pub clock: Option<i64>,
    /// Seconds since the last run of cfagent began.
    pub last_run: Option<u64>,
    /// Promises that failed in the last run.
    pub failed: Option<u64>,
    /// Promises that a run would repair now.
    pub drift: Option<u64>,
    /// Problems, one clause each.
    pub trouble: Vec<String>,
    /// Why it cannot fetch.
    #[serde(skip)]
    cannot_fetch: Option<FetchFailure>,
    /// The digest of its public key.
    #[serde(skip)]
    key: Option<String>,
}

/// The state of the master, to compare with.
pub(crate) struct MasterState {
    pub now: SystemTime,
    /// The digest of its public key.
    key: Option<String>,
    /// Policy files: name → digest, age in seconds.
    pub policy: BTreeMap<String, (String, u64)>,
}

/// Adds problems of connections and copied keys. A connection that fails for a reason that is listed already is not mentioned.
pub(crate) fn check_connections(env: Environment<'_>, all: Vec<&mut ClientHealth>, here: &MasterState, is_down: bool) {
    let is_ready = |health: &ClientHealth| health.keys == Some(true) && health.cfservd == Some(true);
    let ready: Vec<String> = all
        .iter()
        .filter(|one| is_ready(one))
        .map(|one| one.client.clone())
        .collect();
    let mut pushes = reach::push_problems(env, &ready);
    let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
    // Members of the master's cluster share its key.
    for health in all.iter().filter(|health| health.key != here.key) {
        if let Some(key) = &health.key {
            owners.entry(key.clone()).or_default().push(health.client.clone());
        }
    }

    let now = jiff::Timestamp::now().as_second();
    for health in all {
        let push = pushes.remove(&health.client);
        health.push = is_ready(health).then_some(push.is_none());
        let fetch = if !is_down && health.keys == Some(true) {
            health.cannot_fetch.as_ref()
        } else {
            None
        };
        let twin = health
            .key
            .iter()
            .filter_map(|key| owners.get(key))
            .flatten()
            .find(|name| **name != health.client);
        let copied = twin
            .map(|twin| format!("it has the same key as {twin}"))
            .or_else(|| Location::read(env.paths, &health.client)?.suspicion(now));
        let fetch = fetch.map(|failure| reach::fetch_problem(env.paths, env.host, failure));
        health.trouble.extend([copied, fetch, push].into_iter().flatten());
        health.ok = health.trouble.is_empty();
    }
}

pub(crate) fn master_state(paths: &Paths, store: &KeyStore) -> Result<MasterState, WizardError> {
    let key = store.load_local().ok().map(|key| digest(key.public().pem().as_bytes()));
    Ok(MasterState {
        now: SystemTime::now(),
        key,
        policy: policy_digests(paths, None)?,
    })
}

/// The policy files that a host should have, with their digests and ages.
pub(crate) fn policy_digests(
    paths: &Paths,
    host: Option<&str>,
) -> Result<BTreeMap<String, (String, u64)>, WizardError> {
    let mut policy = BTreeMap::new();
    // Clients have no cfrun.hosts.
    for name in files::NAMES.into_iter().filter(|name| *name != "cfrun.hosts") {
        let path = paths.master().join("inputs").join(name);
        let failed = || WizardError::io(format!("cannot read {}", path.display()));
        let bytes = staging::served_policy(paths, host, name)?;
        let changed = fs::metadata(&path).and_then(|meta| meta.modified()).map_err(failed())?;
        let age = changed.elapsed().unwrap_or_default().as_secs();
        policy.insert(name.to_string(), (digest(&bytes), age));
    }
    Ok(policy)
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    hex(&sha256(bytes))
}

pub(crate) fn unreachable_client(name: &str, fault: Option<&ClientError>) -> ClientHealth {
    let why = fault.map_or_else(|| "no answer".to_string(), ToString::to_string);
    ClientHealth {
        client: name.to_string(),
        trouble: vec![why.clone()],
        ssh: Some(why),
        ..ClientHealth::default()
    }
}

/// Compares the facts of a client with the master. `known`: the digest of the client's key that the master trusts.
pub(crate) fn evaluate(name: &str, output: &ScriptOutput, here: &MasterState, known: Option<&str>) -> ClientHealth {
    let mut health = ClientHealth {
        client: name.to_string(),
        cfservd: Some(false),
        boot: Some(false),
        ..ClientHealth::default()
    };
    let mut is_broken = false;
    let mut key = None;
    let mut trusts = Vec::new();
    let mut policy = BTreeMap::new();

    for line in output.stdout.lines() {
        let line = line.to_str_lossy();
        let (word, rest) = line.split_once(' ').unwrap_or((&line, ""));
        match word {
            "now" => health.clock = ahead(rest, output.first_output.unwrap_or(here.now)),
            "key" => key = Some(rest.to_string()),
            "trusts" => trusts.push(rest.to_string()),
            "policy" => {
                if let Some((file, digest)) = rest.split_once(' ') {
                    policy.insert(file.to_string(), digest.to_string());
                }
            }
            "running" => health.cfservd = Some(true),
            "boot" => health.boot = Some(true),
            "last" => {
                let run: Value = serde_json::from_str(rest).unwrap_or_default();
                health.failed = run["failed"].as_u64();
                is_broken = run["status"].as_u64() == Some(OUTDATED);
                health.last_run = run["began"].as_str().and_then(|began| seconds_since(began, here.now));
            }
            "update" if health.cannot_fetch.is_none() => {
                // Another run of this client is fetching just now.
                health.cannot_fetch = FirstRun::parse(rest.as_bytes())
                    .cannot_fetch
                    .filter(|failure| !failure.why.contains(REPEATED_CONNECTION));
            }
            "drift" => health.drift = rest.parse().ok(),
            _ => {}
        }
    }

    let mut trouble = Vec::new();
    let own = key.is_some() && key.as_deref() == known;
    let master = here.key.as_ref().is_some_and(|key| trusts.contains(key));
    health.keys = Some(own && master);
    health.key = key;
    health.fetch = health.drift.map(|_| health.cannot_fetch.is_none());
    if !own {
        trouble.push("its key does not match the stored one".to_string());
    }
    if !master {
        trouble.push("it does not have the master's key".to_string());
    }

    for (file, (digest, age)) in &here.policy {
        if policy.get(file) != Some(digest) {
            health.policy_differs.push(file.clone());
            let behind = health.policy_behind.get_or_insert(*age);
            *behind = (*behind).max(*age);
        }
    }
    if let Some(behind) = health.policy_behind {
        let files = health.policy_differs.join(", ");
        trouble.push(format!("its policy is {} behind ({files})", duration_text(behind)));
    }
    if is_broken {
        trouble.push("its policy has errors; the last valid one is in use".to_string());
    }
    if health.cfservd == Some(false) {
        trouble.push("cfservd is not running".to_string());
    } else if health.boot == Some(false) {
        trouble.push("cfservd is not started at boot".to_string());
    }
    if let Some(ahead) = health.clock.filter(|ahead| ahead.unsigned_abs() > MAX_CLOCK_SKEW) {
        let way = if ahead > 0 { "ahead" } else { "behind" };
        trouble.push(format!("its clock is {} {way}", duration_text(ahead.unsigned_abs())));
    }
    match health.last_run {
        None => trouble.push("cfagent has never run".to_string()),
        Some(ago) if ago > MAX_RUN_AGE => trouble.push(format!("cfagent ran {} ago", duration_text(ago))),
        Some(_) => {}
    }
    if let Some(failed @ 1..) = health.failed {
        trouble.push(format!("the last run failed to keep {}", counted(failed, "promise")));
    }
    if let Some(drift @ 1..) = health.drift {
        trouble.push(format!("a run would repair {}", counted(drift, "promise")));
    }
    health.ok = trouble.is_empty();
    health.trouble = trouble;
    health
}

fn ahead(said: &str, first_output: SystemTime) -> Option<i64> {
    let theirs: i64 = said.trim().parse().ok()?;
    let ours = clock::seconds_at(first_output)?;
    Some(theirs - i64::try_from(ours).ok()?)
}

fn seconds_since(moment: &str, now: SystemTime) -> Option<u64> {
    let at: jiff::Timestamp = moment.parse().ok()?;
    Some(clock::seconds_at(now)?.saturating_sub(u64::try_from(at.as_second()).ok()?))
}

impl ClientHealth {
    pub fn line(&self, width: usize) -> String {
        let text = if self.ok {
            format!(
                "ok, cfagent ran {} ago",
                duration_text(self.last_run.unwrap_or_default())
            )
        } else {
            self.trouble.join("; ")
        };
        format!("{:width$}  {text}", self.client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn here() -> MasterState {
        let policy = [("cf.main", "aa", 300), ("update.conf", "bb", 90_000)];
        MasterState {
            now: SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000),
            key: Some("mm".into()),
            policy: policy
                .map(|(name, digest, age)| (name.to_string(), (digest.to_string(), age)))
                .into(),
        }
    }

    fn said(text: &str) -> ScriptOutput {
        ScriptOutput {
            stdout: text.into(),
            first_output: Some(here().now),
            ..ScriptOutput::default()
        }
    }

    const WELL: &str = "now 1000001\nkey cc\ntrusts mm\npolicy update.conf bb\npolicy cf.main aa\nrunning\nboot\n\
                        last {\"began\":\"1970-01-12T13:45:00Z\",\"failed\":0}\ndrift 0\n";

    #[test]
    fn healthy_client_is_ok() {
        let health = evaluate("c1", &said(WELL), &here(), Some("cc"));
        assert!(health.ok, "{health:?}");
        assert_eq!(health.line(4), "c1    ok, cfagent ran 100 s ago");
    }

    #[test]
    fn each_problem_is_reported() {
        for (from, to, trouble) in [
            ("key cc", "key xx", "its key does not match the stored one"),
            ("trusts mm\n", "", "it does not have the master's key"),
            ("cf.main aa", "cf.main old", "its policy is 5 min behind (cf.main)"),
            ("policy update.conf bb\n", "", "its policy is 25 h behind (update.conf)"),
            ("running\n", "", "cfservd is not running"),
            ("boot\n", "", "cfservd is not started at boot"),
            ("now 1000001", "now 1000075", "its clock is 75 s ahead"),
            ("now 1000001", "now 990000", "its clock is 2 h behind"),
            ("T13:45", "T01:45", "cfagent ran 12 h ago"),
            ("\"failed\":0", "\"failed\":1", "the last run failed to keep 1 promise"),
            (
                "\"failed\":0",
                "\"failed\":0,\"status\":3",
                "its policy has errors; the last valid one is in use",
            ),
            ("drift 0", "drift 3", "a run would repair 3 promises"),
        ] {
            assert!(WELL.contains(from), "{from}");
            let health = evaluate("c1", &said(&WELL.replacen(from, to, 1)), &here(), Some("cc"));
            assert!(!health.ok);
            assert_eq!(health.trouble, [trouble]);
        }
    }

    #[test]
    fn malformed_output_is_a_problem() {
        for text in ["", "\n\nlast\nlast {\ndrift []\npolicy\nnow x\n", "\u{fffd} \u{0}"] {
            assert!(!evaluate("c1", &said(text), &here(), None).ok);
        }
    }
}
