//! Finds out whether exactly the keys that a rule names can log in. It changes nothing.

use bstr::BString;

use super::database::{Account, Database};
use super::key::Key;
use super::sshd::Sshd;
use super::sshd_reload::Loaded;
use super::{Host, UserError, key_labels, key_sources, login};

/// What an applied rule promises about logins.
#[derive(Default)]
pub struct Expected {
    /// Key files were chosen by the settings of sshd, so the daemon must have these settings.
    pub uses_sshd: bool,
    /// `None` if the account is closed, or the rule has failed.
    pub access: Option<Access>,
}

/// Who must be able to log in to an open account.
pub struct Access {
    pub keys: Vec<Key>,
    /// No other key may log in.
    pub is_exclusive: bool,
    /// The account must not have expired, and its keys must log in.
    pub is_usable: bool,
    /// The rule names the shell, so `nologin` is intended.
    pub names_shell: bool,
}

/// Returns the ways in which the logins of the account `name` differ from `expected`. `sshd` may be `None` if the rule has no
/// keys.
pub fn diagnose(
    host: Host<'_>,
    database: &Database,
    mut sshd: Option<&mut Sshd>,
    name: &BString,
    expected: &Expected,
) -> Vec<UserError> {
    let mut errors = Vec::new();
    if expected.uses_sshd && sshd.as_ref().is_some_and(|sshd| sshd.loaded == Loaded::Unproved) {
        errors.push(UserError::SshdNotReloaded);
    }

    let Some(access) = &expected.access else { return errors };
    let account = match database
        .account(name)
        .and_then(|account| account.ok_or(UserError::NotApplied))
    {
        Ok(account) => account,
        Err(error) => return vec![error],
    };
    if let Some(sshd) = sshd.as_mut()
        && expected.uses_sshd
    {
        let settings = sshd.settings(&database.identity(&account));
        errors.extend(settings.failure.clone().map(UserError::Sshd));
    }

    if let Some(sshd) = sshd.as_mut()
        && access.is_exclusive
    {
        errors.extend(key_sources::check_others(sshd, host.paths, database, &account, &access.keys).err());
    }
    if access.is_usable {
        errors.extend(obstacles(host, database, sshd, &account, access).map(UserError::Blocked));
    }
    errors
}

/// The reasons why the keys of `access` cannot log in, each with a hint.
fn obstacles(
    host: Host<'_>,
    database: &Database,
    sshd: Option<&mut Sshd>,
    account: &Account,
    access: &Access,
) -> impl Iterator<Item = String> + use<> {
    const SECONDS_PER_DAY: i64 = 86_400;
    let today = host.now.timestamp().as_second() / SECONDS_PER_DAY;
    let shadow = account.login().ok();
    let mut checks = Vec::from_iter(shadow.map(|shadow| login::check_expiry(shadow, today)));
    if let Some(sshd) = sshd
        && !access.keys.is_empty()
    {
        let identity = database.identity(account);
        let settings = sshd.settings(&identity);
        let files = key_sources::files(sshd, host.paths, database, account).own;
        if files.is_empty() {
            checks.push(Err(
                "sshd reads no key file of this user alone; see AuthorizedKeysFile in sshd_config".into(),
            ));
        }
        checks.push(login::check_keys(&access.keys, host.now));

        if settings.is_observed {
            checks.extend(shadow.map(|shadow| login::check_password(shadow, &settings, today)));
            checks.extend([
                login::check_chroot(&settings, account),
                login::check_shell(account, access.names_shell, &settings),
                login::check_settings(&settings, &identity, account, &access.keys),
            ]);
            if let Some(file) = files.first() {
                checks.extend([
                    login::check_path(file, database, account, &settings),
                    key_labels::check_path(file),
                ]);
            }
        }
    }
    checks.into_iter().filter_map(Result::err)
}
