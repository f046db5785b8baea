//! The `cm*` commands of Serviceguard: their options and output. The work is done in [`dsau_cluster`]. This file has what they share.
//!
//! A *package* is a service with its disks and addresses, which moves between the nodes. The *engine* is Pacemaker with Corosync. A
//! [`Member`] is a connection with one node, and the *applied* configuration is the one that `cmapplyconf` has put in force.

mod alerts;
pub mod cmapplyconf;
pub mod cmcheckconf;
pub mod cmclconfd;
pub mod cmdeleteconf;
pub mod cmdeploycl;
pub mod cmdo;
pub mod cmeval;
pub mod cmexec;
pub mod cmgetconf;
pub mod cmhaltcl;
pub mod cmhaltnode;
pub mod cmhaltpkg;
pub mod cmmodpkg;
pub mod cmquerycl;
pub mod cmruncl;
pub mod cmrunnode;
pub mod cmrunpkg;
pub mod cmscancl;
pub mod cmversion;
pub mod cmviewcl;
mod inventory;
mod members;
mod outcomes;
pub mod package;
mod preview;
mod probes;
mod recording;
mod view;

use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::ByteSlice;

use crate::tools::Tool;
pub(super) use alerts::send_alert;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::{Paths, child};
use dsau_base::text::{FileError, format_error, read_file, read_lines};
use dsau_cluster::applied::Applied;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::control::probe::Standing;
use dsau_cluster::control::{ControlError, Packages, Proposal, ProposalError, Survey};
use dsau_cluster::engine::{Engine, EngineState, Runner};
use dsau_cluster::files::unfenced_nodes;
use dsau_cluster::local_node::this_node;
use dsau_cluster::model::{ClusterConfig, Node, PackageConfig};
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{ClusterNodes, Member, MemberError, connect, missing, root_ssh};
use dsau_cluster::readiness::{Readiness, Reports};
pub(super) use recording::conclude;
use recording::{Effect, record};

/// The package of a highly available master.
const CSYNC: &str = "csync";

pub static TOOLS: &[&Tool] = &[
    &cmapplyconf::TOOL,
    &cmcheckconf::TOOL,
    &cmclconfd::TOOL,
    &cmdeleteconf::TOOL,
    &cmdeploycl::TOOL,
    &cmdo::TOOL,
    &cmeval::TOOL,
    &cmexec::TOOL,
    &cmgetconf::TOOL,
    &cmhaltcl::TOOL,
    &cmhaltnode::TOOL,
    &cmhaltpkg::TOOL,
    &cmmodpkg::TOOL,
    &cmquerycl::TOOL,
    &cmruncl::TOOL,
    &cmrunnode::TOOL,
    &cmrunpkg::TOOL,
    &cmscancl::TOOL,
    &cmversion::TOOL,
    &cmviewcl::TOOL,
];

/// The cluster that this node is configured in.
pub(super) struct Site {
    paths: Paths,
    /// The unqualified name of this node.
    here: String,
    applied: Applied,
    cluster: ClusterConfig,
    packages: Vec<PackageConfig>,
}

/// Refuses where Corosync or Pacemaker are not installed, and names what is missing.
pub(super) fn require_engine(paths: &Paths) -> Result<(), Fail> {
    let missing = missing(paths);
    if missing.is_empty() {
        return Ok(());
    }
    let packages = missing.join(" ");
    let fail = Fail::new(Exit::Failed, "a cluster needs packages that are not installed here").because(&packages);
    Err(fail.hint(format!("on Debian: apt-get install --no-install-recommends {packages}")))
}

impl Site {
    /// Reads what was applied. `name`: the cluster that the user means (`-c`).
    pub(super) fn open(name: Option<&String>) -> Result<Site, Fail> {
        let paths = Paths::from_env();
        require_engine(&paths)?;
        let path = paths.at("/etc/cmcluster/cmclconfig");
        let applied = Applied::read(&path).map_err(|error| Fail::new(Exit::Failed, error))?.ok_or_else(|| {
            Fail::new(Exit::Failed, "this node is not configured in a cluster").hint(
                "create a cluster file with 'cmquerycl -C FILE -n NODE -n NODE' and apply it with 'cmapplyconf -C FILE'",
            )
        })?;
        let Configuration { cluster, packages } = Configuration::read(&applied).map_err(ControlError::Configuration)?;
        if let Some(name) = name
            && *name != *cluster.name
        {
            let what = format!("this node is in the cluster {}, not in {name}", cluster.name);
            return Err(Fail::new(Exit::Failed, what));
        }

        Ok(Site {
            paths,
            here: this_node(),
            applied,
            cluster,
            packages,
        })
    }

