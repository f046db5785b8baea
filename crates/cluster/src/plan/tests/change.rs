//! Patches, put in force by Pacemaker's own tool.

use super::*;
use crate::plan::package::no_auto;

/// What cibadmin makes of a configuration in a file.
fn patched(cib: &str, patch: &str) -> Element {
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("cib.xml");
    let change = top.path().join("patch.xml");
    std::fs::write(&file, cib).unwrap();
    std::fs::write(&change, patch).unwrap();
    let mut command = Command::new("cibadmin");
    command
        .env("CIB_file", &file)
        .args(["--patch", "--xml-file"])
        .arg(&change);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Element::parse(&std::fs::read_to_string(&file).unwrap()).unwrap()
}

fn section<'a>(cib: &'a Element, name: &str) -> &'a Element {
    cib.child("configuration").unwrap().child(name).unwrap()
}

fn ids(section: &Element) -> Vec<&str> {
    section.children.iter().map(Element::id).collect()
}

fn epoch(cib: &Element) -> u64 {
    cib.get("epoch").unwrap().parse().unwrap()
}

const APPLIED_LATER: u64 = 9;

fn later() -> Applied {
    Applied {
        generation: APPLIED_LATER,
        ..Applied::default()
    }
}

#[test]
fn patch_keeps_a_mode_in_a_set_of_its_own() {
    testkit::needs!("crm_verify");
    let cluster = cluster(3, FENCED, "");
    let packages = [package("web", ""), package("db", "")];
    let detached = [("web".to_string(), vec!["n1".to_string()])].into();
    let text = cib_with_detached(&cluster, &packages, &Applied::default(), &detached);
    let patch = difference(&text, &cluster, &packages[..1], &later()).unwrap();
    let result = patched(&text, &patch).to_string();
    verify(&result);
    assert!(result.contains("detached:n1") && result.contains("name=\"maintenance\""));
}

#[test]
fn patch_changes_what_differs_and_nothing_else() {
    testkit::needs!("crm_verify");
    let before = [package("web", ""), package("db", ""), package("old", "")];
    let text = cib(&cluster(3, FENCED, ""), &before, &Applied::default());
    // The administrator has a resource and a constraint; web is halted, and switching is disabled for db.
    let own = "<primitive id=\"mine\" class=\"ocf\" provider=\"pacemaker\" type=\"Dummy\"/><primitive id=\"web\"";
    let halted = "<nvpair id=\"sg-web-meta-target-role\" name=\"target-role\" value=\"Stopped\"/><nvpair id=\"sg-web-meta-migration";
    let constraints = format!(
        "<constraints><rsc_location id=\"mine-1\" rsc=\"mine\" node=\"n1\" score=\"5\"/>{}",
        no_auto("db")
    );
    let text = text
        .replace("<primitive id=\"web\"", own)
        .replace("<nvpair id=\"sg-web-meta-migration", halted)
        .replace("<constraints>", &constraints);

    let after = [
        package("db", ""),
        package("web", "RUN_SCRIPT_TIMEOUT 60\n"),
        package("new", ""),
    ];
    let cluster = cluster(4, FENCED, "");
    let patch = difference(&text, &cluster, &after, &later()).unwrap();
    let result = patched(&text, &patch);
    verify(&result.to_string());
    assert!(epoch(&result) > APPLIED_LATER);

    let resources = section(&result, "resources");
    let packages: Vec<&str> = ids(resources).into_iter().filter(|id| !id.starts_with("sg-")).collect();
    assert_eq!(packages, ["mine", "web", "db", "new"]);
    let web = resources
        .children
        .iter()
        .find(|resource| resource.id() == "web")
        .unwrap()
        .to_string();
    assert!(
        web.contains("name=\"target-role\" value=\"Stopped\"") && web.contains("name=\"run_timeout\" value=\"60\"")
    );

    let constraints = ids(section(&result, "constraints"));
    assert!(constraints.contains(&"mine-1") && constraints.contains(&"sg-db-noauto"));
    assert!(constraints.contains(&"sg-new-noauto") && !constraints.contains(&"sg-web-noauto"));
    assert!(!constraints.iter().any(|id| id.starts_with("sg-old")));
    assert_eq!(ids(section(&result, "nodes")), ["1", "2", "3", "4"]);

    // What is in force already needs no change but that of the epoch.
    let again = difference(&result.to_string(), &cluster, &after, &later()).unwrap();
    assert_eq!(Element::parse(&again).unwrap().children.len(), 2, "{again}");
}

#[test]
fn first_configuration_is_put_into_an_empty_one() {
    testkit::needs!("crm_verify");
    let empty = "<cib validate-with=\"pacemaker-3.9\" crm_feature_set=\"3.16.1\" admin_epoch=\"0\" epoch=\"4\" num_updates=\"7\">\
        <configuration><crm_config/><nodes><node id=\"1\" uname=\"n1\"/></nodes><resources/><constraints/></configuration><status/></cib>";
    let patch = difference(
        empty,
        &cluster(3, FENCED, ""),
        &[package("web", "")],
        &Applied::default(),
    )
    .unwrap();
    let result = patched(empty, &patch);
    verify(&result.to_string());
    assert!(epoch(&result) > 4);
    assert_eq!(section(&result, "fencing-topology").children.len(), 3);
}

#[test]
fn other_texts_than_a_configuration_are_refused() {
    let cluster = cluster(3, FENCED, "");
    for text in ["", "<cib>", "<html/>", "Connection refused"] {
        assert!(difference(text, &cluster, &[], &Applied::default()).is_err());
    }
}
