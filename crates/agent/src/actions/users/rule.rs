//! What a rule of `users:` asks for, and how an account differs from it.

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice};

use super::{Edit, UserError};
use crate::accounts::database::{Account, Database};
use crate::accounts::key_sources;
use crate::{BytesPath, Job, Query, Run};
use dsau_base::sys::at;

/// `state=`
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum State {
    Present,
    Locked,
    Absent,
}

impl State {
    /// `None` without the attribute: the account exists, and a lock on it stays.
    pub fn of(query: &Query<'_>, job: &Job) -> Result<Option<State>, UserError> {
        parsed(query, job, "state", |value| {
            match value.to_ascii_lowercase().as_slice() {
                b"present" => Some(State::Present),
                b"locked" => Some(State::Locked),
                b"absent" => Some(State::Absent),
                _ => None,
            }
        })
    }
}

/// Parses an attribute, if the rule has it. Fails if `parse` returns `None`.
fn parsed<T>(
    query: &Query<'_>,
    job: &Job,
    attribute: &'static str,
    parse: impl Fn(&BString) -> Option<T>,
) -> Result<Option<T>, UserError> {
    let value = query.value(job, attribute);
    value
        .map(|value| parse(&value).ok_or(UserError::Attribute { attribute, value }))
        .transpose()
}

/// Fails if a Boolean attribute has another value, as a variable can give it. Such a value must not be taken for "false".
pub(super) fn check_switches(query: &Query<'_>, job: &Job) -> Result<(), UserError> {
    for attribute in ["purgekeys", "purgegroups", "deletehome", "system"] {
        // A valid Boolean gives the same result with either default.
        let is_boolean = query.flag(job, attribute, true) == query.flag(job, attribute, false);
        parsed(query, job, attribute, |_| is_boolean.then_some(()))?;
    }
    Ok(())
}

/// Fails unless `action=` is `fix` or `warn`. A mistyped `warn` must not be taken for `fix`.
pub(super) fn check_action(query: &Query<'_>, job: &Job) -> Result<(), UserError> {
    let is_known = |value: &BString| value.eq_ignore_ascii_case(b"fix") || value.eq_ignore_ascii_case(b"warn");
    parsed(query, job, "action", |value| is_known(value).then_some(())).map(drop)
}

/// The names of `groups=`.
pub(super) fn groups(query: &Query<'_>, job: &Job) -> Vec<BString> {
    let lists = query.values(job, "groups");
    let is_separator = |byte: &u8| b",: ".contains(byte) || *byte == query.split();
    lists
        .iter()
        .flat_map(|list| list.split(is_separator))
        .filter(|name| !name.is_empty())
        .map(BString::from)
        .collect()
}

/// `password=` or `passwordfile=`
fn password(run: &Run<'_>, job: &Job) -> Result<Option<BString>, UserError> {
    let file = parsed(&run.query, job, "passwordfile", |value| {
        value
            .starts_with(b"/")
            .then(|| BString::from(value.replace("%u", &job.object)))
    })?;
    let (place, hash) = match (file, run.query.value(job, "password")) {
        (None, None) => return Ok(None),
        (None, Some(hash)) => ("password".into(), hash),
        (Some(value), Some(_)) => {
            let attribute = "passwordfile beside password";
            return Err(UserError::Attribute { attribute, value });
        }
        (Some(name), None) => {
            let path = name.as_path();
            let accounts = &run.effects.accounts;
            let used = accounts
                .hashes
                .get(&job.object)
                .filter(|(file, _)| file == path)
                .map(|(_, hash)| hash);
            let content = match run.effects.files.planned_content(path) {
                Some(content) => content,
                // In a dry run, an earlier rule would have brought the file, but its content is unknown.
                None if run.effects.files.changed(path).is_some() && !path.exists() => return Ok(None),
                // The file was removed after this run had used it, so the hash from that use still counts.
                None if used.is_some() && !path.exists() => return Ok(used.cloned()),
                None => at::open_plain(path)
                    .and_then(key_sources::read)
                    .map_err(UserError::file(path))?,
            };
            let text = dsau_base::text::read(&content).map_err(|_| UserError::Password(name.clone()))?;
            (name, BString::from(text.trim()))
        }
    };
    if dsau_policy::is_password_hash(&hash) {
        Ok(Some(hash))
    } else {
        Err(UserError::Password(place))
    }
}

/// The attributes that a rule sets. Others are not changed.
pub(super) struct Attributes {
    pub uid: Option<u32>,
    pub group: Option<BString>,
    pub groups: Vec<BString>,
    purge_groups: bool,
    pub shell: Option<BString>,
    pub home: Option<BString>,
    comment: Option<BString>,
    /// A hash. It must not reach a message or the arguments of a command.
    pub password: Option<BString>,
    /// The rule names a password, whether it was read or not.
    pub has_password: bool,
}

