//! The called side: `cfagent -Z DIGEST` runs the call with that digest from `rpc_in`.
//!
//! The call and the policy are read, and the file for the answer is opened, before privileges are dropped.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::agent_id::AgentId;
use super::bundle::{self, Call, Reply, meant};
use super::spool::{self, SpoolDir};
use crate::reporting::outcome::Counts;
use crate::rules::promise::BytesPath;
use dsau_base::sys::{Paths, identity};
use dsau_base::text::read_to_limit;
use dsau_policy::{Body, Context, Rule, Section};
use dsau_transfer::fsx::{Meta, Place};

/// Bytes of the largest policy file of a method.
const MAX_POLICY_SIZE: u64 = 32 << 20;

/// The call that this run carries out.
pub struct Called {
    pub id: AgentId,
    /// See [`crate::Run::id`].
    pub run: String,
    pub is_pushed: bool,
    call: Call,
    /// The path and content of the policy file.
    pub policy: (PathBuf, Vec<u8>),
    answer: Reply,
    out: File,
}

impl Called {
    /// In the environment: whether the caller belongs to a push. Every caller sets it, so it is never inherited.
    pub const PUSHED: &str = "DSAU_CALLER_PUSHED";
    pub const RUN: &str = "DSAU_CALLER_RUN";
    /// The exit status of a method that has answered, but has not recorded all its changes.
    pub const UNRECORDED: u8 = 4;

    pub(crate) fn open(paths: &Paths, digest: &[u8], now: i64) -> Result<Called, String> {
        let digest = std::str::from_utf8(digest)
            .ok()
            .filter(|text| bundle::is_digest(text.as_bytes()))
            .ok_or("-Z requires the digest of a call, 32 hexadecimal digits")?;
        let spool_dir = SpoolDir::open(&spool::incoming(paths), false, None)?;
        let name = spool_dir
            .find(digest)
            .ok_or(format!("method call {digest} not found"))?;
        let bytes = spool_dir
            .read(name.as_bstr())
            .map_err(|error| format!("{name}: {error}"))?;
        if bundle::digest(&bytes) != digest {
            return Err(format!("the call {name} does not match its digest"));
        }

        let call = Call::decode(&bytes).map_err(|why| format!("the call {name}: {why}"))?;
        if call.until < now {
            return Err(format!("the call {name} has expired"));
        }

        let policy = read(call.file.as_path())?;
        let out = spool_dir
            .blank(spool::reply_name(name.as_bstr()).as_bstr())
            .map_err(|error| format!("the answer to {name}: {error}"))?;
        let answer = Reply {
            name: call.name.clone(),
            call: digest.to_string(),
            until: call.until,
            ..Reply::default()
        };

        let id = std::env::var(AgentId::VARIABLE).ok();
        Ok(Called {
            id: id
                .and_then(|id| AgentId::parse(&id))
                .unwrap_or_else(|| AgentId::of_policy(&call.file)),
            run: std::env::var(Called::RUN).unwrap_or_else(|_| digest.into()),
            is_pushed: std::env::var_os(Called::PUSHED).is_some_and(|value| value == "true"),
            call,
            policy,
            answer,
            out,
        })
    }

    /// Whether the method runs as another user or in another root, and so cannot reach the state directory.
    pub fn is_apart(&self) -> bool {
        let run_as = &self.call.run_as;
        run_as.chroot.is_some() || run_as.uid.is_some_and(|uid| uid != nix::unistd::geteuid().as_raw())
    }

    /// Changes to the user and the directories of the method.
    pub fn enter(&self) -> io::Result<()> {
        let run_as = &self.call.run_as;
        let path = |path: &Option<BString>| path.as_ref().map(|path| path.as_path().to_path_buf());
        let root = path(&run_as.chroot);
        let dir = path(&run_as.chdir);
        identity::assume(run_as.uid, run_as.gid, root.as_deref(), dir.as_deref())
    }

    /// Sets arguments and classes before the policy is read.
    pub fn prepare(&self, context: &mut Context) {
        context.set_arguments(self.call.args.clone());
        for class in &self.call.classes {
            context.define(class);
        }
    }

    /// Checks that the policy is that of the method, and takes as many arguments.
    pub(crate) fn check(&self, context: &Context) -> Result<(), String> {
        let file = self.policy.0.display();
        let name = context.get("MethodName").map(|name| context.expand(name.as_bstr()));
        match name {
            None => return Err(format!("{file} sets no MethodName")),
            Some(name) if name != self.call.name => {
                return Err(format!("{file} defines method {name}, not {}", self.call.name));
            }
            Some(_) => {}
        }

        let words = context.list("MethodParameters");
        let parameters = meant(&words);
        let args = &self.call.args;
        if parameters.len() != args.len() {
            return Err(format!(
                "{file} takes {} arguments (MethodParameters), but {} were given",
                parameters.len(),
                args.len()
            ));
        }
        Ok(())
    }

