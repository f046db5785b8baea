//! Simulated hosts for `benches/scale -p`. Each has an address and a key. It answers `cfrun` as `cfservd` does, and makes the
//! requests of an agent with the wizard's policy, but installs nothing.

use std::collections::HashMap;
use std::sync::Mutex;

use dsau::fleet::{GenerationsReport, PolicyCopy, ReportedRevision};
use dsau::sync::{Listing, ManifestCache};
use dsau::wire::{self, Reply, Request, RunCounts};

use super::*;

pub const HOST_PORT: u16 = 5309;
pub const GROUPS: usize = 100;
pub const TREE: &str = "/var/opt/dsau/cfengine_master";
const PATIENCE: Duration = Duration::from_secs(120);

pub fn name(host: usize) -> String {
    format!("h{host}.example.com")
}

pub fn paths(host: usize) -> Paths {
    Paths::under(format!("/var/opt/hosts/{host}"))
}

/// Whether each host has a file of values.
pub fn have_values() -> bool {
    std::env::var_os("SCALE_VALUES").is_some()
}

type Manifests = HashMap<String, (Vec<u8>, [u8; 32])>;

/// The manifests that hosts have kept from the last push, and those of this one. All hosts have the same.
#[derive(Clone, Default)]
struct Kept(Arc<Mutex<[Manifests; 2]>>);

impl ManifestCache for Kept {
    fn find(&self, name: &str) -> Option<(Vec<u8>, [u8; 32])> {
        self.0.lock().unwrap()[0].get(name).cloned()
    }

    fn keep(&self, name: &str, body: &[u8], digest: &[u8; 32]) {
        let new = &mut self.0.lock().unwrap()[1];
        new.entry(name.into()).or_insert_with(|| (body.to_vec(), *digest));
    }
}

#[derive(Clone)]
pub struct Hosts {
    kept: Kept,
    /// The digest of the list of class directories.
    names: Arc<Mutex<Option<[u8; 32]>>>,
    /// The policy, which no push changes.
    report: Arc<RunReport>,
    /// What each host has fetched last.
    motd: Arc<Mutex<HashMap<usize, Vec<u8>>>>,
}

impl Hosts {
    pub fn start() -> Hosts {
        let mut report = RunReport::default();
        for file in ["update.conf", "cfagent.conf", "cf.main"] {
            report.add_file(file.into(), Some(&fs::read(format!("{TREE}/inputs/{file}")).unwrap()));
        }
        let hosts = Hosts {
            kept: Kept::default(),
            report: Arc::new(report),
            names: Arc::default(),
            motd: Arc::default(),
        };
        let (listener, shared) = (TcpListener::bind(("0.0.0.0", HOST_PORT)).unwrap(), hosts.clone());
        thread::spawn(move || {
            for tcp in listener.incoming() {
                let hosts = shared.clone();
                thread::spawn(move || hosts.serve(tcp.unwrap()));
            }
        });
        hosts
    }

    /// After a push: returns how many hosts have this content.
    pub fn finish(&self, motd: &str) -> usize {
        let [old, new] = &mut *self.kept.0.lock().unwrap();
        old.extend(new.drain());
        let fetched = self.motd.lock().unwrap();
        fetched.values().filter(|text| *text == motd.as_bytes()).count()
    }

    fn serve(&self, tcp: TcpStream) {
        let IpAddr::V4(own) = tcp.local_addr().unwrap().ip() else {
            return;
        };
        let host = usize::try_from(u32::from(own) - 0x7f01_0001).unwrap();
        let identity = Identity::new(&KeyStore::at(paths(host).ppkeys()).load_local().unwrap()).unwrap();
        tcp.set_nodelay(true).unwrap();
        let (mut stream, _) = identity.accept(tcp, Deadline::after(PATIENCE)).unwrap();
        while let Ok(Some((header, payload))) = wire::read_frame(&mut stream, wire::MAX_REQUEST) {
            let replies = match Request::decode(header, &payload).unwrap() {
                Request::Hello(hello) => {
                    let welcome = Reply::Welcome {
                        version: 1,
                        features: hello.features & !wire::PACKED,
                        time: hello.time,
                        program: wire::program("cfservd"),
                    };
                    vec![welcome, Reply::Revision(None)]
                }
                Request::Exec { args, .. } if args[0] == "--confirm" || args[0] == "--verify" => {
                    self.fetch_policy(host);
                    vec![Reply::Exit { status: 0 }]
                }
                Request::Exec { args, .. } => self.run(host, args.iter().any(|word| word == "--dry-run")),
                Request::Machine(_) => Vec::new(),
                other => panic!("unexpected: {other:?}"),
            };
            for reply in replies {
                reply.encode(header.id, stream.buffer()).unwrap();
            }
            stream.flush().unwrap();
        }
    }

