use super::*;
use crate::hosts::{self, ListSources};
use std::fs;
use std::path::Path;

struct Site {
    dir: tempfile::TempDir,
}

impl Site {
    fn new(files: &[(&str, &str)]) -> Site {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Site { dir }
    }

    fn list(&self, text: &str) -> Result<String, String> {
        let mut groups = Only(Groups::new(Paths::under(self.dir.path()), members));
        let top = format!("{}/", self.dir.path().display());
        hosts::expand_with(text, &mut groups)
            .map(|set| hosts::fold(set.iter()))
            .map_err(|e| e.to_string().replace(&top, ""))
    }
}

struct Only(Groups);

impl ListSources for Only {
    fn group(&mut self, group: GroupName<'_>) -> Result<GroupText, ListError> {
        self.0.group(group)
    }
    fn names(&mut self, source: Option<&str>) -> Result<Vec<String>, ListError> {
        self.0.names(source)
    }
    fn all(&mut self, source: Option<&str>) -> Result<Option<GroupText>, ListError> {
        self.0.all(source)
    }
}

fn members(paths: &Paths, which: &str) -> Result<Vec<String>, ListError> {
    assert_ne!(paths.at("/"), Path::new("/"));
    match which {
        "all" => Ok(vec!["m1".into(), "m2".into()]),
        "up" => Ok(vec!["m1".into()]),
        _ => Err(ListError::new("nobody knows")),
    }
}

const A: (&str, &str) = (
    "etc/dsau/groups.d/a.groups",
    "# sites\nweb: w[1-4]   # front\ndb: d[1-2],\n    d9\nrack1: @web\nrack2: @db !w1 @cluster\n\nempty:\n",
);

#[test]
fn groups_from_files_can_name_groups() {
    let site = Site::new(&[A, ("etc/dsau/groups.d/old.bak", "junk\n")]);
    for (text, wanted) in [
        ("@web", "w[1-4]"),
        ("@db", "d[1-2,9]"),
        ("@files:db,x", "d[1-2,9],x"),
        ("@rack[1-2]", "d[1-2,9],m[1-2],w[1-4]"),
        ("@rack*!w1", "d[1-2,9],m[1-2],w[2-4]"),
        ("@web!@db&@web,-w2", "w[1,3-4]"),
        ("@empty", ""),
        ("@*", "d[1-2,9],m[1-2],w[1-4]"),
        ("w*[3-4]", "w[3-4]"),
        ("@cluster", "m[1-2]"),
        ("@up,@cluster:up", "m1"),
        ("@web,/[13]$/", "w[1,3]"),
        ("@web&/3/", "w3"),
        ("@web,-*2,-/4/", "w[1,3]"),
    ] {
        assert_eq!(site.list(text).unwrap(), wanted, "{text}");
    }

    let names = "db,empty,rack[1-2],web";
    assert_eq!(site.list("@@").unwrap(), names);
    assert_eq!(site.list("@@files").unwrap(), names);
    assert_eq!(site.list("@down").unwrap_err(), "nobody knows");
}

#[test]
fn group_errors_name_the_place() {
    let b = |text: &'static str| Site::new(&[A, ("etc/dsau/groups.d/b.groups", text)]);
    for (text, list, wanted) in [
        ("", "@wen", "there is no group '@wen' in etc/dsau/groups.d/*.groups"),
        ("x: n[1-\n", "@x", "etc/dsau/groups.d/b.groups:1: '[' without ']'"),
        (
            "\n\nx: @y\n",
            "@x",
            "etc/dsau/groups.d/b.groups:3: there is no group '@y' in etc/dsau/groups.d/*.groups",
        ),
        (
            "x: @y\ny: @x\n",
            "@x",
            "etc/dsau/groups.d/b.groups:1: etc/dsau/groups.d/b.groups:2: '@files:x' includes itself: @files:x -> @files:y \
             -> @files:x",
        ),
        (
            "\nweb: x\n",
            "@web",
            "etc/dsau/groups.d/b.groups:2: the group 'web' is already defined at etc/dsau/groups.d/a.groups:2",
        ),
        (
            "",
            "@no:web",
            "there is no group source 'no'; available: files, cfrun, cluster, net",
        ),
        ("", "@net:*", "netgroups cannot be listed, only looked up by name"),
        (
            "",
            "@a;b",
            "'a;b' is not a valid group name: use letters, digits, '-', '_', '.' and '+'",
        ),
        ("", "@files:", "a group needs a name after the '@'"),
    ] {
        assert_eq!(b(text).list(list).unwrap_err(), wanted, "{text}");
    }
}

#[test]
fn one_bad_line_leaves_the_other_groups() {
    for (text, wanted) in [
        ("x\n  y\n", "1: 'x' is not of the form 'name: hosts'"),
        ("  x\n", "1: a group must begin with its name, not with whitespace"),
        ("\nup: x\n", "2: 'up' is a reserved name; choose another one"),
    ] {
        let site = Site::new(&[A, ("etc/dsau/groups.d/b.groups", text)]);
        assert_eq!(site.list("@web").unwrap(), "w[1-4]");
        let mut groups = Groups::new(Paths::under(site.dir.path()), members);
        groups.names(None).unwrap();
        let warnings = groups.take_warnings();
        assert!(warnings.len() == 1 && warnings[0].ends_with(wanted), "{warnings:?}");
    }
}

