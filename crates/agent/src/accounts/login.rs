//! What keeps a key in the right file from logging in: the account, the settings of sshd, and permissions.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::database::{Account, Database, Identity, Login};
use super::key::Key;
use super::keygen;
use super::sshd::{self, Settings};
use crate::BytesPath;
use dsau_base::text::wildcard;

/// The error describes what keeps the keys from logging in, and gives a hint.
type Checked = Result<(), String>;

fn refuse_if(is_blocked: bool, why: impl FnOnce() -> String) -> Checked {
    if is_blocked { Err(why()) } else { Ok(()) }
}

/// `today` is in days since 1970.
pub(super) fn check_expiry(login: &Login, today: i64) -> Checked {
    refuse_if(login.has_locked_expiry(), || {
        "the account is locked; add state=present or state=locked".into()
    })?;
    refuse_if(login.expiry.is_some_and(|day| day <= today), || {
        "the account has expired; change the date with 'chage -E', or add state=locked".into()
    })
}

pub(super) fn check_password(login: &Login, settings: &Settings, today: i64) -> Checked {
    refuse_if(settings.is("usepam", "no") && login.password.starts_with(b"!"), || {
        "the password is locked, so sshd without PAM refuses keys too; run 'usermod -U', or add state=locked".into()
    })?;
    let methods = settings.fixed("authenticationmethods");
    let asks = |list: &BString| list.contains_str("password") || list.contains_str("keyboard-interactive");
    let needs_password = !methods.is_empty() && methods.iter().all(asks);

    // PAM may take the password from elsewhere.
    let lacks_password = !login.has_password() && (settings.is("usepam", "no") || !has_other_passwords());
    refuse_if(needs_password && lacks_password, || {
        "AuthenticationMethods of sshd also requires a password; set passwordfile=".into()
    })?;
    refuse_if(settings.is("usepam", "yes") && login.has_aged(today), || {
        "the password has expired, so sshd refuses keys too; set a new one, or run 'chage -M -1'".into()
    })
}

/// Whether the PAM modules of sshd may authenticate with other passwords than those of shadow(5).
fn has_other_passwords() -> bool {
    const LOCAL: &str = "unix env deny permit cap faildelay faillock succeed_if localuser usertype sepermit nologin";
    let files = ["sshd", "common-auth", "password-auth"].map(|name| fs::read_to_string(format!("/etc/pam.d/{name}")));
    files
        .iter()
        .flatten()
        .flat_map(|text| text.lines())
        .filter(|line| line.trim_start_matches('-').starts_with("auth"))
        .flat_map(str::split_whitespace)
        .filter_map(|word| word.rsplit_once("pam_")?.1.strip_suffix(".so"))
        .any(|module| !LOCAL.split(' ').any(|local| local == module))
}

pub(super) fn check_keys(keys: &[Key], now: &jiff::ZonedDateTime) -> Checked {
    refuse_if(keys.iter().any(|key| key.has_expired(now)), || {
        "the expiry-time of a named key has passed; change it, or remove the key".into()
    })
}

/// sshd ends the session unless only root can write to the directory and its parents.
pub(super) fn check_chroot(settings: &Settings, account: &Account) -> Checked {
    let pattern = settings.fixed("chrootdirectory").first().filter(|dir| *dir != "none");
    let Some(dir) = pattern.and_then(|pattern| sshd::expand(pattern, account)) else {
        return Ok(());
    };

    for path in dir.as_path().ancestors() {
        let is_roots = fs::metadata(path).is_ok_and(|meta| meta.uid() == 0 && meta.mode() & 0o022 == 0);
        refuse_if(!is_roots, || {
            format!(
                "{} must exist and be writable only by root; see ChrootDirectory in sshd_config",
                path.display()
            )
        })?;
    }

    let has_sftp = settings.is("forcecommand", "internal-sftp")
        || settings.fixed("subsystem").iter().any(|word| word == "internal-sftp");
    let shell = [dir.as_slice(), &account.shell].concat();
    let lacks_shell = !runs_nothing(&account.shell) && fs::symlink_metadata(shell.as_bstr().as_path()).is_err();
    refuse_if(lacks_shell && !has_sftp, || {
        format!(
            "{} does not exist; install it, or use internal-sftp with ChrootDirectory",
            shell.as_bstr()
        )
    })
}

fn runs_nothing(shell: &[u8]) -> bool {
    shell.ends_with(b"/nologin") || shell.ends_with(b"/false")
}

