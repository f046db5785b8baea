//! Judges a client for `csync_wizard --check`: compares the facts that `facts.sh` prints there with the state of the master.

use std::collections::BTreeMap;
use std::fs;
use std::time::SystemTime;

use bstr::ByteSlice;
use dsau_base::digest::{hex, sha256};
use dsau_base::sys::{Paths, clock};
use dsau_base::text::{counted, duration_text};
use dsau_base::version::Release;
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
use dsau_transfer::route::Route;

/// The tolerated difference of clocks, in seconds. More breaks copies that compare times, and confuses readers of logs.
const MAX_CLOCK_SKEW: u64 = 5;
/// The tolerated time since the last run of cfagent, in seconds. The template of cf.main schedules runs more often.
const MAX_RUN_AGE: u64 = 2 * 60 * 60;

/// The exit status of a cfagent that has found errors in its policy, and has run the last valid one instead.
const INVALID_POLICY: u64 = 3;

/// The state of one client, as `--json` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ClientHealth {
    /// The fully qualified name.
    pub client: String,
    pub route: Route,
    /// Whether `trouble` is empty.
    pub ok: bool,
    /// Why root cannot run commands on the client; `None` if it can.
    pub ssh: Option<String>,
    /// Its version of dsau.
    pub version: Option<String>,
    /// The master and the client trust each other's current key.
    pub keys: Option<bool>,
    /// The client's policy files that differ from those of the master.
    pub policy_differs: Vec<String>,
    /// Seconds since the oldest of the files in `policy_differs` was changed on the master.
    pub policy_behind: Option<u64>,
    /// cfservd runs.
    pub cfservd: Option<bool>,
    /// cfservd starts at boot.
    pub boot: Option<bool>,
    /// The client can fetch from the master.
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