    fn fetch_policy(&self, host: usize) -> Remote {
        let options = Options {
            paths: paths(host),
            port: PORT,
            connect: PATIENCE,
            timeout: PATIENCE,
            patience: PATIENCE,
            bind: Some(address(host)),
            ..Options::default()
        };
        let mut remote = connect(&SERVER.to_string(), &options).unwrap();
        remote.set_manifest_cache(Some(Arc::new(self.kept.clone())));
        let tree = Path::new(TREE);
        remote.manifest(&tree.join("inputs"), &all()).unwrap();
        let values = remote.manifest(&tree.join("values"), &Select::default());
        if have_values() {
            // Unlike the other manifests, this one differs from host to host.
            remote.set_manifest_cache(None);
            assert_eq!(remote.manifest(&tree.join("values"), &all()).unwrap().len(), 3);
            remote.set_manifest_cache(Some(Arc::new(self.kept.clone())));
        } else {
            assert!(matches!(values, Err(SourceError::Missing)));
        }
        remote
    }

    fn run(&self, host: usize, dry: bool) -> Vec<Reply> {
        let (mut remote, golden) = (self.fetch_policy(host), Path::new(TREE).join("master_files"));
        let names = Select {
            recurse: 1,
            ..Select::default()
        };
        // An agent would decode its copy of this long list, which here would take the master's processors.
        let known = *self.names.lock().unwrap();
        if let Listing::Entries(_, digest) = remote.list(&golden, &names, known).unwrap() {
            *self.names.lock().unwrap() = Some(digest);
        }
        for class in [format!("h{host}"), format!("g{}", host % GROUPS)] {
            assert_eq!(remote.manifest(&golden.join(class), &all()).unwrap().len(), 3);
        }
        let entries = remote.manifest(&golden.join("all"), &all()).unwrap();
        let wanted = Vec::from_iter(entries.iter().filter(|entry| entry.path == "etc/motd"));
        let mut motd = Vec::new();
        let mut take = |_: &Entry, content: Result<&mut dyn ContentReader, SourceError>| {
            content.unwrap().read_to_end(&mut motd).map(drop)
        };
        remote.fetch(&golden.join("all"), &wanted, &mut take).unwrap();
        let revision = remote.revision().unwrap();
        let mut report = RunReport {
            host: name(host),
            version: env!("CARGO_PKG_VERSION").into(),
            began: jiff::Timestamp::now().as_second(),
            dry,
            kept: 7,
            repaired: 1,
            revision: Some(ReportedRevision {
                number: revision.number,
                id: revision.id.clone(),
            }),
            policy_copies: Some(vec![PolicyCopy {
                source: format!("{TREE}/inputs"),
                dest: String::new(),
            }]),
            generations: Some(GenerationsReport {
                has_effect: true,
                knows_earlier_failures: true,
                ..GenerationsReport::default()
            }),
            ..RunReport::clone(&self.report)
        };
        report.add_change(|| PromiseNote {
            object: "/etc/motd".into(),
            ..PromiseNote::new("cf.main:1", "copy /etc/motd", "Updated /etc/motd")
        });
        let report = report.encode();
        if !dry {
            assert!(remote.send_report(&report));
            self.motd.lock().unwrap().insert(host, motd);
        }
        vec![
            Reply::Ran(RunCounts::default()),
            Reply::Report(report.into()),
            Reply::Exit { status: 0 },
        ]
    }
}
