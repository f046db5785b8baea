//! `--history PATH` lists every push that may have changed a file on the hosts, and few others.

use super::checkouts::sh;
use super::*;

const POLICY: &str = r#"control:
    actionsequence = ( copy editfiles links shellcommands )
    top = ( /var/opt/dsau/cfengine_master )
    greeting = ( hello )
classes:
    web = ( 127_0_0_2 )
copy:
    $(top)/master_files dest=/ server=master classdirs=true
    $(top)/templates/shop.cftemplate dest=/etc/shop.conf server=master
    $(top)/templates/vhost.cftemplate dest=/etc/sites/$(vhosts).conf server=master
    $(top)/app dest=/opt/app server=master recurse=inf
editfiles:
    { /etc/profile AppendIfNoSuchLine "$(greeting)" InsertFile "/etc/fragment" }
links:
    /srv/current -> /srv/$(release)
shellcommands:
    "/bin/touch /run/stamp"
"#;

const PATHS: [&str; 10] = [
    "/etc/issue",
    "/etc/web.conf",
    "/etc/shop.conf",
    "/etc/sites/a.conf",
    "/opt/app/lib/x",
    "/opt/app/y",
    "/etc/profile",
    "/srv/current",
    "/run/stamp",
    "/opt",
];

/// An edit, and the paths for which its push is listed. Those that it only may have changed have a question mark.
#[rustfmt::skip]
const EDITS: &[(&str, &str)] = &[
    ("echo new >master_files/all/motd", ""),
    ("echo '# comment' >>values/all.toml; sed -i '1i# comment' inputs/cfagent.conf", ""),
    ("echo >>master_files/all/etc/issue.cftemplate", "/etc/issue"),
    ("sed -i s/first/second/ values/all.toml", "/etc/issue?"),
    ("sed -i s/8080/8081/ values/all.toml", "/etc/shop.conf?"),
    ("echo 'port = 1' >values/web.toml", "/etc/shop.conf?"),
    ("echo >>templates/shop.cftemplate", "/etc/shop.conf?"),
    (r#"sed -i 's/"a"/"a", "b"/' values/all.toml"#, "/etc/sites/a.conf?"),
    ("echo new >app/lib/x", "/opt/app/lib/x? /opt?"),
    ("rm app/y", "/opt/app/y? /opt?"),
    ("sed -i s/hello/goodbye/ inputs/cfagent.conf", "/etc/profile?"),
    ("echo new >master_files/all/etc/fragment", "/etc/profile?"),
    ("sed -i s/v1/v2/ values/all.toml", "/srv/current?"),
    ("sed -i 's/touch/touch -c/' inputs/cfagent.conf", "/run/stamp?"),
    ("sed -i 's/shop.conf /shop.conf mode=600 /' inputs/cfagent.conf", "/etc/shop.conf?"),
    ("sed -i s/127_0_0_2/127_0_0_3/ inputs/cfagent.conf", "/etc/web.conf? /etc/shop.conf?"),
];

#[test]
fn pushes_are_listed_for_the_paths_that_they_may_change() {
    let site = Site::live(2, "");
    for (path, text) in [
        ("inputs/cfagent.conf", POLICY),
        (
            "values/all.toml",
            "name = 'first'\nport = 8080\nrelease = 'v1'\nvhosts = [\"a\"]\n",
        ),
        ("master_files/all/etc/issue.cftemplate", "{{name}}"),
        ("master_files/web/etc/web.conf", ""),
        ("templates/shop.cftemplate", "{{port}}"),
        ("templates/vhost.cftemplate", "{{vhosts}}"),
        ("app/lib/x", ""),
        ("app/y", ""),
    ] {
        site.write(path, text);
    }
    staging::enable(&site.master()).unwrap();
    for (script, _) in EDITS {
        sh(&site.path(""), script);
        site.cfrun(&["--no-check"]).success();
    }
    let mut listed = vec![Vec::new(); EDITS.len() + 2];
    for path in PATHS {
        for line in site.history(&[path, "--json"]).lines() {
            let push: serde_json::Value = serde_json::from_str(line).unwrap();
            let mark = if push["certain"] == true { "" } else { "?" };
            listed[push["push"].as_u64().unwrap() as usize].push(format!("{path}{mark}"));
        }
    }
    for ((script, expected), listed) in EDITS.iter().zip(&listed[2..]) {
        assert_eq!(listed.join(" "), *expected, "{script}");
    }
    assert!(
        site.history(&["etc/shop.conf"])
            .contains("may have changed it: M templates/shop.cftemplate;")
    );
    site.cfrun(&["--history", "/etc/shadow"])
        .code(1)
        .stderr(contains("a package, an account"));
}

#[test]
fn keys_and_derived_values_are_followed() {
    let site = Site::strict(1, "users: ann sshkey=\"$(keys)\"\n");
    for key in ["first", "second"] {
        let values = format!("key = '{key}'\nkeys = [{{ dsau_derive = '{{{{key}}}}' }}]");
        site.write("values/all.toml", &values);
        site.cfrun(&["--no-check"]).success();
    }
    site.push("two", &["--no-check"]);
    let listed = site.history(&["/home/ann/.ssh/authorized_keys"]);
    assert!(
        listed.contains("M values/all.toml") && !listed.contains("M master_files"),
        "{listed}"
    );
    site.cfrun(&["--history", "/home/bob/.ssh/authorized_keys"]).code(1);
}
