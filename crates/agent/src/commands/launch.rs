//! What all actions that start commands share.

use bstr::{BStr, BString, ByteSlice};

use crate::rules::owner;
use crate::rules::promise::{BytesPath, Job};
use crate::run::{Query, Run};
use dsau_base::sys::environment;
use dsau_base::sys::process::{Command, VALUE_LIMIT};

/// The label for the output of a command, as in cfengine 2: 15 characters, which begin 10 before the end of its first word.
pub fn label(command: &[u8]) -> &BStr {
    let word_end = command.find_byteset(b" \t").unwrap_or(command.len());
    let start = word_end.saturating_sub(10);
    dsau_base::text::whole_chars(command, start, start + 15).as_bstr()
}

/// Sets what all actions with commands have in common: user, group, umask, directories, environment.
pub(crate) fn surround(run: &mut Run<'_>, job: &Job, command: &mut Command) -> Result<(), String> {
    command.umask = Some(number(&run.query, job, "umask", 8)?.unwrap_or_else(|| run.query.umask()));
    let path = |name: &str| run.query.value(job, name).map(|path| path.as_path().to_path_buf());
    command.chdir = path("chdir");
    command.chroot = path("chroot");

    let mut login = Vec::new();
    if let Some(owner) = run.query.value(job, "owner") {
        let uid = owner::uid(owner.as_bstr())?;
        command.uid = Some(uid);
        if uid != nix::unistd::geteuid().as_raw() {
            login = vec![
                ("HOME".into(), environment::home_of(uid.into())),
                ("USER".into(), owner::user_name(uid).into()),
                ("LOGNAME".into(), owner::user_name(uid).into()),
            ];
        }
    }

    if let Some(group) = run.query.value(job, "group") {
        command.gid = Some(owner::gid(group.as_bstr())?);
    }
    command.env = environment(run);
    command.env.extend(login);
    Ok(())
}

/// `CFALLCLASSES` for `-u` or a policy with modules, and `LD_LIBRARY_PATH` for `ChildLibPath`.
pub fn environment(run: &mut Run<'_>) -> Vec<(std::ffi::OsString, std::ffi::OsString)> {
    let mut environment = Vec::new();
    if run.query.options.use_env || run.query.has_modules() {
        let classes = all_classes(run);
        environment.push(("CFALLCLASSES".into(), classes.as_path().as_os_str().to_owned()));
    }
    environment.extend(run.query.machine.library_path());
    environment
}

/// All classes for modules and commands, or none if they do not all fit: in an incomplete list, the missing ones would look
/// undefined.
pub fn all_classes(run: &mut Run<'_>) -> BString {
    let classes = BString::from(bstr::join(":", run.query.classes()));
    if classes.len() <= VALUE_LIMIT {
        return classes;
    }
    run.effects.report.error(format_args!(
        "CFALLCLASSES is left empty: the class names need {} bytes, but the limit is {VALUE_LIMIT}",
        classes.len()
    ));
    BString::default()
}

/// A number among the attributes of a rule.
pub(crate) fn number(query: &Query<'_>, job: &Job, name: &str, radix: u32) -> Result<Option<u32>, String> {
    let Some(text) = query.value(job, name) else {
        return Ok(None);
    };
    text.to_str()
        .ok()
        .and_then(|text| u32::from_str_radix(text.trim(), radix).ok())
        .map(Some)
        .ok_or_else(|| format!("invalid value for {name}: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_has_fifteen_characters() {
        for (command, wanted) in [
            ("/bin/echo one; /bin/echo two", "/bin/echo one; "),
            ("/bin/echo hello", "/bin/echo hello"),
            ("/usr/sbin/service cron restart", "in/service cron"),
            ("/usr/local/bin/x", "ocal/bin/x"),
            ("/b", "/b"),
            ("/bin/echo Grüße", "/bin/echo Grü"),
            ("/srv/Größe/prüfung x", "e/prüfung x"),
            ("", ""),
        ] {
            assert_eq!(label(command.as_bytes()), wanted, "{command}");
        }
    }
}
