//! The policy of the server: reads it and reloads it when its files change.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use bstr::BString;
use jiff::ZonedDateTime;
use log::{error, info, warn};

use dsau_agent::last_good::{PolicySnapshot, Reader};
use dsau_base::sys::Paths;
use dsau_base::sys::process::split;
use dsau_policy::facts::{HostFacts, Machine, initial_context};
use dsau_policy::{self as policy, PolicyError, Program};
use dsau_server::{Config, Server, load};
use dsau_transfer::state;
use dsau_transfer::state::files::LAST_GOOD_SERVER;

/// File name of the last valid policy in the state directory.
const LAST_GOOD: &str = LAST_GOOD_SERVER;
/// `cfservd.conf` reads the nodes of a cluster from one of these files, to let them start the agent. Templates up to 0.6.0 use the second.
const NODE_LISTS: [&str; 2] = ["/etc/cmcluster/cmclconfig", "/etc/corosync/corosync.conf"];

/// Where the policy of cfservd comes from, and which files must be watched for its changes.
pub struct Policy {
    pub paths: Paths,
    /// The file of the policy that is read first: `cfservd.conf`, or that of `-f`.
    pub entry: BString,
    env: Vec<(OsString, OsString)>,
    launcher: Vec<BString>,
    options: policy::Options,
    /// Programs for `--lint`.
    pub programs: Vec<Program>,
    /// Directory for the last valid policy. `None` for a file of `-f` and with `-p`.
    last_good_dir: Option<PathBuf>,
    /// The files of the policy, with their stamps when it was read. Empty if there is no policy.
    pub watched: Vec<(PathBuf, Option<Stamp>)>,
    /// The stamps of [`NODE_LISTS`] when the policy was read.
    node_lists: [Option<Stamp>; 2],
    /// When the policy in force was loaded.
    since: ZonedDateTime,
}

/// What shows that a file has changed: inode, size, mtime in seconds and nanoseconds, and the nanoseconds of ctime.
type Stamp = (u64, u64, i64, i64, i64);

fn stamp(path: &PathBuf) -> Option<Stamp> {
    let meta = fs::metadata(path).ok()?;
    Some((
        meta.ino(),
        meta.size(),
        meta.mtime(),
        meta.mtime_nsec(),
        meta.ctime_nsec(),
    ))
}

impl Policy {
    pub(super) fn new(arguments: &super::Options) -> Self {
        let entry = arguments.file.clone();
        let library_path = arguments.ld_library_path.clone();
        let launcher = arguments
            .launcher
            .as_ref()
            .map_or_default(|line| split(line.as_encoded_bytes()));
        let paths = Paths::from_env();
        let is_default_policy = entry == "cfservd.conf" && !arguments.parse_only;
        let options = policy::Options {
            keep_text: arguments.lint,
            ..policy::Options::default()
        };
        Policy {
            last_good_dir: is_default_policy.then(|| paths.state()),
            paths,
            options,
            programs: Vec::new(),
            entry: entry.into_encoded_bytes().into(),
            launcher,
            env: library_path
                .map(|path| ("LD_LIBRARY_PATH".into(), path))
                .into_iter()
                .collect(),
            watched: Vec::new(),
            node_lists: [None; 2],
            since: ZonedDateTime::now(),
        }
    }

    /// Reads the policy. Its files are watched from then on, even if they have errors.
    pub fn read(&mut self) -> Result<Config, Vec<PolicyError>> {
        let host = HostFacts::detect();
        let now = ZonedDateTime::now();
        let context = initial_context(&host, &now);
        let mut world = Machine::new(&self.paths, host);
        let mut reader = Reader::recording(&mut world, now.timestamp().as_second(), false);

        // The stamps are taken first, so that a change during the reading is noticed.
        self.update_stamps();
        let (mut config, program) = load(self.entry.as_ref(), &self.options, context, &mut reader)?;
        for warning in &program.warnings {
            warn!("{warning}");
        }
        if let Some(dir) = self.last_good_dir.as_deref()
            && !program.files.is_empty()
            && let Err(error) = state::Store::open(dir).and_then(|store| reader.read.keep(&store, LAST_GOOD))
        {
            warn!("cannot keep this policy as the last good one: {error}");
        }

        config.env.clone_from(&self.env);
        config.launcher.clone_from(&self.launcher);
        // If the policy has the same files as before, the stamps from before the reading stay. Otherwise the new files are watched.
        let known: Vec<PathBuf> = self.watched.iter().map(|(path, _)| path.clone()).collect();
        if program.files != known {
            self.watched = program.files.iter().map(|path| (path.clone(), stamp(path))).collect();
        }
        if self.options.keep_text {
            self.programs.push(program);
        }
        Ok(config)
    }