/// `is_named`: the rule asks for this shell.
pub(super) fn check_shell(account: &Account, is_named: bool, settings: &Settings) -> Checked {
    let shell = &account.shell;
    let is_program = fs::metadata(shell.as_path()).is_ok_and(|meta| meta.is_file() && meta.mode() & 0o111 != 0);
    refuse_if(!shell.is_empty() && !is_program, || {
        format!("shell {shell} does not exist or is not executable; set shell=")
    })?;

    // The shell, or a directory above it, belongs to someone else, and neither its group nor others may execute it.
    let is_closed =
        |path: &&Path| fs::metadata(path).is_ok_and(|meta| meta.uid() != account.uid && meta.mode() & 0o011 == 0);
    if let Some(closed) = shell.as_path().ancestors().find(is_closed)
        && account.uid != 0
    {
        let closed = closed.display();
        return Err(format!(
            "shell {shell} cannot be run: only its owner has access to {closed}"
        ));
    }

    refuse_if(
        runs_nothing(shell) && !is_named && !settings.is("forcecommand", "internal-sftp"),
        || format!("shell {shell} runs no commands; set shell=, to the same value if that is intended"),
    )
}

pub(super) fn check_settings(settings: &Settings, identity: &Identity, account: &Account, keys: &[Key]) -> Checked {
    let refuse = |keyword: &str, is_blocked: bool| {
        refuse_if(is_blocked, || format!("sshd refuses it; see {keyword} in sshd_config"))
    };
    let is = |keyword: &str, value: &str| settings.fixed(keyword).first().is_some_and(|word| word == value);
    // Whether a keyword is set, but none of its arguments passes the test.
    let lacks = |keyword: &str, test: &dyn Fn(&BString) -> bool| {
        let words = settings.fixed(keyword);
        !words.is_empty() && !words.iter().any(test)
    };

    // `USER@HOST` concerns only some connections. It is enough to allow the user, but denies the user only with the host `*`.
    let matches_user = |pattern: &[u8]| wildcard::matches(pattern, &identity.user);
    let allows = |pattern: &BString| {
        let user = pattern
            .rsplit_once_str("@")
            .map_or(pattern.as_slice(), |(user, _)| user);
        matches_user(user)
    };
    let denies = |pattern: &BString| matches_user(pattern.trim_suffix(b"@*"));
    let has_group = |pattern: &BString| identity.groups.iter().any(|group| wildcard::matches(pattern, group));
    refuse("PubkeyAuthentication", is("pubkeyauthentication", "no"))?;
    refuse("DenyUsers", settings.fixed("denyusers").iter().any(denies))?;
    refuse("AllowUsers", lacks("allowusers", &allows))?;
    refuse("DenyGroups", settings.fixed("denygroups").iter().any(has_group))?;
    refuse("AllowGroups", lacks("allowgroups", &has_group))?;

    // A list of methods is usable if it has `publickey`, and if the rule has enough keys: `publickey,publickey` needs two different keys.
    let takes_keys =
        |list: &BString| list == "any" || (1..=keys.len().max(1)).contains(&list.find_iter("publickey").count());
    refuse("AuthenticationMethods", lacks("authenticationmethods", &takes_keys))?;

    // With `forced-commands-only`, each key of root needs the option `command=`.
    let is_unforced = || {
        keys.iter()
            .any(|key| !key.line.to_ascii_lowercase().contains_str("command=\""))
    };
    let refuses_root = is("permitrootlogin", "no") || (is("permitrootlogin", "forced-commands-only") && is_unforced());
    refuse("PermitRootLogin", account.uid == 0 && refuses_root)?;

    for key in keys {
        let least = settings
            .fixed("requiredrsasize")
            .first()
            .and_then(|bits| bits.to_str().ok()?.parse::<usize>().ok());
        let is_too_short = matches!((key.rsa_bits(), least), (Some(bits), Some(least)) if bits < least);
        refuse("RequiredRSASize", is_too_short)?;

        let kind = key.kind();
        let signs = |name: &[u8]| name == kind || (kind == b"ssh-rsa" && name.starts_with(b"rsa-sha2-"));
        let accepts = |list: &BString| list.split_str(",").any(signs);
        refuse("PubkeyAcceptedAlgorithms", lacks("pubkeyacceptedalgorithms", &accepts))?;
        refuse("PubkeyAcceptedKeyTypes", lacks("pubkeyacceptedkeytypes", &accepts))?;
    }

    refuse_if(account.uid != 0 && Path::new("/etc/nologin").exists(), || {
        "/etc/nologin exists; remove it".into()
    })?;
    match settings.fixed("revokedkeys").first() {
        Some(file) if file != "none" => check_revocations(file, keys),
        _ => Ok(()),
    }
}

