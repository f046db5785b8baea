//! A master and its clients in one directory, for the tests of csync_wizard. What would run on a client over ssh runs here,
//! under the client's own prefix, with the same scripts, the real cfkey and a start script that starts a real process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use dsau::diag::Exit;
use dsau::setup::dialog::{Dialog, DialogError, Question, ReplayDialog, TextDialog};
use dsau::setup::process::run_with_input;
use dsau::setup::remote::{RemoteError, ScriptCall, ScriptOutput, ScriptRunner};
use dsau::ssh::{Cause, SshFailure};
use dsau::sys::Paths;
use dsau::wizard::{Answers, NameService, Options, Wizard, WizardError};
use nix::sys::signal::{Signal, kill};
use nix::unistd::getpid;

/// Where cfservd's process is noted.
pub const PID: &str = "var/opt/dsau/cfengine/cfservd.pid";

/// A master and the machines around it.
pub struct WizardSite {
    top: PathBuf,
    _owned: Option<tempfile::TempDir>,
    /// Hosts that do not answer.
    pub dead: Mutex<BTreeSet<String>>,
    /// Hosts whose next script that holds this text fails.
    pub broken: Mutex<Option<(String, &'static str)>>,
    /// The ssh ports that the running wizard has set.
    ports: Mutex<BTreeMap<String, u16>>,
    /// Hosts whose sshd listens on another port than 22.
    pub listens: BTreeMap<String, u16>,
    /// What was said and what was run on clients, counted.
    pub events: AtomicUsize,
    /// At this event the process is killed.
    pub die: Option<usize>,
    /// The host that the wizard runs on.
    pub here: String,
}

/// Stands in for cfservd and cfagent: notes that it was called. The name in /proc must be that of a cfservd for the start
/// script, so it is a copy of sleep.
const AGENT: &str = "#!/bin/sh\n[ \"$1\" != --history ] || exit 0\necho \"agent $*\" >>\"${DSAU_ROOT}/called\"\n[ ! -e \"${DSAU_ROOT}/agent-fails\" ]\n";

impl WizardSite {
    pub fn new(hosts: &[&str]) -> WizardSite {
        let site = WizardSite::within(tempfile::tempdir().unwrap());
        for host in hosts {
            site.install(host);
        }
        site
    }

    fn within(top: tempfile::TempDir) -> WizardSite {
        let mut site = WizardSite::at(top.path());
        site._owned = Some(top);
        site
    }

    /// A site that somebody else made.
    pub fn at(top: &Path) -> WizardSite {
        WizardSite {
            top: top.to_path_buf(),
            _owned: None,
            dead: Mutex::default(),
            broken: Mutex::default(),
            ports: Mutex::default(),
            listens: BTreeMap::new(),
            events: AtomicUsize::new(0),
            die: None,
            here: "m".to_string(),
        }
    }

    /// The same once more, elsewhere; what runs there runs here, too.
    pub fn copy(&self) -> WizardSite {
        let top = tempfile::tempdir().unwrap();
        let copied = Command::new("cp")
            .arg("-a")
            .arg(self.top.join("."))
            .arg(top.path())
            .status();
        assert!(copied.unwrap().success());
        let site = WizardSite::within(top);
        for host in site.hosts() {
            // A backup knows by whole paths where its files belong.
            let backups = site.root(&host).join("var/opt/dsau/cfengine/backups");
            let older = fs::read_dir(&backups)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path());
            for list in older
                .chain([backups])
                .map(|dir| dir.join("backup.list"))
                .filter(|list| list.exists())
            {
                let text = fs::read_to_string(&list).unwrap();
                let there = self.top.to_str().unwrap();
                fs::write(&list, text.replace(there, site.top.to_str().unwrap())).unwrap();
            }
            if site.exists(&host, PID) {
                let start = "\"$1\" 600 >/dev/null 2>&1 & echo $! >\"$2\"";
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", start, "sh"]);
                shell.arg(site.root(&host).join("opt/dsau/sbin/cfservd"));
                assert!(shell.arg(site.root(&host).join(PID)).status().unwrap().success());
                // This waits for the program. Until then, the wizard would find no cfservd, and a rollback would stop it.
                assert!(site.runs(&host));
            }
        }
        site
    }