    /// An argument is a file if its parameter in `MethodParameters` is an absolute path. Returns the path and the content of each such
    /// file that does not have its content yet.
    pub(crate) fn outdated_files(&self, context: &Context) -> Vec<(BString, Vec<u8>)> {
        let words = context.list("MethodParameters");
        words
            .iter()
            .zip(&self.call.args)
            .filter(|(word, _)| word.starts_with(b"/"))
            .filter(|(path, content)| !Place::of(path.as_path()).is_ok_and(|place| has_content(&place, content)))
            .map(|(path, content)| (path.to_vec().into(), content.to_vec()))
            .collect()
    }

    /// The methods that led here, with this one.
    pub fn chain(&self) -> Vec<BString> {
        let mut chain = self.call.chain.clone();
        chain.push(self.call.name.clone());
        chain
    }

    /// Seconds since the epoch; the time limit.
    pub fn until(&self) -> i64 {
        self.call.until
    }

    /// The prefix of locks: other arguments have other locks.
    pub fn lock(&self) -> String {
        let args = blake3::hash(&bundle::join(&self.call.args)).to_hex();
        format!("method.{}.{}", self.call.name, &args.as_str()[..16])
    }

    /// Sets what `ReturnVariables(…)` gives.
    pub fn return_variables(&mut self, values: &[BString]) {
        self.answer.values = values.to_vec();
    }

    /// Adds a class that `ReturnClasses(…)` gives.
    pub(crate) fn return_class(&mut self, class: &BString) -> Result<(), String> {
        let classes = &mut self.answer.classes;
        if classes.contains(class) {
            return Ok(());
        }
        if classes.len() >= bundle::MAX_VALUES {
            return Err(format!("more than {} classes", bundle::MAX_VALUES));
        }
        classes.push(class.clone());
        Ok(())
    }

    /// Writes the answer.
    pub fn finish(mut self, counts: Counts) -> io::Result<()> {
        self.answer.figures = [counts.kept, counts.repaired, counts.failed];
        let bytes = self.answer.encode();
        if bytes.len() > bundle::LIMIT {
            return Err(io::Error::other("its return values are too large"));
        }
        self.out.write_all(&bytes)
    }
}

/// Whether a file has this content already, so that it need not be written. Its mode and owner may differ, because the method may have
/// changed them. But in a shared directory such as /tmp anybody may have made the file, so there it counts only if [`is_protected`]
/// accepts it.
fn has_content(place: &Place, content: &[u8]) -> bool {
    let Ok(file) = place.dir.read(place.name()) else {
        return false;
    };
    let is_shared = || place.dir.self_meta().map_or(true, |dir| dir.mode() & 0o002 != 0);
    let is_trusted = |meta: Meta| meta.is_file() && (is_protected(&meta) || !is_shared());
    dsau_base::sys::at::file_meta(&file).is_ok_and(is_trusted)
        && read_to_limit(file, content.len() as u64).is_ok_and(|old| old == content)
}

/// Whether only root and the effective user can write to it.
fn is_protected(meta: &Meta) -> bool {
    (meta.uid() == 0 || meta.uid() == nix::unistd::geteuid().as_raw()) && meta.mode() & 0o022 == 0
}

/// Reads the policy file. It and its directory must belong to root or the effective user, and nobody else may write to them.
fn read(path: &Path) -> Result<(PathBuf, Vec<u8>), String> {
    let shown = path.display();
    let with_path = |error: io::Error| format!("{shown}: {error}");
    let place = Place::of(path).map_err(with_path)?;
    let file = place.dir.read(place.name()).map_err(with_path)?;
    let meta = dsau_base::sys::at::file_meta(&file).map_err(with_path)?;
    for (what, meta) in [
        ("it", meta),
        ("its directory", place.dir.self_meta().map_err(with_path)?),
    ] {
        if !is_protected(&meta) {
            return Err(format!(
                "{shown} was not run: {what} is owned by another user or writable by others"
            ));
        }
    }

    let mut text = Vec::new();
    file.take(MAX_POLICY_SIZE + 1)
        .read_to_end(&mut text)
        .map_err(with_path)?;
    if text.len() as u64 > MAX_POLICY_SIZE {
        return Err(format!("{shown} is too large"));
    }
    Ok((path.to_path_buf(), text))
}

/// Whether a rule is `ReturnVariables(…)` or `ReturnClasses(…)`, which are never locked.
pub fn is_return(rule: &Rule) -> bool {
    rule.section == Section::Alerts
        && matches!(rule.body, Body::Call(_))
        && [&b"ReturnVariables"[..], b"ReturnClasses"]
            .iter()
            .any(|name| rule.promiser.eq_ignore_ascii_case(name))
}