    /// The package of this name.
    pub(super) fn package(&self, name: &str) -> Result<&PackageConfig, Fail> {
        self.packages
            .iter()
            .find(|package| *package.name == name)
            .ok_or_else(|| Fail::new(Exit::Failed, format!("{name} is not a configured package name")))
    }

    /// The packages of these names.
    pub(super) fn packages(&self, names: &[String]) -> Result<Vec<&PackageConfig>, Fail> {
        names.iter().map(|name| self.package(name)).collect()
    }

    /// The packages of the running cluster, as this node sees it.
    pub(super) fn running_packages<'a>(&'a self, runner: &'a dyn Runner) -> Packages<'a> {
        Packages {
            engine: Engine::new(runner),
            config: &self.cluster,
            packages: &self.packages,
        }
    }

    pub(super) fn readiness<'a>(&'a self, state: &'a EngineState, reports: &'a Reports) -> Readiness<'a> {
        Readiness {
            cluster: &self.cluster,
            packages: &self.packages,
            generation: self.applied.generation,
            state,
            reports,
        }
    }

    /// Refuses a name that is no node of the cluster.
    pub(super) fn check_node(&self, name: &str) -> Result<(), Fail> {
        match self.cluster.node(name) {
            Some(_) => Ok(()),
            None => Err(Fail::new(
                Exit::Failed,
                format!("{name} is not a node of the cluster {}", self.cluster.name),
            )),
        }
    }

    /// Connects with these nodes. Also returns an error for each node that cannot be reached, or belongs to another cluster.
    pub(super) fn connect(&self, names: &[&str]) -> (ClusterNodes, Vec<MemberError>) {
        let (mut nodes, mut failed) = self.connect_any(names);
        let is_foreign = |member: &Member| {
            if member.is_local() {
                return Ok(false);
            }
            match member.ask(&Request::Probe)? {
                Reply::Node(info) => Ok(Standing::of(&info, &self.paths) == Standing::Foreign),
                _ => Ok(false),
            }
        };
        // Ask all members, then keep only those of this cluster in `nodes`.
        let answers = nodes.for_each(is_foreign);
        for (member, answer) in std::mem::take(&mut nodes.members).into_iter().zip(answers) {
            match answer {
                Ok(false) => nodes.members.push(member),
                Ok(true) => failed.push(MemberError::refused(
                    &member.name,
                    "it belongs to another cluster".into(),
                )),
                Err(error) => failed.push(error),
            }
        }
        (nodes, failed)
    }

    /// As [`Site::connect`], but without checking which cluster the nodes are in.
    fn connect_any(&self, names: &[&str]) -> (ClusterNodes, Vec<MemberError>) {
        let addresses = |name: &str| self.cluster.node(name).map_or_default(Node::ips);
        let targets = names.iter().map(|name| (*name, addresses(name)));
        let (members, failed) = connect(targets, &self.here, &root_ssh(), &self.paths);
        let nodes = ClusterNodes {
            name: self.cluster.name.to_string(),
            members,
        };
        (nodes, failed)
    }

    /// Connections with these nodes, each of which is needed.
    pub(super) fn connect_all(&self, names: &[&str]) -> Result<ClusterNodes, ControlError> {
        let (nodes, failed) = self.connect(names);
        match failed.into_iter().next() {
            Some(error) => Err(error.into()),
            None => Ok(nodes),
        }
    }

    /// Surveys all nodes that can be reached.
    fn survey(&self) -> Result<Survey, Fail> {
        let (nodes, _) = self.connect(&self.node_names());
        Ok(Survey::of(&nodes)?)
    }

    /// The nodes of a command line; without any, this node.
    pub(super) fn nodes_or_here<'a>(&'a self, names: &'a [String]) -> Result<Vec<&'a str>, Fail> {
        let names = if names.is_empty() {
            std::slice::from_ref(&self.here)
        } else {
            names
        };
        names
            .iter()
            .map(|name| self.check_node(name).map(|()| name.as_str()))
            .collect()
    }

    /// The nodes of a command line; without any, all nodes.
    pub(super) fn nodes_or_all<'a>(&'a self, names: &'a [String]) -> Result<Vec<&'a str>, Fail> {
        if names.is_empty() {
            Ok(self.node_names())
        } else {
            self.nodes_or_here(names)
        }
    }

    /// The names of all nodes.
    pub(super) fn node_names(&self) -> Vec<&str> {
        self.cluster.nodes.iter().map(|node| node.name.as_str()).collect()
    }

    /// Finds a node on which the cluster runs, preferably this one, and returns it with its view of the cluster. If there is none, the
    /// error holds the connections with the nodes that answer. This node does not count while it is still joining (it knows no
    /// designated controller), because it does not know the state of the others then.
    pub(super) fn find_running(&self) -> Result<(Member, EngineState), ClusterNodes> {
        let here = Member::local(&self.here, self.paths.clone());
        if let Some(state) = Engine::new(&here).state().ok().filter(|state| state.dc.is_some()) {
            return Ok((here, state));
        }
        let (nodes, _) = self.connect(&self.node_names());
        nodes.into_running()
    }

    /// A node on which the cluster runs.
    pub(super) fn running_member(&self) -> Result<Member, Fail> {
        self.find_running().map(|(member, _)| member).map_err(|_| {
            let what = format!("the cluster {} is not running", self.cluster.name);
            Fail::new(Exit::Failed, what).hint("start it with 'cmruncl'")
        })
    }

    /// How long a start waits for the nodes.
    pub(super) fn start_timeout(&self) -> Duration {
        self.cluster.auto_start_timeout
    }
}

