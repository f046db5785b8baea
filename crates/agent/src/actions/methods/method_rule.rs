//! Parses a rule of `methods:`.

use bstr::{BString, ByteSlice};

use crate::method_call::bundle::{self, RunAs, is_nothing};
use crate::rules::owner;
use crate::run::state::RunState;
use crate::sources::is_local;
use crate::{Job, Query};
use dsau_policy::{Body, class_list};

/// `server=`
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MethodServer {
    /// `none`: the method is not called.
    Nowhere,
    /// This machine.
    Here,
    /// Another host; or this one by its own name, which means that others call the method here.
    Host(BString),
}

#[derive(Clone, Debug)]
pub struct MethodRule {
    pub name: BString,
    pub args: Vec<BString>,
    /// `action=`: the policy file, in the modules directory.
    pub file: BString,
    /// `server=`
    pub server: MethodServer,
    /// `returnvars=`
    pub vars: Vec<BString>,
    /// `returnclasses=`
    pub classes: Vec<BString>,
    /// The classes of `sendclasses=` that hold.
    pub send: Vec<BString>,
    /// All classes of `sendclasses=`: those that a caller may send.
    pub accept: Vec<BString>,
    /// `forcereplyto=`
    pub reply_to: Option<BString>,
    /// `owner=`, `group=`, `chdir=`, `chroot=`
    pub run_as: RunAs,
    /// `expireafter=`, in minutes.
    pub minutes: Option<i64>,
    /// The key of stored results.
    pub key: String,
}

impl MethodRule {
    pub(crate) fn of(query: &Query<'_>, job: &Job) -> Result<MethodRule, String> {
        if !matches!(job.rule.body, Body::Call(_)) {
            return Err("a method must be written as Name(arguments), without quotes".into());
        }

        let name = job.object.clone();
        if !bundle::is_name(&name) {
            return Err("a method name may contain only letters, digits and underscores".into());
        }
        if [&b"global"[..], b"main", b"update"].contains(&name.as_slice()) {
            return Err("the name is reserved for a context; $(NAME.variable) would be ambiguous".into());
        }

        let file = query.value(job, "action").unwrap_or_default();
        if file.is_empty() || file.starts_with(b".") || file.contains(&b'/') {
            return Err("action= must name a file in the modules directory".into());
        }

        let server = query.value(job, "server").unwrap_or_default().to_ascii_lowercase();
        let server = match server.as_slice() {
            b"none" => MethodServer::Nowhere,
            here if is_local(here.as_bstr()) => MethodServer::Here,
            host if bundle::is_host(host) => MethodServer::Host(host.into()),
            host => return Err(format!("invalid host name in server={}", host.as_bstr())),
        };
        let args = bundle::split(job.other.as_bstr());
        if args.len() > bundle::MAX_VALUES {
            return Err(format!("more than {} arguments", bundle::MAX_VALUES));
        }

        let id = |attr, look_up: fn(&bstr::BStr) -> Result<u32, String>| {
            query.value(job, attr).map(|name| look_up(name.as_bstr())).transpose()
        };
        let accept = names(query, job, "sendclasses")?;
        let reply_to = query
            .value(job, "forcereplyto")
            .map(|host| BString::from(host.to_ascii_lowercase()));
        if let Some(host) = reply_to.as_ref().filter(|host| !bundle::is_host(host)) {
            return Err(format!("invalid host name in forcereplyto={host}"));
        }

        let minutes = query
            .value(job, "expireafter")
            .and_then(|text| text.to_str().ok()?.trim().parse().ok());
        Ok(MethodRule {
            vars: names(query, job, "returnvars")?,
            classes: names(query, job, "returnclasses")?,
            send: accept.iter().filter(|class| query.has(class)).cloned().collect(),
            accept,
            reply_to,
            run_as: RunAs {
                uid: id("owner", owner::uid)?,
                gid: id("group", owner::gid)?,
                chdir: query.value(job, "chdir"),
                chroot: query.value(job, "chroot"),
            },
            minutes: minutes.filter(|minutes| *minutes > 0),
            key: RunState::key(query.phase, "method", job),
            name,
            args,
            file,
            server,
        })
    }

    /// The call as messages show it: `Name(arguments)`.
    pub fn shown(&self) -> String {
        let args: Vec<String> = self.args.iter().map(|arg| arg.escape_bytes().to_string()).collect();
        format!("{}({})", self.name, args.join(","))
    }
}

/// A list of names; `null`, `void` and `none` mean an empty one.
fn names(query: &Query<'_>, job: &Job, attribute: &str) -> Result<Vec<BString>, String> {
    let text = query.value(job, attribute).unwrap_or_default();
    let names: Vec<BString> = class_list(&text).into_iter().filter(|name| !is_nothing(name)).collect();
    match names.iter().find(|name| !bundle::is_name(name)) {
        Some(odd) => Err(format!(
            "invalid name {odd} in {attribute}=: only letters, digits and underscores are allowed"
        )),
        None if names.len() > bundle::MAX_VALUES => {
            Err(format!("{attribute}= has more than {} names", bundle::MAX_VALUES))
        }
        None => Ok(names),
    }
}