    pub fn hosts(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.top).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().into_string().unwrap());
        names.filter(|name| !name.starts_with('.')).collect()
    }

    pub fn top(&self) -> &Path {
        &self.top
    }

    /// Whether cfservd runs on a host.
    pub fn runs(&self, host: &str) -> bool {
        let pid = fs::read_to_string(self.root(host).join(PID)).unwrap_or_default();
        let of = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", pid.trim())).unwrap_or_default();
        // The shell that starts it writes the process id before execve(2).
        while of("comm").trim() == "sh" && !of("stat").contains(") Z ") {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let (comm, state) = (of("comm"), of("stat"));
        comm.trim() == "cfservd" && !state.contains(") Z ")
    }

    /// Signals the cfservd of a host. A power cut leaves its PID file, whose number may belong to another test by now.
    pub fn signal(&self, host: &str, signal: Signal) {
        let root = self.root(host);
        let Ok(pid) = fs::read_to_string(root.join(PID)) else {
            return;
        };
        let command = fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default();
        if command.contains(root.to_str().unwrap()) {
            let _ = crate::kill(pid, signal);
        }
    }

    pub fn event(&self) {
        let number = self.events.fetch_add(1, Ordering::SeqCst) + 1;
        if self.die == Some(number) {
            kill(getpid(), Signal::SIGKILL).unwrap();
        }
    }

    pub fn root(&self, host: &str) -> PathBuf {
        self.top.join(host)
    }

    pub fn paths(&self) -> Paths {
        Paths::under(self.root(&self.here))
    }

    pub fn install(&self, host: &str) {
        let root = self.root(host);
        for dir in [
            "opt/dsau/sbin",
            "sbin/init.d",
            "etc/rc.config.d",
            "opt/dsau/share/cfengine",
        ] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        let source = crate::project();
        symlink(
            source.join("share/templates/cfengine"),
            root.join("opt/dsau/share/cfengine/templates"),
        )
        .unwrap();
        symlink(env!("CARGO_BIN_EXE_cfkey"), root.join("opt/dsau/sbin/cfkey")).unwrap();
        self.program(host, "opt/dsau/sbin/cfagent", AGENT);
        // A service that notes its verbs. Its process is a real one, called cfservd.
        symlink("/bin/sleep", root.join("opt/dsau/sbin/cfservd")).unwrap();
        let service = "#!/bin/sh\nset -u\nR=$DSAU_ROOT\npid=$R/var/opt/dsau/cfengine/cfservd.pid\n\
             . \"$R/etc/rc.config.d/cfservd\"\necho \"service $1\" >>\"$R/called\"\n\
             stop() { [ ! -e \"$pid\" ] || { read -r id <\"$pid\"\n\
             ! grep -qsF \"$R/\" /proc/$id/cmdline || kill $id; rm -f \"$pid\"; }; }\n\
             start() { [ \"$CSYNC_CONFIGURED\" = 1 ] || exit 2\n [ ! -e \"$R/service-fails\" ] || { echo no way; exit 1; }\n\
             \"$R/opt/dsau/sbin/cfservd\" 600 >/dev/null 2>&1 & echo $! >\"$pid\"; sleep 0.02; }\n\
             case $1 in start) start ;; stop) stop ;; restart) stop; start ;; esac\n";
        self.program(host, "sbin/init.d/cfservd", service);
        fs::copy(
            source.join("init/rc.config.d/cfservd"),
            root.join("etc/rc.config.d/cfservd"),
        )
        .unwrap();
        fs::write(root.join("etc/hosts"), "127.0.0.1 localhost").unwrap();
    }

    pub fn program(&self, host: &str, name: &str, text: &str) {
        crate::write_program(self.root(host).join(name), text);
    }

    pub fn read(&self, host: &str, file: &str) -> String {
        let path = self.root(host).join(file);
        fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
    }

    pub fn exists(&self, host: &str, file: &str) -> bool {
        self.root(host).join(file).exists()
    }

    /// Types `input` at the menu; gives the status and the screen.
    pub fn menu(&self, input: &str) -> (Exit, String) {
        let (mut input, mut screen) = (input.as_bytes(), Vec::new());
        let mut dialog = Watched {
            lines: TextDialog::new(&mut input, &mut screen, false),
            site: self,
        };
        self.ports.lock().unwrap().clear();
        let paths = self.paths();
        let mut wizard = Wizard {
            paths: &paths,
            names: self,
            remote: self,
            host: self,
            dialog: &mut dialog,
            options: Options::default(),
        };
        let exit = wizard.menu().unwrap();
        (exit, self.clean(screen))
    }

    pub fn replay(&self, answers: &Answers) -> (Result<Exit, WizardError>, String) {
        self.silent(|wizard| wizard.replay(answers))
    }

    /// What needs no answers.
    pub fn silent(
        &self,
        act: impl FnOnce(&mut Wizard<'_>) -> Result<Exit, WizardError>,
    ) -> (Result<Exit, WizardError>, String) {
        let mut screen = Vec::new();
        let mut dialog = Watched {
            lines: ReplayDialog::new(&mut screen),
            site: self,
        };
        self.ports.lock().unwrap().clear();
        let paths = self.paths();
        let mut wizard = Wizard {
            paths: &paths,
            names: self,
            remote: self,
            host: self,
            dialog: &mut dialog,
            options: Options::default(),
        };
        let exit = act(&mut wizard);
        (exit, self.clean(screen))
    }

    /// The screen without the prefix of the test.
    pub fn clean(&self, screen: Vec<u8>) -> String {
        let prefix = self.root(&self.here).display().to_string();
        String::from_utf8(screen).unwrap().replace(&prefix, "")
    }

    /// Every policy and start-up file of the master, to see that nothing changed.
    pub fn state(&self) -> Vec<(String, String)> {
        let mut list = Vec::new();
        for dir in [
            "var/opt/dsau/cfengine_master/inputs",
            "var/opt/dsau/cfengine/inputs",
            "etc/rc.config.d",
        ] {
            for entry in fs::read_dir(self.root("m").join(dir)).into_iter().flatten() {
                let path = entry.unwrap().path();
                list.push((path.display().to_string(), fs::read_to_string(path).unwrap()));
            }
        }
        list.sort();
        list
    }
}

impl Drop for WizardSite {
    fn drop(&mut self) {
        if self._owned.is_none() {
            return;
        }
        for host in self.hosts() {
            self.signal(&host, Signal::SIGTERM);
        }
    }
}

impl NameService for WizardSite {
    fn own(&self) -> Option<String> {
        Some(self.here.clone())
    }

    fn canonical(&self, name: &str) -> Option<String> {
        let short = name.split('.').next()?;
        let domain = if short == "far" { "other.net" } else { "example.com" };
        Some(format!("{short}.{domain}"))
    }

    fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let hosts = ["m", "c1", "c2", "far", "dead", "n2", "n3"];
        let short = match name.split('.').next().unwrap() {
            "twin" => "c1",
            "mirror" => "m",
            own => own,
        };
        if let Some(known) = hosts.iter().position(|host| *host == short) {
            return vec![format!("10.0.0.{}", known + 1).parse().unwrap()];
        }
        let table = fs::read_to_string(self.root(&self.here).join("etc/hosts")).unwrap_or_default();
        let lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let named = lines.filter(|words| words.iter().skip(1).any(|word| *word == name));
        named.map(|words| words[0].parse().unwrap()).collect()
    }

    fn interfaces(&self) -> Vec<IpAddr> {
        let mut found = self.addresses(&self.here);
        found.extend(self.package_address());
        found
    }
}

