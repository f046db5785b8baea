use super::*;

fn everything() -> (ClusterConfig, Vec<PackageConfig>) {
    let cluster = cluster(
        3,
        FENCED,
        "SUBNET 10.0.0.0\n IP_MONITOR ON\n POLLING_TARGET 10.0.0.254\nNETWORK_POLLING_INTERVAL 2000000\n",
    );
    let web = "NODE_NAME n2\nNODE_NAME n1\nNODE_NAME n3\nSUBNET 10.0.0.0\nRUN_SCRIPT_TIMEOUT 60\nPRIORITY 10\n\
        SERVICE_NAME web_mon\nSERVICE_FAIL_FAST_ENABLED YES\nSCRIPT_LOG_FILE /var/log/a&b.log\nNODE_FAIL_FAST_ENABLED YES\n\
        DEPENDENCY_NAME d\nDEPENDENCY_CONDITION db = UP\nDEPENDENCY_LOCATION SAME_NODE\n";
    let packages = vec![
        package("web", web),
        package(
            "db",
            "AUTO_RUN NO\nFAILOVER_POLICY MIN_PACKAGE_NODE\nFAILURE_TIMEOUT 600\n",
        ),
        package("logs", "PACKAGE_TYPE MULTI_NODE\n"),
    ];
    assert_eq!(check_packages(&cluster, &packages.iter().collect::<Vec<_>>()), []);
    (cluster, packages)
}

#[test]
fn generated_configuration_is_the_recorded_one() {
    let (cluster, packages) = everything();
    let cib = cib(&cluster, &packages, &Applied::default());
    snapbox::assert_data_eq!(cib, snapbox::file!["cib.xml": Text]);
    snapbox::assert_data_eq!(
        corosync_conf(&cluster, &Applied::default()),
        snapbox::file!["corosync.conf": Text]
    );
}

#[test]
fn pacemaker_finds_no_fault() {
    let (cluster_config, packages) = everything();
    verify(&cib(&cluster_config, &packages, &Applied::default()));
    let lock = cluster(2, " CLUSTER_LOCK_LUN /dev/NODE\n", "");
    verify(&cib(&lock, &[package("web", "")], &Applied::default()));
    let plain = cluster(1, "", "");
    verify(&cib(
        &plain,
        &[package("web", "FAILBACK_POLICY AUTOMATIC\n")],
        &Applied::default(),
    ));

    let sites = " SITE s-NODE\n CAPACITY_NAME cpu\n CAPACITY_VALUE 1.5\n";
    let sites = cluster(
        3,
        sites,
        "SITE_NAME s-n1\nSITE_NAME s-n2\nSITE_NAME s-n3\nWEIGHT_NAME cpu\nWEIGHT_DEFAULT 0.5\n",
    );
    let web = package(
        "web",
        "FAILOVER_POLICY SITE_PREFERRED\nWEIGHT_NAME cpu\nWEIGHT_VALUE 1\n",
    );
    let all = package("all", "PACKAGE_TYPE SYSTEM_MULTI_NODE\nAUTO_RUN NO\nSUBNET 10.0.1.0\n");
    verify(&cib(&sites, &[web, all], &Applied::default()));
}

#[test]
fn subnet_is_watched_on_the_interface_of_each_node() {
    let mut cluster = cluster(3, "", "");
    cluster.nodes[2].interfaces[0].name = "ens3:1".to_string().into();
    let cib = cib(&cluster, &[package("web", "SUBNET 10.0.0.0\n")], &Applied::default());
    verify(&cib);
    let sets: Vec<&str> = cib
        .split("<instance_attributes id=\"sg-net-10.0.0.0-parameters")
        .skip(1)
        .collect();
    let sets: Vec<&str> = sets
        .iter()
        .map(|set| set.split("</instance_attributes>").next().unwrap())
        .collect();
    assert!(
        sets[0].contains("value=\"ens3:1\"") && sets[0].contains("value=\"n3\"") && !sets[0].contains("value=\"n1\"")
    );
    assert!(sets[1].contains("value=\"eth0\"") && sets[1].contains("value=\"n1\"") && sets[1].contains("value=\"n2\""));
}