/// Tests a push to each client, and adds the problems of connections and of copied keys to its health. A failed connection is not
/// mentioned if its cause is listed already. `is_down`: cfservd is not running on the master.
pub(crate) fn check_connections(
    env: Environment<'_>,
    all: Vec<&mut ClientHealth>,
    master: &MasterState,
    is_down: bool,
) {
    let is_ready = |health: &ClientHealth| {
        health.keys == Some(true) && health.cfservd == Some(true) && health.other_version().is_none()
    };
    let ready: Vec<String> = all
        .iter()
        .filter(|health| is_ready(health))
        .map(|health| health.client.clone())
        .collect();
    let mut pushes = reach::push_problems(env, &ready);

    let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
    // `owners` has the clients that use each key. The master's key is left out, because the members of its cluster share it.
    for health in all.iter().filter(|health| health.key != master.key) {
        if let Some(key) = &health.key {
            owners.entry(key.clone()).or_default().push(health.client.clone());
        }
    }

    let now = jiff::Timestamp::now().as_second();
    for health in all {
        let same_key = health.key.as_ref().and_then(|key| owners.get(key));
        let twin = same_key.and_then(|names| names.iter().find(|name| **name != health.client));
        if let Some(twin) = twin {
            health.trouble.push(format!("it has the same key as {twin}"));
        } else if let Some(location) = Location::read(env.paths, &health.client) {
            health.trouble.extend(location.suspicion(now));
        }

        // A failed fetch is worth naming only if the master's cfservd runs, and keys and release are right. Otherwise its cause is listed
        // already.
        if !is_down
            && health.other_version().is_none()
            && health.keys == Some(true)
            && let Some(failure) = &health.cannot_fetch
        {
            health
                .trouble
                .push(reach::fetch_problem(env.paths, env.host, &health.client, failure));
        }

        let push_problem = pushes.remove(&health.client);
        // No push was tried to a client that is not ready, so the result is unknown for it.
        health.push = is_ready(health).then_some(push_problem.is_none());
        health.trouble.extend(push_problem);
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

/// Compares the facts of a client with the master. `known_key`: the digest of the client's key that the master trusts.
pub(crate) fn evaluate(
    name: &str,
    output: &ScriptOutput,
    master: &MasterState,
    known_key: Option<&str>,
) -> ClientHealth {
    let mut health = ClientHealth {
        client: name.to_string(),
        cfservd: Some(false),
        boot: Some(false),
        ..ClientHealth::default()
    };
    let mut has_policy_errors = false;
    let mut trusts = Vec::new();
    let mut policy = BTreeMap::new();

    for line in output.stdout.lines() {
        let line = line.to_str_lossy();
        let (word, rest) = line.split_once(' ').unwrap_or((&line, ""));
        match word {
            "now" => health.clock = seconds_ahead(rest, output.first_output.unwrap_or(master.now)),
            "version" => health.version = Some(dsau_base::log::clean(rest)),
            "key" => health.key = Some(rest.to_string()),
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
                has_policy_errors = run["status"].as_u64() == Some(INVALID_POLICY);
                health.last_run = run["began"].as_str().and_then(|began| seconds_since(began, master.now));
            }
            "update" if health.cannot_fetch.is_none() => {
                // A repeated connection is no failure: another run of this client is fetching just now.
                health.cannot_fetch = FirstRun::parse(rest.as_bytes())
                    .cannot_fetch
                    .filter(|failure| !failure.why.contains(REPEATED_CONNECTION));
            }
            "drift" => health.drift = rest.parse().ok(),
            _ => {}
        }
    }

    if let Some(version) = health.other_version() {
        let remedy = if Release::of(version) < Release::ours() {
            format!("run 'csync_wizard --upgrade {name}'")
        } else {
            "upgrade the master".into()
        };
        health
            .trouble
            .push(format!("it has dsau {version}, so it gets no policy: {remedy}"));
    }

    let has_known_key = health.key.is_some() && health.key.as_deref() == known_key;
    let trusts_master = master.key.as_ref().is_some_and(|key| trusts.contains(key));
    health.keys = Some(has_known_key && trusts_master);
    if !has_known_key {
        health.trouble.push("its key does not match the stored one".to_string());
    }
    if !trusts_master {
        health.trouble.push("it does not have the master's key".to_string());
    }

    for (file, (digest, age)) in &master.policy {
        if policy.get(file) != Some(digest) {
            health.policy_differs.push(file.clone());
            health.policy_behind = health.policy_behind.max(Some(*age));
        }
    }
    if let Some(behind) = health.policy_behind {
        let files = health.policy_differs.join(", ");
        health
            .trouble
            .push(format!("its policy is {} behind ({files})", duration_text(behind)));
    }
    if has_policy_errors {
        health
            .trouble
            .push("its policy has errors; the last valid one is in use".to_string());
    }

    // Without a count of the drift, it is not known whether the client can fetch.
    if health.drift.is_some() {
        health.fetch = Some(health.cannot_fetch.is_none());
    }
    add_operating_problems(&mut health);
    health.ok = health.trouble.is_empty();
    health
}

/// Adds the problems of the client's cfservd, clock and last run to its `trouble`.
fn add_operating_problems(health: &mut ClientHealth) {
    let trouble = &mut health.trouble;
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
}

/// The seconds by which a client's clock is ahead. The client prints its time first, so it is compared with the arrival of its output.
fn seconds_ahead(client_time: &str, first_output: SystemTime) -> Option<i64> {
    let theirs: i64 = client_time.trim().parse().ok()?;
    let ours = clock::seconds_at(first_output)?;
    Some(theirs - i64::try_from(ours).ok()?)
}

fn seconds_since(moment: &str, now: SystemTime) -> Option<u64> {
    let at: jiff::Timestamp = moment.parse().ok()?;
    Some(clock::seconds_at(now)?.saturating_sub(u64::try_from(at.as_second()).ok()?))
}

impl ClientHealth {
    /// Its version, if that is of another release.
    fn other_version(&self) -> Option<&str> {
        self.version
            .as_deref()
            .filter(|version| !Release::of(version).is_ours())
    }

    /// The client's line in the output of `--check`, with its name padded to `width`.
    pub fn line(&self, width: usize) -> String {
        let is_linked = self.route == Route::Ssh;
        let text = if self.ok {
            let route = if is_linked { ", route ssh" } else { "" };
            format!(
                "ok, cfagent ran {} ago{route}",
                duration_text(self.last_run.unwrap_or_default())
            )
        } else {
            let route = if is_linked { "; route ssh" } else { "" };
            format!("{}{route}", self.trouble.join("; "))
        };
        format!("{:width$}  {text}", self.client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn master() -> MasterState {
        let policy = [("cf.main", "aa", 300), ("update.conf", "bb", 90_000)];
        MasterState {
            now: SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000),
            key: Some("mm".into()),
            policy: policy
                .map(|(name, digest, age)| (name.to_string(), (digest.to_string(), age)))
                .into(),
        }
    }

    fn script_output(text: &str) -> ScriptOutput {
        ScriptOutput {
            stdout: text.into(),
            first_output: Some(master().now),
            ..ScriptOutput::default()
        }
    }

    const WELL: &str = "now 1000001\nkey cc\ntrusts mm\npolicy update.conf bb\npolicy cf.main aa\nrunning\nboot\n\
                        last {\"began\":\"1970-01-12T13:45:00Z\",\"failed\":0}\ndrift 0\n";

    #[test]
    fn healthy_client_is_ok() {
        let health = evaluate("c1", &script_output(WELL), &master(), Some("cc"));
        assert!(health.ok, "{health:?}");
        assert_eq!(health.line(4), "c1    ok, cfagent ran 100 s ago");
    }

    #[test]
    fn each_problem_is_reported() {
        for (from, to, trouble) in [
            ("key cc", "key xx", "its key does not match the stored one"),
            (
                "boot\n",
                "boot\nversion 0.8.0\n",
                "it has dsau 0.8.0, so it gets no policy: run 'csync_wizard --upgrade c1'",
            ),
            (
                "boot\n",
                "boot\nversion 99.0.0\n",
                "it has dsau 99.0.0, so it gets no policy: upgrade the master",
            ),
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
            let health = evaluate("c1", &script_output(&WELL.replacen(from, to, 1)), &master(), Some("cc"));
            assert!(!health.ok);
            assert_eq!(health.trouble, [trouble]);
        }
    }

    #[test]
    fn malformed_output_is_a_problem() {
        for text in ["", "\n\nlast\nlast {\ndrift []\npolicy\nnow x\n", "\u{fffd} \u{0}"] {
            assert!(!evaluate("c1", &script_output(text), &master(), None).ok);
        }
    }
}