#[test]
fn groups_of_clustershell_serve_where_there_are_none() {
    let conf = "[Main]\ndefault: roles\nautodir: $CFGDIR/groups.d\n[rows]\nmap: echo 'r$GROUP-$SOURCE'; test -f groups.conf\nlist: echo 1 'job&7' 2\n";
    let yaml = "roles:\n  web: 'n[1-3]'\n  db: '@web!n1,@rows:1'\n";
    let files = [
        ("etc/clustershell/groups.conf", conf),
        ("etc/clustershell/groups.d/a.yaml", yaml),
    ];
    let list = |files: &[(&str, &str)], text: &str| {
        let site = Site::new(files);
        let groups = Groups::new(Paths::under(site.dir.path()), members);
        hosts::expand_with(text, &mut Only(groups.or_clustershell(None))).map(|set| hosts::fold(set.iter()))
    };
    assert_eq!(list(&files, "@web").unwrap(), "n[1-3]");
    assert_eq!(list(&files, "@db").unwrap(), "n[2-3],r1-rows");
    assert_eq!(list(&files, "@rows:*").unwrap(), "r[1-2]-rows");
    assert!(list(&files, "@cluster").is_err());
    let own = [files[0], files[1], A];
    assert_eq!(list(&own, "@web").unwrap(), "w[1-4]");
}

#[test]
fn commands_give_groups() {
    let conf = "[main]\ndefault: s\n[s]\nmap: case $GROUP in a) echo n[1-2]; echo @b;; b) echo n9;; up) echo u1;; esac\n\
                list: echo b a\n[t]\nmap: echo t1\nall: echo t[1-3]\n";
    let site = Site::new(&[A, ("etc/dsau/groups.conf", conf)]);
    for (text, wanted) in [
        ("@a", "n[1-2,9]"),
        ("@s:up,@up", "m1,u1"),
        ("@*", "n[1-2,9]"),
        ("@t:*", "t[1-3]"),
        ("@files:web", "w[1-4]"),
        ("@@", "a,b"),
    ] {
        assert_eq!(site.list(text).unwrap(), wanted, "{text}");
    }

    assert_eq!(site.list("@c").unwrap_err(), "there is no group 'c' in the source 's'");
    assert_eq!(
        site.list("@@t").unwrap_err(),
        "the source 't' has no command that lists its groups"
    );
    assert!(site.dir.path().join("var/opt/dsau/fanout/groups").is_dir());
}

#[test]
fn cfrun_group_has_no_ports() {
    let text = "domain=x.org\nw1:5309 -v\nw2\n";
    let site = Site::new(&[("var/opt/dsau/cfengine/inputs/cfrun.hosts", text)]);
    assert_eq!(site.list("@cfrun").unwrap(), "w[1-2].x.org");
    assert_eq!(site.list("@cfrun:*").unwrap(), "w[1-2].x.org");
    let none = Site::new(&[]);
    assert!(
        none.list("@cfrun")
            .unwrap_err()
            .contains("cfengine/inputs/cfrun.hosts: No such file")
    );
    assert_eq!(none.list("@*").unwrap(), "m[1-2]", "without groups, all is the cluster");
}

#[test]
fn commands_in_writable_conf_are_not_run() {
    use std::os::unix::fs::PermissionsExt;
    let site = Site::new(&[("etc/dsau/groups.conf", "[s]\nmap: echo n1\n")]);
    let file = site.dir.path().join("etc/dsau/groups.conf");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o666)).unwrap();
    assert!(site.list("@s:x").unwrap_err().contains("its commands will not be run"));
}

#[test]
fn groups_saved_elsewhere_are_read() {
    let text = "\u{feff}web: w1, w2\r\n\u{a0}w3\u{a0}\r\n\r\ndb: W1.\r\n";
    let site = Site::new(&[("etc/dsau/groups.d/a.groups", text)]);
    assert_eq!(site.list("@web").unwrap(), "w[1-3]");
    assert_eq!(site.list("@web!@db").unwrap(), "w[2-3]");
}

#[test]
fn errors_name_the_line_of_a_long_group() {
    let text = "# all\nweb: w[1-2]\n  # more\n\n  w3,\n  w4;\ndb: a &\n  b;\n";
    let site = Site::new(&[("etc/dsau/groups.d/a.groups", text)]);
    let error = |list: &str| site.list(list).unwrap_err();
    assert_eq!(
        error("@web"),
        "etc/dsau/groups.d/a.groups:6: 'w4;' is not a host name or address"
    );
    assert!(error("@db").starts_with("etc/dsau/groups.d/a.groups:7: "));
}