/// Fails unless the package is in maintenance mode.
fn require_maintenance(running: &Packages<'_>, package: &PackageConfig) -> Result<(), ControlError> {
    match running.maintenance_mode(package)? {
        Some(_) => Ok(()),
        None => Err(ControlError::NotInMaintenance(package.name.to_string())),
    }
}

/// Reports the failure of one of several steps; the command continues with the next one.
pub(super) fn report(error: &ControlError) {
    stderr_line(&error.to_string());
    if let Some(hint) = error.hint() {
        stderr_line(&format!("  hint: {hint}"));
    }
}

/// A failure with its hint.
pub(super) fn fail(error: ControlError) -> Fail {
    error.into()
}

/// Prints each reason why a change is refused, and returns the failure that ends the tool.
pub(super) fn refused(tool: &'static Tool, error: ProposalError) -> Fail {
    let hint = error.hint();
    let fail = match error {
        ProposalError::Files(problems) => {
            for problem in &problems {
                stderr_line(&format!("{}: {}", tool.name, format_error(problem, true)));
            }
            Fail::new(Exit::Failed, ProposalError::Files(problems))
        }
        ProposalError::Nodes(mut sentences) => {
            let last = sentences.pop().unwrap_or_default();
            for sentence in sentences {
                stderr_line(&format!("{}: {sentence}", tool.name));
            }
            Fail::new(Exit::Failed, last)
        }
        error => Fail::new(Exit::Failed, error),
    };
    match hint {
        Some(hint) => fail.hint(hint),
        None => fail,
    }
}

/// Warns if a cluster that has no packages yet has nodes without a fence device. Otherwise the user would learn of that only later, when
/// the first package is refused.
pub(super) fn warn_unfenced(tool: &'static Tool, proposal: &Proposal) {
    let (_, configuration) = &proposal.change.after;
    let nodes = unfenced_nodes(&configuration.cluster);
    if !nodes.is_empty() && configuration.packages.is_empty() {
        warner(tool)(&format!(
            "no fence device for {}: packages will be refused",
            nodes.join(", ")
        ));
        stderr_line(
            "  hint: add a FENCE_AGENT to each node; without a power switch, use FENCE_AGENT fence_watchdog. See cmclconf(5)",
        );
    }
}

/// Returns a function that prints a warning of this tool.
pub(super) fn warner(tool: &'static Tool) -> impl Fn(&str) {
    move |text: &str| stderr_line(&format!("{}: warning: {text}", tool.name))
}

/// Calls the command again as root, with sudo(8), when a role of the user allows that (USER_ROLE in cmclconf(5)).
///
/// sudo then replaces this process. So this returns `Ok` only if no sudo is needed: for root, or when `DSAU_ROOT` is set.
pub(super) fn with_role(tool: &'static Tool, args: &Args) -> Result<(), Fail> {
    use std::os::unix::process::CommandExt;
    use std::process::Command;
    if nix::unistd::geteuid().is_root() || std::env::var_os("DSAU_ROOT").is_some() {
        return Ok(());
    }

    let sudo = |options: &[&str]| {
        let mut command = Command::new("sudo");
        command
            .args(options)
            .arg(format!("/opt/dsau/sbin/{}", tool.name))
            .args(args.iter().skip(1));
        command
    };
    // `sudo -l` only asks whether the command is allowed.
    let allowed = child::output(&mut sudo(&["-n", "-l"]), child::QUERY_TIMEOUT);
    if !allowed.is_ok_and(|output| output.status.success()) {
        let fail = Fail::new(Exit::Failed, "only root and users with a role may do this");
        return Err(fail.hint("USER_NAME in the cluster file gives users a role, see cmclconf(5)"));
    }
    let error = sudo(&["-n"]).exec();
    Err(Fail::new(Exit::Failed, "cannot run sudo").because(error))
}

