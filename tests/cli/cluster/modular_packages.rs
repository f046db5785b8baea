//! Modular packages on one node: their agent, and the tools around them.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use dsau::cluster::package::{NodeRequest, answer};
use dsau::sys::Paths;

use super::cmserviced::holdings::scenario;
use super::cmserviced::{Node, alive, apply, install_engine};
use support::wait_for;

const HEAD: &str = "package_name csync\nnode_name *\nscript_log_file @/var/adm/cmcluster/log/csync.log\n";
const ONE: &str = "service_name one\nservice_cmd @/service\n";

/// An external script as the manuals have it. It fails with the status in the file `NAME.VERB`.
const EXTERNAL: &str = r#"#!/bin/bash
. $SG_UTILS
sg_source_pkg_env $*
echo ${0##*/} $1 $PEV_COLOR ${SG_SERVICE_NAME[0]} $SG_HALT_REASON >>@/steps
[ ! -e $0.$1 ] || { sg_log 0 refused; exit $(cat $0.$1); }
"#;

fn node(lines: &str) -> Node {
    let node = Node::new().with("modules", "1");
    install_engine(&node.path(""));
    symlink(testkit::project().join("init/libexec"), node.path("opt/dsau/libexec")).unwrap();
    node.script("external", EXTERNAL);
    node.script("pre", EXTERNAL);
    apply(&node, &format!("{HEAD}{lines}"));
    node
}

/// Applies other lines, as cmapplyconf does while the package runs. Returns why the change failed.
fn change(node: &Node, lines: &str) -> Option<String> {
    apply(node, &format!("{HEAD}{lines}"));
    assert_eq!(node.status("reload-agent"), 0);
    assert_eq!(node.run("monitor"), (0, String::new()), "{}", node.log());
    let (paths, package) = (Paths::under(node.path("")), "csync".to_string());
    answer(
        &paths,
        &NodeRequest::AwaitChange {
            package: package.clone(),
        },
    )
    .unwrap();
    let result = answer(&paths, &NodeRequest::ChangeResult { package });
    result.err().map(|error| error.to_string())
}

/// The exit status of a tool, and all its output.
fn tool(node: &Node, line: &str) -> (i32, String) {
    let agent = node.command("start");
    let mut command = Command::new(env!("CARGO_BIN_EXE_dsau"));
    command.envs(agent.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = command
        .args(line.split(' '))
        .current_dir(node.path(""))
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

#[test]
fn halt_goes_by_the_start_and_not_by_the_file() {
    let node = node(&format!(
        "{ONE}external_script @/external\nexternal_pre_script @/pre\npev_color red\n"
    ));
    assert_eq!(node.run("start"), (0, String::new()), "{}", node.log());
    let (service, _) = node.started(1);
    apply(&node, HEAD);
    assert_eq!(node.status("stop"), 0);
    assert!(!alive(service));
    assert_eq!(
        node.read("steps"),
        "pre start red one\nexternal start red one\nexternal stop red one automatic_halt\npre stop red one automatic_halt\n"
    );
}

#[test]
fn script_is_stopped_with_the_values_of_its_start() {
    let node = node("external_script @/external\npev_color red\n");
    assert_eq!(node.status("start"), 0);
    assert_eq!(change(&node, "external_script @/external\npev_color blue\n"), None);
    assert_eq!(node.status("stop"), 0);
    assert_eq!(
        node.read("steps"),
        "external start red\nexternal stop red automatic_halt\n"
    );
}

#[test]
fn external_script_decides_about_other_nodes() {
    for (code, ocf) in [("1", 6), ("2", 1)] {
        let node = node("external_script @/external\nexternal_pre_script @/pre\n");
        fs::write(node.path("external.start"), code).unwrap();
        let (status, why) = node.run("start");
        assert!(
            why.contains(&format!("/external start exited with status {code}; see ")),
            "{why}"
        );
        assert_eq!((status, node.status("monitor")), (ocf, 7));
        assert!(
            node.read("steps")
                .ends_with("external stop failure\npre stop failure\n")
        );
    }
}

#[test]
fn services_come_and_go_without_a_restart() {
    let node = node(ONE);
    assert_eq!(node.status("start"), 0);
    let (one, _) = node.started(1);
    let two = ONE.replace("one", "two");
    assert_eq!(change(&node, &format!("{ONE}service_restart 1\n{two}")), None);
    let (second, _) = node.started(2);
    assert!(alive(one));
    super::cmserviced::end(one);
    let (restarted, _) = node.started(3);
    assert_eq!(change(&node, &two), None);
    assert!(!alive(restarted) && alive(second) && !node.told_of_failure());
}

#[test]
fn failed_change_is_undone() {
    let node = node(ONE);
    assert_eq!(node.status("start"), 0);
    node.started(1);
    let wrong = "external_script @/external\nservice_name one\nservice_cmd /no/such\n";
    assert_eq!(change(&node, wrong).unwrap(), "cannot start the service one");
    assert!(alive(node.started(2).0) && !node.told_of_failure());
    assert_eq!(node.read("steps"), "external start one\nexternal stop one user_halt\n");
    assert!(node.read("told").contains("sg-modfail-csync --update cannot start"));
    assert_eq!(change(&node, ONE), None);
    let told = node.read("told");
    let last = told.lines().rfind(|line| line.contains("sg-modfail-csync"));
    assert_eq!(last, Some("attrd_updater --name sg-modfail-csync --delete"));
}

#[test]
fn storage_and_addresses_change_online() {
    let node = node("fs_name DISK\nfs_directory @/a\nip_subnet 192.0.2.0\nip_address 192.0.2.7\n");
    let script = r#"
        edit() { sed -i "$1" etc/cmcluster/cmclconfig; }
        edit "s,DISK,$disk,"
        $agent start
        mountpoint a; has_address 192.0.2.7
        edit 's,ip_address 192.0.2.7,ip_address 192.0.2.8\\nfs_name none\\nfs_type tmpfs\\nfs_directory '$R/a/tmp,
        $agent reload-agent; $agent monitor
        mountpoint a/tmp; has_address 192.0.2.8; not has_address 192.0.2.7
        (cd b; touch ../entered; exec sleep 1000) &
        until [ -e entered ]; do sleep 0.1; done
        edit 's,fs_name none,fs_name none\\nfs_type tmpfs\\nfs_directory '$R/b'\\n&,'
        $agent reload-agent; $agent monitor
        not mountpoint b; grep -q "is using $R/b" var/adm/cmcluster/log/csync.log
        $agent stop
        released; not has_address 192.0.2.8"#;
    scenario(&node, script);
}

#[test]
fn partial_start_ends_after_a_module() {
    let node = node(&format!("{ONE}external_script @/external\nexternal_pre_script @/pre\n"));
    let request = NodeRequest::Partial {
        package: "csync".to_string(),
        up_to: Some("sg/external".to_string()),
        exclude: vec!["sg/external_pre".to_string()],
    };
    answer(&Paths::under(node.path("")), &request).unwrap();
    assert_eq!((node.status("start"), node.status("monitor")), (0, 0));
    assert_eq!(
        (node.read("steps").as_str(), node.pids().len()),
        ("external start one\n", 0)
    );
    assert_eq!((node.status("stop"), node.status("start")), (0, 0));
    node.started(1);
}

#[test]
fn resource_that_goes_down_fails_the_package() {
    let node = node("generic_resource_name load\ngeneric_resource_up_criteria <50\n");
    assert_eq!(node.status("start"), 0);
    assert_eq!(tool(&node, "cmgetresource -r load"), (0, "unknown\n".to_string()));
    assert_eq!(tool(&node, "cmsetresource -r load 49").0, 0);
    assert_eq!((node.status("monitor"), node.told_of_failure()), (0, false));
    assert!(
        tool(&node, "cmsetresource -r load -s down")
            .1
            .contains("requires a numeric value")
    );
    assert!(
        tool(&node, "cmsetresource -r ../x 1")
            .1
            .contains("no package has the generic resource")
    );
    assert_eq!(tool(&node, "cmsetresource -r load 50").0, 0);
    assert_eq!(tool(&node, "cmgetresource -r load"), (0, "50\n".to_string()));
    wait_for("the report", || node.told_of_failure());
    assert_eq!(
        node.run("monitor"),
        (1, "generic resource load is 50, not <50".to_string())
    );
    assert_eq!(
        (node.status("stop"), node.status("start"), node.status("monitor")),
        (0, 0, 0)
    );
}

#[test]
fn node_validates_the_proposed_file() {
    let node = node("");
    let root = node.path("").display().to_string();
    node.script(
        "check",
        "#!/bin/bash\n[ \"$1 $PEV_COLOR\" = 'validate red' ] || { echo not red; exit 1; }\n",
    );
    let validate = |lines: &str| {
        let (file, name) = (format!("{HEAD}{lines}").replace("@/", &root), "n1".to_string());
        let result = answer(&Paths::under(&root), &NodeRequest::Validate { file, node: name });
        result.map_err(|error| error.to_string().replace(&root, ""))
    };
    assert_eq!(validate("external_script @/check\npev_COLOR red\n"), Ok(()));
    assert_eq!(
        validate("external_script @/check\n").unwrap_err(),
        "'check validate' failed: not red"
    );
    assert_eq!(
        validate("external_script @/none\n").unwrap_err(),
        "none: No such file or directory"
    );
    assert!(
        validate("ip_subnet 203.0.113.0\nip_address 203.0.113.9\n")
            .unwrap_err()
            .starts_with("no interface")
    );
}

#[test]
fn cmmakepkg_writes_and_extends_modular_files() {
    let node = node("");
    assert!(tool(&node, "cmmakepkg -l").1.contains("\nsg/filesystem "));
    assert_eq!(tool(&node, "cmmakepkg -l -v 0 -m sg/pev").1, "sg/pev\n");
    assert!(tool(&node, "cmmakepkg").1.contains("\n#fs_name "));
    assert_eq!(
        tool(&node, "cmmakepkg -v 0 -m sg/multi_node -m sg/service db.conf"),
        (0, String::new())
    );
    let text = node.read("db.conf");
    assert!(
        text.starts_with("package_name db\n")
            && text.contains("package_type multi_node\n")
            && !text.contains("fs_name")
    );
    fs::write(node.path("db.conf"), text.replace('#', "")).unwrap();
    fs::write(node.path("kit"), "# Comment\r\nHOME_DIR=\"/a b\" # more\r\n").unwrap();
    let (_, more) = tool(&node, "cmmakepkg -i db.conf -m sg/filesystem -m tkit/db -t kit");
    for line in [
        "\nservice_name server\n",
        "\n#fs_name ",
        "\ntkit/db/HOME_DIR \"/a b\"\n",
    ] {
        assert!(more.contains(line), "{more}");
    }
    assert!(
        tool(&node, "cmmakepkg -u db.conf")
            .1
            .contains("\nservice_name server\n")
    );
    assert!(
        tool(&node, "cmmakepkg -m sg/none")
            .1
            .contains("unknown module 'sg/none'")
    );
    assert!(
        tool(&node, "cmmakepkg -m sg/failover -m sg/multi_node")
            .1
            .contains("cannot be combined")
    );
}

#[test]
fn migrated_package_does_what_the_legacy_one_did() {
    let node = node("");
    let script = tool(&node, "cmmakepkg -s").1;
    let script = script.replace("SERVICE_NAME[0]=\"\"", "COLOR=red\nSERVICE_NAME[0]=one");
    let script = script.replace("SERVICE_CMD[0]=\"\"", "SERVICE_CMD[0]=@/service");
    node.script("control", &script.replacen("    :\n", "    echo $COLOR >@/steps\n", 1));
    apply(
        &node,
        "PACKAGE_NAME db\nNODE_NAME *\nRUN_SCRIPT @/control\nHALT_SCRIPT @/control\n",
    );
    assert!(tool(&node, "cmmigratepkg -p db -o db.conf").1.contains("with -x"));
    assert_eq!(tool(&node, "cmmigratepkg -p db -s -x other.sh -o other.conf").0, 0);
    assert!(node.read("other.conf").contains("\n#service_name one\n"));
    assert_eq!(
        tool(&node, "cmmigratepkg -p db -e -x db.sh -o db.conf"),
        (0, String::new())
    );
    let file = node.read("db.conf").replace("package_name db", "package_name csync");
    apply(&node, &file.replace("\"red\"", "blue"));
    assert!(tool(&node, "cmgetpkgenv csync").1.contains("\nPEV_COLOR='blue'\n"));
    assert_eq!(node.run("start"), (0, String::new()), "{}", node.log());
    node.started(1);
    assert_eq!(node.read("steps"), "blue\n");
}