/// Checks the file of `RevokedKeys`. sshd refuses all keys if it cannot read the file, or one of its lines. Only a list in text form is
/// examined; a binary list, which begins with `SSHKRL`, counts as empty.
fn check_revocations(file: &BString, keys: &[Key]) -> Checked {
    let refuse = |is_blocked| refuse_if(is_blocked, || "sshd refuses it; see RevokedKeys in sshd_config".into());
    let text = fs::read(file.as_path());
    refuse(text.is_err())?;
    let text = text
        .ok()
        .filter(|text| !text.starts_with(b"SSHKRL"))
        .unwrap_or_default();
    // There are two checks. The loop finds malformed lines and revoked plain keys. Then ssh-keygen lists the fingerprints, which covers
    // the keys in certificates too. It omits damaged keys, so a list that is too short shows that there is one.
    let is_certificate = |line: &[u8]| {
        let mut fields = line.fields();
        fields.next().is_some_and(|kind| kind.contains_str("-cert-"))
            && fields.next().and_then(dsau_base::digest::from_base64).is_some()
    };

    // The number of keys that ssh-keygen has to list.
    let mut count = 0;
    // For sshd, a line with only a carriage return is not empty.
    for (at, line) in text.split_str("\n").enumerate() {
        let line = line.trim_start_with(|c| c == ' ' || c == '\t');
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }

        let parsed = Key::parse(line);
        // ssh-keygen omits short RSA keys too, but they do no harm: sshd skips them.
        let bits = parsed.as_ref().ok().and_then(Key::rsa_bits);
        if bits.is_none_or(|bits| bits >= 1024) {
            count += 1;
        }
        match parsed {
            _ if is_certificate(line) => {}
            Ok(listed) if !listed.has_options() => refuse(keys.iter().any(|key| key.is_same(&listed)))?,
            _ => {
                return Err(format!(
                    "{file}:{}: not a key without options, so sshd refuses all keys",
                    at + 1
                ));
            }
        }
    }

    if count == 0 {
        return Ok(());
    }
    let Some(listed) = keygen::fingerprints(file) else {
        return Ok(());
    };

    refuse_if(listed.len() < count, || {
        format!(
            "{file} has a damaged or unsupported key, so sshd refuses all keys; remove those that 'ssh-keygen -lf' omits"
        )
    })?;
    refuse(keys.iter().any(|key| listed.contains(&key.fingerprint())))
}

/// An entry of an access control list, see acl(5).
struct AclEntry {
    tag: u8,
    id: u32,
    permissions: u32,
}

impl AclEntry {
    const USER: u8 = 2;
    const OWNING_GROUP: u8 = 4;
    const GROUP: u8 = 8;

    /// The attribute has a version of 4 bytes, and then entries of tag (2 bytes), permissions (2) and ID (4), in little endian.
    fn read_all(path: &Path) -> Vec<AclEntry> {
        let acl = xattr::get(path, "system.posix_acl_access")
            .ok()
            .flatten()
            .unwrap_or_default();
        let parse = |bytes: &[u8; 8]| AclEntry {
            tag: bytes[0],
            permissions: bytes[2].into(),
            id: u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]),
        };
        acl.get(4..)
            .unwrap_or_default()
            .as_chunks()
            .0
            .iter()
            .map(parse)
            .collect()
    }
}

/// The access check of acl(5). `needed` is one permission bit: 4 to read, 1 to search.
fn is_permitted(path: &Path, meta: &fs::Metadata, uid: u32, gids: &[u32], needed: u32) -> bool {
    let mode_allows = |shift: u32| (meta.mode() >> shift) & needed != 0;
    let [owner_allows, group_allows, others_allow] = [6, 3, 0].map(mode_allows);
    if meta.uid() == uid {
        return owner_allows;
    }

    // The entries of the user take precedence over those of groups.
    let entries = AclEntry::read_all(path);
    let is_member = gids.contains(&meta.gid());
    let is_for_user = |entry: &&AclEntry| entry.tag == AclEntry::USER && entry.id == uid;
    let is_for_group = |entry: &&AclEntry| match entry.tag {
        AclEntry::GROUP => gids.contains(&entry.id),
        AclEntry::OWNING_GROUP => is_member,
        _ => false,
    };
    let mut matching: Vec<_> = entries.iter().filter(is_for_user).collect();
    if matching.is_empty() {
        matching.extend(entries.iter().filter(is_for_group));
    }

    if !matching.is_empty() {
        // With an ACL, the group bits of the mode are its mask.
        group_allows && matching.iter().any(|entry| entry.permissions & needed != 0)
    } else if is_member {
        group_allows
    } else {
        others_allow
    }
}

