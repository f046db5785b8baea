//! The settings of sshd for one account, from `sshd -T`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::database::{self, Account, Identity};
use super::sshd_config::{self, Config, Line};
use super::sshd_reload::{self, Loaded};
use super::{Host, sshd_daemon};
use crate::BytesPath;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_transfer::fsx::{Place, make_dir};

const PROGRAMS: [&str; 3] = ["/usr/sbin/sshd", "/usr/bin/sshd", "/usr/local/sbin/sshd"];
pub const CONFIG: &str = "/etc/ssh/sshd_config";
/// Debian creates it only when the service starts, and `sshd -T` fails without it.
const PRIVSEP_DIR: &str = "/run/sshd";
/// The rest of the connection that `-C` requires. No connection is made.
const CONNECTION: &str = "host=host.invalid,addr=192.0.2.1,laddr=192.0.2.1,lport=22";
pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const USUAL_FILE: &str = ".ssh/authorized_keys";

/// The settings of sshd that apply to one account.
#[derive(Default)]
pub struct Settings {
    /// The arguments of each keyword, which is in lower case.
    values: HashMap<BString, Vec<BString>>,
    /// The arguments of lines that apply only to some connections.
    by_connection: Vec<(BString, Vec<BString>)>,
    /// The values come from `sshd -T`. Otherwise only the key files are known, from the configuration and the defaults.
    pub is_observed: bool,
    /// Why an installed sshd did not answer.
    pub failure: Option<String>,
}

impl Settings {
    pub fn words(&self, keyword: &str) -> &[BString] {
        self.values.get(keyword.as_bytes().as_bstr()).map_or(&[], Vec::as_slice)
    }

    pub fn is(&self, keyword: &str, value: &str) -> bool {
        self.words(keyword).first().is_some_and(|word| word == value)
    }

    /// The arguments of a keyword. The result is empty if a `Match` block sets the keyword for some connections only, because no single
    /// value holds then.
    pub fn fixed(&self, keyword: &str) -> &[BString] {
        let varies = self.by_connection.iter().any(|(name, _)| name == keyword);
        if varies { &[] } else { self.words(keyword) }
    }

    /// Takes `AuthorizedKeysFile` from the lines of the configuration, where the answer of sshd is missing or ambiguous.
    fn complete_key_files(&mut self, lines: &[&Line]) {
        let mut configured = lines.iter().filter(|line| line.keyword == "authorizedkeysfile");
        if let Some(files) = self.values.get_mut(b"authorizedkeysfile".as_bstr()) {
            // `sshd -T` prints no quotes, so a name with a blank looks like two names. Take the words from the line of the configuration
            // that has the same text.
            if let Some(line) = configured.find(|line| bstr::join(" ", &line.words) == bstr::join(" ", files.iter())) {
                files.clone_from(&line.words);
            }
        } else {
            // sshd has given no answer. Take the files of all lines, or else the defaults.
            let mut files: Vec<BString> = configured.rev().flat_map(|line| line.words.clone()).collect();
            if files.is_empty() {
                files = default_files();
            }
            self.values.insert("authorizedkeysfile".into(), files);
        }
    }

    /// The arguments of a keyword for each kind of connection, without `none`.
    pub fn variants(&self, keyword: &str) -> Vec<&[BString]> {
        let others = self.by_connection.iter().filter(|(name, _)| name == keyword);
        std::iter::once(self.words(keyword))
            .chain(others.map(|(_, words)| words.as_slice()))
            .filter(|words| words.first().is_some_and(|word| !word.eq_ignore_ascii_case(b"none")))
            .collect()
    }
}

#[cfg(test)]
impl Settings {
    /// From lines as `sshd -T` prints them.
    pub fn example(text: &str) -> Settings {
        Settings {
            values: text
                .lines()
                .filter_map(|line| sshd_config::split(line.as_bytes()))
                .collect(),
            ..Settings::default()
        }
    }
}

/// The sshd of this host.
pub struct Sshd {
    /// `None` if sshd is not installed, or cannot be asked: without root, or below `DSAU_ROOT`.
    program: Option<&'static str>,
    /// The options `-f` and `-o` of the running daemon.
    options: Vec<BString>,
    config: Config,
    /// Accounts to which the same lines apply share one answer. The key says for each line of `config` whether it applies.
    answers: HashMap<Vec<bool>, Rc<Settings>>,
    is_dry: bool,
    pub loaded: Loaded,
}

impl Sshd {
    pub fn new(host: Host<'_>) -> Sshd {
        let paths = host.paths;
        let is_usable = database::prefix(paths).is_none() && nix::unistd::geteuid().is_root();
        let program = PROGRAMS.into_iter().find(|path| is_usable && Path::new(path).is_file());
        let daemons = if program.is_some() {
            sshd_daemon::listeners()
        } else {
            Vec::new()
        };
        let options = daemons.first().map_or_default(|daemon| daemon.options.clone());
        let file = daemons.first().and_then(sshd_daemon::Daemon::config_file);
        let config = Config::read(paths, &file.unwrap_or(CONFIG.as_bytes()).into());
        Sshd {
            loaded: sshd_reload::loaded(host, &config, &daemons),
            config,
            program,
            options,
            answers: HashMap::new(),
            is_dry: host.is_dry,
        }
    }