/// The user who logged in, even after su(1) or sudo(8).
fn login_name() -> String {
    let login = std::fs::read_to_string("/proc/self/loginuid").unwrap_or_default();
    // The kernel has `u32::MAX` for a process that no login has started.
    let login = login.trim().parse::<u32>().ok().filter(|uid| *uid != u32::MAX);
    let name = |uid: nix::unistd::Uid| {
        let user = nix::unistd::User::from_uid(uid).ok().flatten();
        user.map_or_else(|| uid.to_string(), |user| user.name)
    };
    std::env::var("SUDO_USER")
        .ok()
        .filter(|user| !user.is_empty())
        .or_else(|| login.map(|uid| name(uid.into())))
        .unwrap_or_else(|| name(nix::unistd::getuid()))
}

fn command_line(tool: &Tool, args: &Args) -> String {
    let words: Vec<_> = args.iter().skip(1).map(|word| word.to_string_lossy()).collect();
    format!("{} {}", tool.name, words.join(" "))
}

/// Records in the system log who called a command that changes something.
pub(super) fn audit(tool: &'static Tool, args: &Args) {
    dsau_base::log::notice(
        c"dsau",
        &format!("{} calls: {}", login_name(), command_line(tool, args)),
    );
}

/// Returns a function that prints progress messages. They are shown with `-v`, and always on a terminal, because some commands take
/// half a minute.
pub(super) fn progress_printer(tool: &'static Tool, verbose: bool) -> impl Fn(&str) + use<> {
    let is_shown = verbose || std::io::stderr().is_terminal();
    let name = tool.name;
    move |text: &str| {
        if is_shown {
            stderr_line(&format!("{name}: {text}"));
        }
    }
}

/// The arguments of a tool; `args[0]` is its name.
pub(super) type Args = [OsString];

/// Prints a line of the result.
pub(super) fn print(line: &str) {
    use std::io::Write;
    let _ = writeln!(dsau_base::diag::Out::stdout(), "{line}");
}

/// Asks before something is changed. The end of the input is a no.
pub(super) fn confirm(question: &str) -> Result<(), Fail> {
    use std::io::{BufRead, Write};
    let input = std::io::stdin();
    let _ = write!(dsau_base::diag::Out::stdout(), "{question} ([y]/n)? ");
    let mut answer = String::new();
    let answered = input.lock().read_line(&mut answer).is_ok_and(|bytes| bytes > 0);
    match answer.trim() {
        "" | "y" | "Y" | "yes" if answered => Ok(()),
        _ => Err(Fail::new(Exit::Failed, "nothing was changed").hint("use -f to skip the confirmation")),
    }
}

// The options that name the files of a configuration. This is no doc comment, because clap would print that as the tool's description.
#[derive(clap::Args)]
#[group(id = "files", multiple = true)]
pub(super) struct Files {
    /// A cluster file
    #[arg(short = 'C', value_name = "FILE")]
    clusters: Vec<PathBuf>,
    /// A package file; may be given many times
    #[arg(short = 'P', value_name = "FILE")]
    packages: Vec<PathBuf>,
    /// A file with the names of package files, one a line
    #[arg(short = 'p', value_name = "LIST")]
    lists: Vec<PathBuf>,
}

impl Files {
    /// The cluster file of `-C`, which may be given only once.
    pub fn cluster(&self) -> Result<Option<PathBuf>, Fail> {
        match self.clusters.as_slice() {
            [] => Ok(None),
            [file] => Ok(Some(file.clone())),
            _ => Err(Fail::usage("-C may be given only once")),
        }
    }

    /// The package files of `-P`, then those of the lists. An empty list is an error, because a command without package
    /// files would work on the applied packages instead.
    pub fn packages(&self) -> Result<Vec<PathBuf>, Fail> {
        let mut packages = self.packages.clone();
        for list in &self.lists {
            let failed = |error| Fail::new(Exit::Failed, error);
            let bytes = read_file(list).map_err(failed)?;
            let text = read_lines(&bytes).map_err(|error| failed(FileError::new(list, error.line(), &error)))?;
            let named = text
                .lines()
                .map(|line| line.trim())
                .filter(|line| !line.is_empty() && !line.starts_with(b"#"));
            let before = packages.len();
            packages.extend(named.map(|name| PathBuf::from(OsStr::from_bytes(name))));
            if packages.len() == before {
                return Err(failed(FileError::new(list, 0, "no package files listed")));
            }
        }
        Ok(packages)
    }
}

/// Makes a file that is not there yet: what somebody has edited is never written over. A cluster file may have passwords of
/// fence devices, so its `mode` is 0600.
pub(super) fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), Fail> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let write = || {
        let mut options = std::fs::File::options();
        let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error: std::io::Error| {
        let fail = Fail::new(Exit::Failed, format!("cannot create {}", path.display())).because(&error);
        match error.kind() {
            std::io::ErrorKind::AlreadyExists => fail.hint("specify another file, or remove this one"),
            _ => fail,
        }
    })
}