impl Attributes {
    pub fn of(run: &Run<'_>, job: &Job) -> Result<Attributes, UserError> {
        let attributes = Attributes::without_password(&run.query, job)?;
        Ok(Attributes {
            password: password(run, job)?,
            ..attributes
        })
    }

    /// As [`Attributes::of`], but does not read the password, whose file may not be there yet.
    pub fn without_password(query: &Query<'_>, job: &Job) -> Result<Attributes, UserError> {
        let field = |value: &BString| {
            let fits = !value.iter().any(|byte| *byte == b':' || byte.is_ascii_control());
            (fits && !value.contains_str("$(") && !value.contains_str("${")).then(|| value.clone())
        };
        let path = |value: &BString| field(value).filter(|value| value.starts_with(b"/"));
        Ok(Attributes {
            uid: parsed(query, job, "uid", |value| value.to_str().ok()?.parse().ok())?,
            group: query.value(job, "group"),
            groups: groups(query, job),
            purge_groups: query.flag(job, "purgegroups", false),
            shell: parsed(query, job, "shell", path)?,
            home: parsed(query, job, "home", path)?,
            comment: parsed(query, job, "comment", field)?,
            password: None,
            has_password: ["password", "passwordfile"]
                .iter()
                .any(|name| job.rule.attrs.get(name).is_some()),
        })
    }

    /// Whether the rule sets something that only a local account can get.
    pub fn describes_account(&self) -> bool {
        let fields = [&self.group, &self.shell, &self.home, &self.comment];
        self.uid.is_some() || self.has_password || fields.iter().any(|field| field.is_some())
    }

    /// The options of usermod(8) that make an account match, or those of useradd(8) if there is none.
    pub fn edit(&self, database: &Database, name: &BString, account: Option<&Account>) -> Result<Edit, UserError> {
        let mut edit = Edit::default();
        if let Some(uid) = self.uid.filter(|uid| account.is_none_or(|account| account.uid != *uid)) {
            edit.set("--uid", uid.to_string(), "user ID");
        }
        if let Some(group) = &self.group {
            match database.group(group)? {
                Some(found) if account.is_some_and(|account| account.gid == found.gid) => {}
                Some(found) => edit.set("--gid", found.name, "group"),
                None if group == name && account.is_none() => edit.options.push("--user-group".into()),
                None => return Err(UserError::UnknownGroup(group.clone())),
            }
        } else if account.is_none() && database.group(name)?.is_some() {
            // useradd(8) would refuse to create this group again.
            edit.set("--gid", name.clone(), "group");
        }

        self.edit_groups(database, name, account, &mut edit)?;

        let mut set_if_different = |option, what, wanted: &Option<BString>, current: Option<&BString>| {
            if let Some(wanted) = wanted
                && Some(wanted) != current
            {
                edit.set(option, wanted.clone(), what);
            }
        };
        let home_option = if account.is_some() { "--home" } else { "--home-dir" };
        set_if_different("--shell", "shell", &self.shell, account.map(|account| &account.shell));
        set_if_different(home_option, "home", &self.home, account.map(|account| &account.home));
        set_if_different(
            "--comment",
            "comment",
            &self.comment,
            account.map(|account| &account.comment),
        );
        Ok(edit)
    }

    fn edit_groups(
        &self,
        database: &Database,
        name: &BString,
        account: Option<&Account>,
        edit: &mut Edit,
    ) -> Result<(), UserError> {
        let current = account.map_or_default(|_| database.groups_of(name));
        let mut wanted = BTreeSet::new();
        let mut missing = BTreeSet::new();
        for group in &self.groups {
            let found = database
                .group(group)?
                .ok_or_else(|| UserError::UnknownGroup(group.clone()))?;
            if account.is_none() || !found.members.contains(name) {
                missing.insert(found.name.clone());
            }
            wanted.insert(found.name);
        }

        let extra: Vec<&BString> = if self.purge_groups {
            current.difference(&wanted).collect()
        } else {
            Vec::new()
        };
        if !missing.is_empty() {
            edit.details
                .push(format!("added to {}", bstr::join(",", &missing).as_bstr()));
        }
        if !extra.is_empty() {
            edit.details
                .push(format!("removed from {}", bstr::join(",", extra).as_bstr()));
            edit.options.extend(["--groups".into(), bstr::join(",", wanted).into()]);
        } else if !missing.is_empty() {
            if account.is_some() {
                edit.options.push("--append".into());
            }
            edit.options
                .extend(["--groups".into(), bstr::join(",", missing).into()]);
        }
        Ok(())
    }
}