impl ScriptRunner for WizardSite {
    fn run(&self, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        let ScriptCall { host, script, .. } = call;
        self.event();
        assert!(
            host.contains('.') || self.is_member(host),
            "clients are called by their full names: {host}"
        );
        let short = host.split('.').next().unwrap();
        if self.dead.lock().unwrap().contains(short) || !self.root(short).exists() {
            return Err(unreachable(Cause::Auth, "Permission denied (publickey)."));
        }
        if self.port(host) != self.listens.get(short).copied() {
            return Err(unreachable(Cause::Lost, "Connection refused"));
        }
        if let Some((who, what)) = &*self.broken.lock().unwrap()
            && who == short
            && script.contains(what)
        {
            return Err(unreachable(Cause::Lost, "closed by remote host"));
        }
        self.script_on(short, call)
    }

    fn set_port(&self, host: &str, port: u16) {
        self.ports.lock().unwrap().insert(host.to_string(), port);
    }

    fn port(&self, host: &str) -> Option<u16> {
        self.ports.lock().unwrap().get(host).copied()
    }
}

impl WizardSite {
    /// Runs a script on a host.
    pub fn script_on(&self, host: &str, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", call.script, "csync_wizard"])
            .args(&call.args)
            .env("DSAU_ROOT", self.root(host))
            .env("PATH", self.tool_path());
        Ok(run_with_input(&mut command, &call.stdin)?)
    }
}

/// A dialog whose texts count as events.
struct Watched<'a, D> {
    lines: D,
    site: &'a WizardSite,
}

impl<D: Dialog> Dialog for Watched<'_, D> {
    fn say(&mut self, text: &str) -> Result<(), DialogError> {
        self.site.event();
        self.lines.say(text)
    }

    fn line(&mut self, text: &str) -> Result<(), DialogError> {
        self.lines.line(text)
    }

    fn ask(&mut self, question: &Question) -> Result<String, DialogError> {
        self.lines.ask(question)
    }

    fn pause(&mut self) -> Result<(), DialogError> {
        self.lines.pause()
    }

    fn is_answered(&self) -> bool {
        self.lines.is_answered()
    }
}

pub fn unreachable(cause: Cause, said: &str) -> RemoteError {
    RemoteError::Unreachable(SshFailure {
        cause,
        said: said.to_string(),
    })
}
