//! Modular package files.

use super::*;

const FILE: &str = r#"package_name web
module_name sg/basic
module_version 1
module_name tkit/web/web
node_name *
successor_halt_timeout no_timeout
script_log_file $SGRUN/log/$SG_PACKAGE.log
operation_sequence $SGCONF/scripts/sg/pr_cntl.sh
operation_sequence $SGCONF/scripts/sg/filesystem.sh
operation_sequence $SGCONF/scripts/tkit/web/tkit_module.sh
operation_sequence $SGCONF/scripts/sg/package_ip.sh
log_level 0
service_name one
service_cmd "/bin/one \"a b\" 'c'"
service_restart unlimited
systemd_unit two.service
service_restart 2
monitored_subnet 10.0.0.0
monitored_subnet_access full
ip_subnet 10.0.0.0
ip_address 10.0.0.9
ip_subnet 192.10.25.0
ip_subnet_node b
ip_address 192.10.25.9
generic_resource_name paths
generic_resource_up_criteria >= 2
concurrent_fsck_operations 1
vg /dev/vg01
fs_name /dev/vg01/logs
fs_directory /srv/web/logs/
fs_umount_opt ""
fs_name /export
fs_server nfs1
fs_directory /srv/web
external_script /etc/cmcluster/web/external
external_pre_script /etc/cmcluster/web/pre
pev_port "80 $HOME"
tkit/web/web/INSTANCE a
tkit/web/web/INSTANCE b
"#;

#[test]
fn parts_start_in_the_order_of_the_sequence() {
    let Checked { config, warnings, .. } = package(FILE);
    assert_eq!(warnings, []);
    assert_eq!(config.log_file().to_str(), Some("/var/adm/cmcluster/log/web.log"));
    let parts: Vec<String> = config.parts(Some("a")).iter().map(ToString::to_string).collect();
    assert_eq!(
        parts,
        [
            "script /etc/cmcluster/web/pre",
            "volume group vg01",
            "file system /srv/web",
            "file system /srv/web/logs",
            "script /etc/cmcluster/scripts/tkit/web/tkit_module.sh",
            "address 10.0.0.9",
            "script /etc/cmcluster/web/external",
            "service one",
            "service two.service",
        ]
    );
    assert_eq!(config.parts(Some("b")).len(), parts.len() + 1);
}

#[test]
fn file_is_written_back_and_read_alike_from_windows() {
    let config = package(FILE).config;
    for comments in [false, true] {
        assert_eq!(package(&write_package(&config, comments)).config, config);
    }
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let windows: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read_package("p", &windows).unwrap().config, config);
}

#[test]
fn environment_keeps_text_as_text() {
    let print = r#"printf '%s|' "$SG_PACKAGE_NAME" "${SG_SERVICE_CMD[0]}" "${SG_SERVICE_RESTART[1]}" "$PEV_PORT" "${INSTANCE[@]}""#;
    let script = package_environment(&package(FILE).config) + print;
    let output = std::process::Command::new("bash")
        .args(["-euc", &script])
        .output()
        .unwrap();
    assert_eq!(
        output.stdout.to_str_lossy(),
        r#"web|/bin/one "a b" 'c'|2|80 $HOME|a|b|"#
    );
}

#[test]
fn service_in_a_login_session_gets_a_warning() {
    for (command, is_warned) in [
        ("exec /bin/su app -c", true),
        ("runuser -l app -c", true),
        ("runuser -u app -- ls -l", false),
        ("/bin/sum", false),
    ] {
        let warnings = package(&FILE.replace("/bin/one", command)).warnings;
        assert_eq!(
            format!("{warnings:?}").contains("login session"),
            is_warned,
            "{command}"
        );
    }
}