    /// Takes over what sshd has answered earlier in the run, unless its configuration has changed since.
    pub fn reuse_answers(&mut self, earlier: Sshd) {
        let version = |sshd: &Sshd| (sshd.config.changed, sshd.digest());
        if version(self) == version(&earlier) && self.options == earlier.options {
            self.answers = earlier.answers;
            self.answers.retain(|_, settings| settings.is_observed);
        }
    }

    /// A digest of the settings that decide which keys log in.
    pub fn digest(&self) -> String {
        sshd_reload::digest(&self.config)
    }

    /// The files of all `RevokedKeys` lines.
    pub fn revocations(&self) -> Vec<PathBuf> {
        self.absolute_paths("revokedkeys")
    }

    /// The files outside of home directories that name the principals of certificates, with `*` for the name of an account.
    pub fn principals(&self) -> Vec<PathBuf> {
        self.absolute_paths("authorizedprincipalsfile")
            .iter()
            .map(|path| path_pattern(path))
            .collect()
    }

    fn absolute_paths(&self, keyword: &str) -> Vec<PathBuf> {
        self.config
            .lines
            .iter()
            .filter(|line| line.keyword == keyword)
            .flat_map(|line| &line.words)
            .map(|word| word.as_path().to_path_buf())
            .filter(|path| path.is_absolute())
            .collect()
    }

    pub fn settings(&mut self, identity: &Identity) -> Rc<Settings> {
        let applies = |line: &Line| line.block.admits(identity);
        let key: Vec<bool> = self.config.lines.iter().map(applies).collect();
        if let Some(known) = self.answers.get(&key)
            && !self.config.is_partial
        {
            return Rc::clone(known);
        }

        let mut settings = Settings::default();
        match self.ask(&identity.user) {
            Ok(Some(lines)) => {
                settings.is_observed = true;
                for (keyword, words) in lines.iter().filter_map(|line| sshd_config::split(line)) {
                    settings.values.entry(keyword).or_default().extend(words);
                }
            }
            Ok(None) => {}
            Err(why) => settings.failure = Some(why),
        }

        let (conditional, plain): (Vec<_>, Vec<_>) = self
            .config
            .lines
            .iter()
            .filter(|line| applies(line))
            .partition(|line| line.block.by_connection);
        let pair = |line: &Line| (line.keyword.clone(), line.words.clone());
        settings.by_connection = conditional.into_iter().map(pair).collect();

        settings.complete_key_files(&plain);

        let settings = Rc::new(settings);
        self.answers.insert(key, Rc::clone(&settings));
        settings
    }

    /// Returns the lines of `sshd -T`. `None` if there is no sshd, or it has never been started.
    fn ask(&self, user: &BString) -> Result<Option<Vec<BString>>, String> {
        let Some(program) = self.program else { return Ok(None) };
        let mut words = vec![
            program.into(),
            "-T".into(),
            format!("-Cuser={user},{CONNECTION}").into(),
        ];
        words.extend_from_slice(&self.options);

        let mut command = Command::new(Argv::Direct(words));
        command.timeout = Some(TIMEOUT);
        let mut answer = answer_of(&command);
        if answer.as_ref().is_err_and(|why| why.contains(PRIVSEP_DIR)) {
            if self.is_dry {
                return Ok(None);
            }
            if Place::of(Path::new(PRIVSEP_DIR)).is_ok_and(|place| make_dir(&place.dir, place.name(), 0o755).is_ok()) {
                answer = answer_of(&command);
            }
        }

        match answer {
            Err(why) if why.contains("no hostkeys available") => Ok(None),
            answer => answer.map(Some),
        }
    }
}

pub fn default_files() -> Vec<BString> {
    vec![USUAL_FILE.into(), ".ssh/authorized_keys2".into()]
}

/// The status of a command and its lines.
pub(crate) fn output(command: &Command) -> Result<(i32, Vec<BString>), String> {
    const MAX_LINES: usize = 10_000;
    let mut lines: Vec<BString> = Vec::new();
    let outcome = process::run(command, &mut |line| {
        if lines.len() < MAX_LINES {
            lines.push(line.trim().into());
        }
    });
    match outcome.map_err(|error| error.to_string())? {
        _ if lines.len() == MAX_LINES => Err("too much output".into()),
        outcome if outcome.timed_out => Err("timed out".into()),
        outcome => Ok((outcome.status, lines)),
    }
}

/// The lines of a command that succeeds.
fn answer_of(command: &Command) -> Result<Vec<BString>, String> {
    match output(command)? {
        (0, lines) => Ok(lines),
        (status, lines) => {
            let last = bstr::join("; ", &lines[lines.len().saturating_sub(2)..]);
            Err(format!("status {status}: {}", last.as_bstr()))
        }
    }
}

/// A path of sshd_config(5), with a wildcard in the place of the account.
pub fn path_pattern(path: &Path) -> PathBuf {
    path.to_string_lossy().replace("%u", "*").replace("%U", "*").into()
}

/// Replaces the TOKENS of sshd_config(5). `None` for one that depends on the key or the connection.
pub fn expand(text: &[u8], account: &Account) -> Option<BString> {
    let mut expanded = BString::default();
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            expanded.push(*byte);
            continue;
        }
        match bytes.next()? {
            b'%' => expanded.push(b'%'),
            b'h' => expanded.extend_from_slice(&account.home),
            b'u' => expanded.extend_from_slice(&account.name),
            b'U' => expanded.extend_from_slice(account.uid.to_string().as_bytes()),
            _ => return None,
        }
    }
    Some(expanded)
}
