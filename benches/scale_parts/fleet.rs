//! `benches/scale -p`: the commands of a master with staging, 100 groups and a directory for each host.

use dsau::keys::NamedKey;
use dsau::master::{Master, staging};

use super::hosts::{self, GROUPS, HOST_PORT, Hosts, TREE};
use super::*;

const RULE: &str = "copy: any:: $(master_files) dest=/ server=$(policyhost) classdirs=true\nclasses: any::\n";

fn write(path: &str, text: &str) {
    let path = Path::new(TREE).join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn template(name: &str) -> String {
    let text = fs::read_to_string(format!("share/templates/cfengine/{name}.template")).unwrap();
    let text = text.replace("<%POLICYHOST_NAME%>", "master.example.com");
    let tokens = ["<%CFSERVD_DOMAIN_LIST%>", "<%DEFAULT_CLIENT_DNS_DOMAIN%>"];
    text.replace(tokens[0], "*.example.com")
        .replace(tokens[1], "example.com")
}

/// Creates the keys and the tree, and starts a name server.
fn prepare(count: usize) -> Running {
    let paths = Paths::under("/");
    let keys = KeyStore::at(paths.ppkeys());
    keys.prepare().unwrap();
    let own = KeyStore::create(&keys.local()).unwrap().public();
    let (mut list, mut names) = (template("cfrun.hosts"), format!("{SERVER} master.example.com\n"));
    for host in 0..count {
        let store = KeyStore::at(hosts::paths(host).ppkeys());
        store.prepare().unwrap();
        store.trust("root", SERVER.into(), &own).unwrap();
        let named = NamedKey {
            name: hosts::name(host),
            key: KeyStore::create(&store.local()).unwrap().public(),
            addresses: vec![address(host)],
        };
        // `trust` would list the directory for each host.
        fs::write(keys.dir().join(format!("root-{}.pub", address(host))), named.key.pem()).unwrap();
        keys.store_named(&named).unwrap();
        list += &format!("{}:{HOST_PORT}\n", named.name);
        names += &format!("{} {}\n", address(host), named.name);
        write(&format!("master_files/h{host}/etc/id"), &named.name);
        if hosts::have_values() {
            write(&format!("values/h{host}.toml"), &format!("rack = {host}\n"));
        }
    }
    if hosts::have_values() {
        write("master_files/all/etc/rack.cftemplate", "{{rack}}\n");
        write("values/all.toml", "rack = -1\n");
    }
    let mut policy = template("cf.main") + RULE;
    for group in 0..GROUPS {
        let members = Vec::from_iter((group..count).step_by(GROUPS).map(|host| format!("h{host}")));
        policy += &format!("g{group} = ( {} )\n", members.join(" "));
        let key = format!("master_files/g{group}/etc/key");
        write(&key, &key);
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        fs::set_permissions(Path::new(TREE).join(key), private).unwrap();
    }
    (0..20).for_each(|file| write(&format!("master_files/all/etc/app/{file}"), &"text\n".repeat(file)));
    write("master_files/all/etc/motd", "");
    write("inputs/cf.main", &policy);
    write("inputs/cfrun.hosts", &list);
    fs::create_dir_all(paths.inputs()).unwrap();
    for name in ["update.conf", "cfagent.conf", "cfservd.conf"] {
        write(&format!("inputs/{name}"), &template(name));
    }
    for entry in fs::read_dir(format!("{TREE}/inputs")).unwrap().flatten() {
        fs::copy(entry.path(), paths.inputs().join(entry.file_name())).unwrap();
    }
    fs::write("/var/opt/names", names).unwrap();
    let options = [
        "-k",
        "-R",
        "-h",
        "-H",
        "/var/opt/names",
        "-u",
        "root",
        "-x",
        "",
        "-C",
        "/dev/null",
    ];
    let dnsmasq = Running(
        Command::new("dnsmasq")
            .args(options)
            .arg("--local=/#/")
            .spawn()
            .unwrap(),
    );
    while dsau::sync::resolve(&hosts::name(count - 1), 0).is_err() {
        thread::sleep(Duration::from_millis(50));
    }
    staging::enable(&Master::single(&paths)).unwrap();
    dnsmasq
}

struct Fleet {
    dsau: PathBuf,
    server: Running,
    hosts: Hosts,
    rounds: usize,
    /// A push also changes a file in `inputs`, so that it has to check all hosts again.
    changes_policy: bool,
}

impl Fleet {
    /// Returns the output, and the seconds, CPU seconds and MiB of the command.
    fn run(&self, line: &str) -> (String, [f64; 3]) {
        let mut command = Command::new("time");
        command.args(["-o", "/var/opt/time", "-f", "%e %U %S %M"]);
        let output = command.arg(&self.dsau).args(line.split(' ')).output().unwrap();
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        let times = fs::read_to_string("/var/opt/time").unwrap();
        let times = Vec::from_iter(times.split_whitespace().map(|word| word.parse::<f64>().unwrap()));
        let figures = [times[0], times[1] + times[2], times[3] / 1024.0];
        (String::from_utf8(output.stdout).unwrap(), figures)
    }

    /// Changes a file, and times a command after which `reached` hosts have the change.
    fn measure(&self, line: &str, reached: usize) {
        let round = |round| {
            let (motd, before) = (format!("{line} {round}\n"), self.server.cpu());
            if line.starts_with("cfrun") {
                write("master_files/all/etc/motd", &motd);
            }
            if self.changes_policy {
                write("inputs/notes", &motd);
            }
            let (_, figures) = self.run(line);
            assert_eq!(self.hosts.finish(&motd), reached);
            [figures[0], figures[1], self.server.cpu() - before, figures[2]]
        };
        let rounds = Vec::from_iter((0..self.rounds).map(round));
        let [wall, cpu, served, memory] =
            [0, 1, 2, 3].map(|at| median(rounds.iter().map(|one| one[at]).collect(), 0.5));
        let peak = self.server.peak() * 1000.0 / 1024.0;
        let line = format!("{line}{}", if self.changes_policy { ", with a new policy" } else { "" });
        println!("{line:44}{wall:10.2}{cpu:10.2}{memory:8.0}{served:14.2}{peak:12.0}");
    }
}

/// Which commands are measured.
#[derive(Clone, Copy, PartialEq)]
pub enum Commands {
    All,
    Pushes,
    Check,
}

/// Runs as `master.example.com`, with an empty `/var/opt` and this machine as its name server.
pub fn run(cfservd: &Path, count: usize, rounds: usize, commands: Commands) {
    let _dnsmasq = prepare(count);
    let log = fs::File::create("/var/opt/log").unwrap();
    let dsau = PathBuf::from(std::env::var_os("SCALE_DSAU").unwrap());
    let bin = Path::new("/var/opt/dsau/cfengine/bin");
    fs::create_dir_all(bin).unwrap();
    std::os::unix::fs::symlink(dsau.canonicalize().unwrap(), bin.join("cfagent")).unwrap();
    let mut server = Running(Command::new(cfservd).arg("-F").stderr(log).spawn().unwrap());
    while TcpStream::connect((SERVER, PORT)).is_err() {
        let log = fs::read_to_string("/var/opt/log").unwrap();
        assert!(server.0.try_wait().unwrap().is_none(), "{log}");
        thread::sleep(Duration::from_millis(50));
    }
    let mut fleet = Fleet {
        dsau,
        server,
        hosts: Hosts::start(),
        rounds,
        changes_policy: false,
    };
    fleet.run("cfrun --exit-status h0");
    fleet.hosts.finish("");
    let title = format!("{count} hosts, median of {rounds}");
    println!("{title:44}    wall s     CPU s     MiB cfservd CPU s cfservd MiB");
    let check = format!("cfrun --check {TREE}");
    if commands == Commands::Check {
        return fleet.measure(&check, 0);
    }
    fleet.measure("cfrun --exit-status --batch 1,25%", count);
    let (overview, _) = fleet.run("cfshow --fleet");
    assert!(overview.contains(&format!("{count} in sync")), "{overview}");
    // By now the master has the reports of all hosts, as on a real site.
    fleet.measure("cfrun --exit-status h0", 1);
    fleet.changes_policy = true;
    fleet.measure("cfrun --exit-status h1", 1);
    fleet.changes_policy = false;
    if commands == Commands::Pushes {
        return;
    }
    fleet.measure("cfshow --fleet", 0);
    fleet.measure("cfshow --fleet --page /var/opt/page.html", 0);
    fleet.measure("cfshow --directories", 0);
    fleet.measure(&check, 0);
    fleet.measure("cfrun --preview", 0);
    fleet.measure("cfrun --exit-status", count);
    fleet.measure("cfrun --exit-status --rollback", 0);
}