#[test]
fn mistakes_are_reported_at_their_place() {
    for (old, new, said) in [
        ("service_cmd", "#", "p:13:14: the service 'one' has no SERVICE_CMD"),
        ("service_cmd", "service_cdm", "p:14:1: unknown keyword SERVICE_CDM"),
        (
            "unlimited",
            "often",
            "p:15:17: SERVICE_RESTART must be none, unlimited or a number, not 'often'",
        ),
        (
            "10.0.0.9",
            "12.0.0.9",
            "p:21:12: 12.0.0.9 is not a host address in the subnet 10.0.0.0",
        ),
        ("10.0.0.9", "10.0.0.2", "p:21:12: 10.0.0.2 is the address of node 'b'"),
        (
            "fs_directory /srv/web\n",
            "",
            "p:32:9: the file system /export has no FS_DIRECTORY",
        ),
        (
            "/srv/web/logs/",
            "/srv/web/",
            "p:32:9: the mount point /srv/web is already specified on line 29",
        ),
        (
            "/srv/web/logs/",
            "/",
            "p:30:14: FS_DIRECTORY must be an absolute path below /, not '/'",
        ),
        ("pev_port", "pev_a;b", "p:37:1: invalid parameter name 'pev_a;b'"),
        (">= 2", "=> 2", "p:26:30: invalid criteria '=> 2'"),
        (
            "vg /dev",
            "cvm_dg /dev",
            "p:28:1: CVM_DG: Veritas disk groups are not supported",
        ),
        (
            "log_level 0",
            "package_type multi_node",
            "p:21:12: a package that runs on several nodes cannot have an IP_ADDRESS",
        ),
    ] {
        let errors = match read_package("p", FILE.replacen(old, new, 1).as_bytes()) {
            Ok(read) => check_packages(&cluster(CLUSTER_FILE).config, &[&read.config]),
            Err(errors) => errors,
        };
        assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>(), [said]);
    }
}

#[test]
fn two_packages_cannot_share_a_disk() {
    let text = "package_name db\nnode_name *\nfs_name /dev/vg01/logs\nfs_directory /db\n";
    let errors = check_packages(
        &cluster(CLUSTER_FILE).config,
        &[&package(FILE).config, &package(text).config],
    );
    assert_eq!(
        errors[0].message,
        "the device /dev/vg01/logs is used by two packages, 'web' and 'db'"
    );
}

#[test]
fn keywords_without_effect_share_one_warning() {
    let warnings = package(&format!("{FILE}email_id a@b\nenable_threaded_vgchange 1\n")).warnings;
    let said: Vec<String> = warnings
        .iter()
        .map(|warning| dsau_base::text::format_error(warning, true))
        .collect();
    assert_eq!(
        said,
        ["p:40:1: these keywords have no effect here: EMAIL_ID, ENABLE_THREADED_VGCHANGE"]
    );
}

#[test]
fn template_and_its_examples_are_valid() {
    let text = modular_template(new_modular("web"), &["sg/all".to_string()], Detail::Full).unwrap();
    assert_eq!(package(&text).config.parts(None), []);
    let uncommented = text.lines().map(|line| {
        line.strip_prefix('#')
            .filter(|rest| !rest.starts_with(' '))
            .unwrap_or(line)
    });
    let Checked {
        config,
        warnings,
        mistakes,
    } = package(&uncommented.collect::<Vec<_>>().join("\n"));
    assert_eq!((config.parts(None).len(), warnings, mistakes), (7, vec![], vec![]));
}

#[test]
fn sample_files_are_accepted_and_written_back() {
    let Some(top) = testkit::corpus("sg") else {
        return;
    };

    let files = [top.clone(), top.join("as-used")]
        .into_iter()
        .flat_map(|dir| std::fs::read_dir(dir).unwrap());
    let mut read = 0;
    for path in files.map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        if name.starts_with("cluster-") {
            let written = write_cluster(&cluster(&text).without_mistakes().unwrap().config, true);
            assert_eq!(write_cluster(&cluster(&written).config, true), written, "{name}");
        } else if name.starts_with("pkg-") || (name.starts_with("package-") && !name.ends_with(".txt")) {
            let config = package(&text).without_mistakes().unwrap().config;
            assert_eq!(package(&write_package(&config, true)).config, config, "{name}");
        } else {
            continue;
        }
        read += 1;
    }
    assert!(read > 10);
}
