//! What holds for every file that can be written.

use proptest::prelude::*;

use super::*;
use crate::applied::Applied;
use crate::plan;

/// Lines of known keywords with values that fit now and then, and any text.
fn lines(table: &'static [Keyword]) -> impl Strategy<Value = String> {
    let keyword = (0..table.len()).prop_map(move |index| table[index].name);
    let value = prop_oneof![
        prop::sample::select(vec![
            "a",
            "b",
            "*",
            "10.0.0.1",
            "10.0.0.2",
            "10.0.0.0",
            "0",
            "1",
            "14000000",
            "YES",
            "/x/y",
            "a = UP",
            "SAME_NODE",
            "MONITOR",
            "PACKAGE_ADMIN",
            "x=1",
            "x=\"a #b\"",
            "MIN_PACKAGE_NODE",
            "AUTOMATIC",
            "package_limit",
            "NO_TIMEOUT",
            "\"a b\"",
            "\"a \\\"b\\\" #c\"",
            "a \"#b\" \\",
            "\"\"",
            ">=3",
            "$SGCONF/x",
        ])
        .prop_map(String::from),
        "\\PC{0,12}",
    ];
    let line = prop_oneof![9 => (keyword, value).prop_map(|(keyword, value)| format!("{keyword} {value}\n")), 1 => "\\PC{0,20}\n"];
    prop::collection::vec(line, 0..12).prop_map(|lines| lines.concat())
}

proptest! {
    #[test]
    fn accepted_modular_file_is_written_and_planned(rest in lines(modules::PARAMETERS), value in "[a \"#\\\\']{0,8}") {
        let groups = "fs_name /dev/a\nfs_directory /a\nip_subnet 10.0.0.0\ngeneric_resource_name r\nservice_name s\nservice_cmd x";
        for rest in rest.lines().chain([rest.as_str(), &format!("pev_A {value}"), &format!("a/b {value}")]) {
            let text = format!("package_name p\nnode_name *\n{groups}\n{rest}");
            if let Ok(Checked { config, .. }) = read_package("p", text.as_bytes()) {
                let written = write_package(&config, true);
                let again = read_package("p", written.as_bytes());
                prop_assert_eq!(again.map(|again| again.config), Ok(config.clone()), "{}", written);
                let (cluster, packages) = (cluster(CLUSTER_FILE).config, [config]);
                let cib = plan::cib(&cluster, &packages, &Applied::default());
                prop_assert!(plan::difference(&cib, &cluster, &packages, &Applied::default()).is_ok());
            }
        }
    }

    #[test]
    fn accepted_cluster_file_is_written_and_planned(rest in lines(CLUSTER)) {
        let text = format!("CLUSTER_NAME c\nNODE_NAME n\nNETWORK_INTERFACE e\nHEARTBEAT_IP 10.0.0.9\n{rest}");
        if let Ok(Checked { config, .. }) = read_cluster("c", text.as_bytes()) {
            let written = write_cluster(&config, true);
            // Defaults are written out, so only what is written twice is the same.
            let again = read_cluster("c", written.as_bytes()).map(|again| write_cluster(&again.config, true));
            prop_assert_eq!(again, Ok(written));
            let cib = plan::cib(&config, &[], &Applied::default());
            prop_assert!(plan::difference(&cib, &config, &[], &Applied::default()).is_ok());
        }
    }

    #[test]
    fn accepted_package_file_is_written_and_planned(rest in lines(PACKAGE)) {
        let text = format!("PACKAGE_NAME p\nRUN_SCRIPT /r\nHALT_SCRIPT /r\n{rest}");
        if let Ok(Checked { config, .. }) = read_package("p", text.as_bytes()) {
            let written = write_package(&config, true);
            let again = read_package("p", written.as_bytes());
            prop_assert_eq!(again.map(|again| again.config), Ok(config.clone()), "{}", written);
            let cluster = cluster(CLUSTER_FILE).config;
            let cib = plan::cib(&cluster, std::slice::from_ref(&config), &Applied::default());
            prop_assert!(plan::difference(&cib, &cluster, &[config], &Applied::default()).is_ok());
        }
    }
}
