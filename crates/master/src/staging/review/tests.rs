use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use super::*;
use crate::PushLock;
use crate::registry::Record;
use crate::staging::{self, Catalog, Client};
use crate::testing;

/// The name in `cfrun.hosts`, the alias and the address of each host.
const HOSTS: [(&str, &str, &str); 3] = [
    ("db1", "db1.a.example", "192.0.2.1"),
    ("192.0.2.2", "web1.a.example", "192.0.2.2"),
    ("far.b.example", "db", "198.51.100.3"),
];

struct Fleet(testing::Site);

impl Fleet {
    fn new() -> Fleet {
        let site = testing::Site::new();
        staging::enable(&site.master).unwrap();
        Fleet(site)
    }

    fn secret(&self, path: &str) {
        let path = format!("master_files/{path}");
        self.0.write(&path, &path);
        fs::set_permissions(self.0.master.tree().join(path), fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn link(&self, name: &str, target: impl AsRef<Path>) {
        symlink(target, self.0.master.tree().join("inputs").join(name)).unwrap();
    }

    /// Pushes the working tree with this policy, unless it is refused; to all hosts if none is named.
    fn push(&self, policy: &str, hosts: &[&str]) -> Review {
        self.0.write("inputs/cfagent.conf", policy);
        let master = &self.0.master;
        let lock = PushLock::acquire(master, "test", &mut |_| true).unwrap();
        let mut staging = Staging::open(master, &lock).unwrap().unwrap();
        let identity = |(name, alias, address): (&str, &str, &str)| {
            let addresses = vec![address.parse().unwrap()];
            let aliases = Some(vec![alias.into()]);
            (
                name.to_string(),
                Record {
                    addresses,
                    aliases,
                    ..Record::default()
                },
            )
        };
        staging.targets.registry.identities = HOSTS.into_iter().map(identity).collect();

        let frozen = staging.freeze().unwrap();
        let review = staging.review(&frozen, hosts, &|_| Vec::new()).unwrap();
        if review.refusals.is_empty() {
            let log = master.push_log().unwrap();
            let revision = log
                .revision(log.record(lock.entry(), &frozen).unwrap(), &frozen)
                .unwrap();
            drop(log);
            let plan = staging.plan_push(
                (&revision, &frozen),
                revision.number,
                Some(hosts).filter(|hosts| !hosts.is_empty()),
            );
            staging.commit(&plan.unwrap()).unwrap();
        }
        review
    }

    fn refused(&self, policy: &str) -> Vec<BString> {
        self.push(policy, &[])
            .refusals
            .into_iter()
            .map(|refusal| refusal.directory)
            .collect()
    }

    /// The positions of the hosts that can open a file. The last is a host that the master does not know.
    fn readers(&self, path: &str) -> Vec<usize> {
        let catalog = Catalog::new(self.0.master.paths());
        let addresses = HOSTS.iter().map(|host| host.2).chain(["192.0.2.9"]);
        let can_open = |address: IpAddr| {
            let assignment = catalog.assign(Client::Remote(address, "key")).unwrap().unwrap();
            catalog
                .view(&assignment)
                .unwrap()
                .open(GOLDEN.into(), path.into())
                .is_ok()
        };
        addresses
            .enumerate()
            .filter(|(_, address)| can_open(address.parse().unwrap()))
            .map(|(at, _)| at)
            .collect()
    }
}

#[test]
fn host_is_matched_in_every_spelling() {
    let fleet = Fleet::new();
    let cases: [(&str, &[usize]); 12] = [
        ("DB1", &[0]),
        ("db1.a.example", &[0]),
        ("db1.a.example.", &[0]),
        ("ipv4_192_0_2_1", &[0]),
        ("192.0.2.1", &[0]),
        ("web1", &[1]),
        ("web1_a_example", &[1]),
        ("a_example", &[0, 1]),
        ("ipv4_198_51", &[2]),
        ("by_name", &[0, 1]),
        ("by_address", &[1]),
        ("db", &[0]),
    ];
    cases
        .iter()
        .for_each(|(name, _)| fleet.secret(&format!("{name}/etc/key")));

    let policy = "classes: by_name = ( db1.a.example. WEB1 ) by_address = ( ipv4_192_0_2_2 ) db = ( db1 )";
    assert_eq!(fleet.push(policy, &[]), Review::default());
    for (name, readers) in cases {
        assert_eq!(fleet.readers(&format!("{name}/etc/key")), readers, "{name}");
    }
}

#[test]
fn values_are_listed_for_their_readers() {
    let fleet = Fleet::new();
    let owned = [
        "DB1",
        "db1.a.example",
        "web1",
        "192.0.2.2",
        "far",
        "web",
        "web-2",
        "absent",
    ];
    let names: Vec<_> = owned.into_iter().chain(["all", "debian", "a_example"]).collect();
    for name in &names {
        fleet.0.write(&format!("values/{name}.toml"), "");
    }

    // Makes the listings long enough for the cache.
    (0..20).for_each(|number| fleet.0.write(&format!("values/.public/{number}"), ""));
    let select = dsau_transfer::fsx::Select {
        recurse: u32::MAX,
        ..Default::default()
    };
    for control in ["", "control: StrictSite = ( on )"] {
        let review = fleet.push(&format!("{control} classes: web = ( web1 absent )"), &[]);
        assert_eq!(review.refusals, []);
        let catalog = Catalog::new(fleet.0.master.paths());
        let mut by_key = BTreeMap::new();
        for address in HOSTS.iter().map(|host| host.2).chain(["192.0.2.9"]) {
            let assignment = catalog.assign(Client::Remote(address.parse().unwrap(), "key"));
            let view = catalog.view(&assignment.unwrap().unwrap()).unwrap();
            let paths = |root: &str| {
                view.list(root.into(), &select)
                    .unwrap()
                    .0
                    .to_vec()
                    .into_iter()
                    .map(|one| one.path)
                    .collect::<Vec<_>>()
            };
            // The listing of the whole tree does not use the index.
            let whole = paths("");
            let expected = whole.iter().filter_map(|path| below("values".into(), path.as_bstr()));
            let listed = paths("values");
            assert_eq!(listed, Vec::from_iter(expected), "{address}");
            assert_eq!(listed.contains(&"web1.toml".into()), address == "192.0.2.2");
            let key = view.listing_key("values".into(), &select).unwrap();
            assert_eq!(*by_key.entry(key).or_insert(listed.clone()), listed);
        }
    }
}

#[test]
fn short_name_of_two_hosts_is_reported() {
    let fleet = Fleet::new();
    fleet.secret("web/etc/key");
    let master = &fleet.0.master;
    let lock = PushLock::acquire(master, "test", &mut |_| true).unwrap();
    let mut staging = Staging::open(master, &lock).unwrap().unwrap();
    staging.targets.registry.identities = ["web.a.example", "web.b.example"]
        .into_iter()
        .map(|name| (name.into(), Record::default()))
        .collect();
    let frozen = staging.freeze().unwrap();
    let warnings = staging.review(&frozen, &[], &|_| Vec::new()).unwrap().warnings;
    assert_eq!(warnings, [Warning::Namesakes("master_files/web/etc/key".into())]);
}

#[test]
fn removed_group_is_not_taken_for_a_domain() {
    let fleet = Fleet::new();
    fleet.secret("example/etc/key");
    assert!(fleet.refused("classes: example = ( db1 )").is_empty());
    assert!(fleet.refused("").is_empty());
    assert!(fleet.readers("example/etc/key").is_empty());
}

#[test]
fn groups_are_read_from_every_import() {
    let fleet = Fleet::new();
    fleet.0.write("inputs/real/groups", "classes: g = ( db1 )");
    fleet.0.write("inputs/cf.a.example", "classes: g = ( db1 far )");
    fleet.0.write("inputs/host.db1", "classes: g = ( any )");
    fleet.link("file", "real/groups");
    fleet.link("dir", "real");
    fleet.link("absolute", fleet.0.master.tree().join("inputs/dir/../file"));
    fleet.secret("g/etc/key");

    for import in [
        "file",
        "dir/groups",
        "absolute",
        "dir/$(which)",
        "$(where)/file",
        "cf.$(domain)",
        "host.$(host)",
        "debian:: file",
        "/var/opt/dsau/cfengine/inputs/dir/groups",
    ] {
        assert!(fleet.refused(&format!("import: {import}")).is_empty(), "{import}");
        assert_eq!(fleet.readers("g/etc/key"), [0], "{import}");
    }
}

#[test]
fn variable_import_does_not_open_a_group() {
    let fleet = Fleet::new();
    fleet.0.write("inputs/cf.old", "classes: g = ( any )");
    fleet.secret("g/etc/key");
    assert_eq!(fleet.refused("import: cf.$(role)"), ["g"]);
    assert!(fleet.refused("classes: g = ( db1 ) import: cf.$(role)").is_empty());
    assert_eq!(fleet.readers("g/etc/key"), [0]);
}

#[test]
fn unreadable_import_is_refused_where_it_matters() {
    let fleet = Fleet::new();
    fleet.link("outside", "/srv/policy/groups");
    fleet.link("loop", "loop");
    fleet.secret("db1/etc/key");
    assert!(fleet.refused("import: outside").is_empty());
    fleet.0.write("master_files/g/etc/motd", "");
    for import in ["outside", "loop", "/etc/groups", "hpux:: missing", "cf.$(domain)"] {
        assert_eq!(fleet.refused(&format!("import: {import}")), ["g"], "{import}");
    }
    fleet.secret("g/etc/key");
    assert_eq!(fleet.refused("classes: g = ( any -guests ) import: outside"), ["g"]);
    assert!(fleet.readers("g/etc/key").is_empty());
}

#[test]
fn directory_without_owner_needs_a_declaration() {
    let fleet = Fleet::new();
    for name in ["all", "etc", "opt", "home", "debian", "keys"] {
        fleet.secret(&format!("{name}/a/key"));
    }
    for policy in [
        "",
        "control: db1:: AddClasses = ( keys )",
        "control: db1:: PublicDirectories = ( keys )",
        "copy: db1:: /m/master_files/keys dest=/k server=m",
    ] {
        assert_eq!(fleet.refused(policy), ["keys"], "{policy}");
    }

    assert_eq!(
        fleet.refused("control: PublicDirectories = ( keys ) classes: keys = ( db1 )"),
        ["keys"]
    );
    assert!(fleet.readers("keys/a/key").is_empty());
    for policy in [
        "control: PublicDirectories = ( other:keys )",
        "copy: /m/master_files/keys/a dest=/k server=m",
    ] {
        assert!(fleet.refused(policy).is_empty(), "{policy}");
        assert_eq!(fleet.readers("keys/a/key"), [0, 1, 2, 3]);
    }
}

#[test]
fn flat_directory_is_refused_if_it_may_be_a_class() {
    let fleet = Fleet::new();
    fleet.secret("reports/key");
    for policy in [
        "control: db1:: AddClasses = ( reports )",
        "copy: /m dest=/etc classdirs=true",
    ] {
        assert_eq!(fleet.refused(policy), ["reports"], "{policy}");
    }
}

#[test]
fn deletions_are_counted_against_the_named_hosts() {
    let fleet = Fleet::new();
    fleet.0.write("master_files/all/motd", "");
    fleet.push("", &[]);
    (0..20).for_each(|number| {
        fleet
            .0
            .write(&format!("master_files/all/site/{number}"), &number.to_string())
    });
    fleet.push("", &["db1"]);
    fs::remove_dir_all(fleet.0.master.tree().join("master_files/all/site")).unwrap();
    assert_eq!(fleet.push("", &["far.b.example"]).mass_deletion, None);
    assert_eq!(fleet.push("", &["far.b.example", "DB1"]).mass_deletion, Some((20, 21)));
}

#[test]
fn secrets_of_earlier_revisions_stay_known() {
    let fleet = Fleet::new();
    fleet.secret("web/etc/key.age");
    fleet.push("classes: web = ( db1 web1 )", &[]);
    fleet.push("classes: web = ( web1 )", &[]);
    assert_eq!(
        fleet.0.master.secrets_of("db1").unwrap(),
        ["master_files/web/etc/key.age"]
    );
    assert!(fleet.0.master.secrets_of("far.b.example").unwrap().is_empty());
}