    /// Loads the stored copy of the last valid policy. It is used if the policy has `errors` when the server starts, so that the host can
    /// still be managed and repaired.
    pub fn read_last_good(&mut self, errors: &[PolicyError]) -> Option<Config> {
        let store = state::Store::open(self.last_good_dir.as_deref()?).ok()?;
        let kept = PolicySnapshot::load(&store, LAST_GOOD)
            .ok()
            .filter(|kept| !kept.is_empty())?;
        let since = jiff::Timestamp::from_second(kept.since).unwrap_or_default();
        self.since = since.to_zoned_datetime(jiff::tz::TimeZone::system());

        let host = HostFacts::detect();
        let context = initial_context(&host, &ZonedDateTime::now());
        let mut world = Machine::new(&self.paths, host);
        let mut reader = Reader::replaying(&mut world, kept);
        let (mut config, program) = load(self.entry.as_ref(), &self.options, context, &mut reader).ok()?;
        config.env.clone_from(&self.env);
        config.launcher.clone_from(&self.launcher);
        self.watched = program.files.iter().map(|path| (path.clone(), stamp(path))).collect();
        self.refuse(errors);
        Some(config)
    }

    /// Watches for the policy that the first run of the agent will fetch. Until then, no client is admitted.
    /// Returns false if no such policy is expected.
    pub fn await_first(&mut self) -> bool {
        let inputs = self.paths.inputs();
        let is_coming = self.last_good_dir.is_some() && inputs.join("update.conf").exists();
        if is_coming {
            warn!(
                "{} does not exist yet: refusing all requests until cfagent has fetched it",
                self.entry
            );
            self.watched = vec![(inputs.join(self.entry.to_string()), None)];
        }
        is_coming
    }

    /// Logs the errors of a policy that is not used, and watches the files that have them.
    pub fn refuse(&mut self, errors: &[PolicyError]) {
        for error in errors {
            error!("{error}");
            // Also watch a file that is imported for the first time, to notice its repair.
            let file = PathBuf::from(error.pos.file.as_ref());
            if !self.watched.iter().any(|(known, _)| *known == file) {
                self.watched.push((file.clone(), stamp(&file)));
            }
        }
        error!("the policy has errors: keeping the one loaded on {}", time(&self.since));
    }

    pub fn update_stamps(&mut self) {
        for (path, known) in &mut self.watched {
            *known = stamp(path);
        }
        self.node_lists = self.stamp_node_lists();
    }

    fn stamp_node_lists(&self) -> [Option<Stamp>; 2] {
        NODE_LISTS.map(|file| stamp(&self.paths.at(file)))
    }

    pub fn changed(&self) -> bool {
        self.watched.iter().any(|(path, known)| stamp(path) != *known) || self.stamp_node_lists() != self.node_lists
    }

    /// Reloads a changed policy. A broken or missing one changes nothing.
    pub fn reload(&mut self, server: &Server) {
        let before = self.watched.clone();
        match self.read() {
            // A missing policy is read without an error, but leaves no files to watch.
            Ok(config) if !self.watched.is_empty() => {
                server.reconfigure(config);
                self.since = ZonedDateTime::now();
                info!("reloaded the policy");
            }
            Ok(_) => {
                self.watched = before;
                self.update_stamps();
                error!(
                    "{} no longer exists: keeping the policy loaded on {}",
                    self.entry,
                    time(&self.since)
                );
            }
            Err(errors) => self.refuse(&errors),
        }
    }
}

/// The format of ctime(3).
pub fn time(moment: &ZonedDateTime) -> String {
    moment.strftime("%a %b %e %H:%M:%S %Y").to_string()
}