/// sshd reads the file as the user. With `StrictModes` it checks the path up to the home directory.
pub(super) fn check_path(named: &Path, database: &Database, account: &Account, settings: &Settings) -> Checked {
    // A file that could not be written is reported already.
    let Ok(file) = fs::canonicalize(named) else {
        return Ok(());
    };

    let home = fs::canonicalize(account.home.as_path()).ok();
    let gids = database.gids(account);
    let mut has_strict_modes = settings.is("strictmodes", "yes");
    let meta_of = |path: &Path| fs::metadata(path).map_err(|error| format!("{}: {error}", path.display()));
    // The user needs permission to search (1) each directory and to read (4) the file. That holds for the resolved path, and also for the
    // path as it is named, which may lead through links.
    for path in file.ancestors().chain(named.ancestors()) {
        let shown = path.display();
        let meta = meta_of(path)?;
        let needed = if meta.is_dir() { 1 } else { 4 };
        refuse_if(
            account.uid != 0 && !is_permitted(path, &meta, account.uid, &gids, needed),
            || format!("the user cannot read {shown}; correct its owner, mode or ACL"),
        )?;
    }

    for path in file.ancestors() {
        let shown = path.display();
        let meta = meta_of(path)?;
        refuse_if(has_strict_modes && meta.uid() != 0 && meta.uid() != account.uid, || {
            format!("{shown} belongs to another user, which sshd refuses (StrictModes); correct its owner")
        })?;
        // Debian's sshd accepts a group whose only member is the user.
        let is_private = || Path::new("/etc/debian_version").exists() && database.is_only_member(account, meta.gid());
        let is_open = meta.mode() & 0o002 != 0 || (meta.mode() & 0o020 != 0 && !is_private());
        refuse_if(has_strict_modes && is_open, || {
            format!("others can write to {shown}, which sshd refuses (StrictModes); run 'chmod go-w' on it")
        })?;
        // sshd does not check the directories above the home.
        if home.as_deref() == Some(path) {
            has_strict_modes = false;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::sample_key as sample;

    #[track_caller]
    fn assert_cause(checked: Checked, cause: &str, case: &str) {
        let why = checked.err().unwrap_or_default();
        assert!(
            why.contains(cause) && why.is_empty() == cause.is_empty(),
            "{case}: {why}"
        );
    }

    #[test]
    fn refusing_setting_is_named() {
        let database = Database::example("*:1::::::");
        let account = database.account(b"anna").unwrap().unwrap();
        let keys = [Key::parse(sample(1).as_bytes()).unwrap()];
        for (keyword, admitting, refusing) in [
            ("PubkeyAuthentication", "yes", "no"),
            ("AllowUsers", "root an*@10.*", "root annabel"),
            ("DenyUsers", "anna@10.*", "ann?@*"),
            ("AllowGroups", "adm", "staff"),
            ("DenyGroups", "staff", "anna"),
            ("AuthenticationMethods", "password publickey", "publickey,publickey"),
            ("PubkeyAcceptedAlgorithms", "rsa-sha2-512,ssh-ed25519", "rsa-sha2-512"),
            ("RevokedKeys", "none", "/nonexistent"),
        ] {
            for (value, cause) in [(admitting, ""), (refusing, keyword)] {
                let line = format!("{keyword} {value}");
                assert_cause(
                    check_settings(&Settings::example(&line), &database.identity(&account), &account, &keys),
                    cause,
                    &line,
                );
            }
        }
    }

    #[test]
    fn lock_and_age_of_a_password_count_by_pam() {
        for (shadow, without_pam, with_pam) in [
            ("*:90::::::", "", ""),
            ("!$6$a:90::::::", "password is locked", ""),
            ("$6$a:90::10::::", "", ""),
            ("$6$a:90::9::::", "", "password has expired"),
            ("*:90:::::101:", "", ""),
            ("*:90:::::100:", "account has expired", "account has expired"),
            ("*:90:::::1:", "account is locked", "account is locked"),
        ] {
            let account = Database::example(shadow).account(b"anna").unwrap().unwrap();
            let login = account.login().unwrap();
            for (line, cause) in [("usepam no", without_pam), ("usepam yes", with_pam)] {
                assert_cause(
                    check_expiry(login, 100).and(check_password(login, &Settings::example(line), 100)),
                    cause,
                    shadow,
                );
            }
        }
    }
}
