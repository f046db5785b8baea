use std::cell::RefCell;

use super::*;

/// Answers from a table, and notes what was run.
struct Recorded {
    answers: Vec<(&'static str, ToolOutput)>,
    ran: RefCell<Vec<String>>,
}

impl Recorded {
    fn new(answers: &[(&'static str, i32, &str)]) -> Self {
        let output = |(command, status, stdout): &(&'static str, i32, &str)| {
            let output = ToolOutput {
                status: *status,
                stdout: (*stdout).to_string(),
                stderr: String::new(),
            };
            (*command, output)
        };
        Recorded {
            answers: answers.iter().map(output).collect(),
            ran: RefCell::default(),
        }
    }
}

impl Runner for Recorded {
    fn run(&self, tool: EngineTool, args: &[&str], _: &str) -> Result<ToolOutput, EngineError> {
        let command = format!("{tool} {}", args.join(" "));
        let known = self.answers.iter().find(|(prefix, _)| command.starts_with(prefix));
        self.ran.borrow_mut().push(command);
        Ok(known.map(|(_, output)| output.clone()).unwrap_or_default())
    }
}

#[test]
fn state_has_nodes_resources_and_failures() {
    let state = parse(include_str!("recorded/failed.xml")).unwrap();
    assert_eq!((state.dc.as_deref(), state.quorate), (Some("h3"), true));
    assert_eq!(state.nodes.len(), 3);
    assert!(state.node("h2").unwrap().online);
    assert_eq!(state.resource("B").unwrap().nodes, ["h1"]);
    assert_eq!(state.fail_count("h2", "A"), 1);
    assert_eq!(state.attribute("h1", "sg-own-B"), Some("1"));
    let failure = &state.failures[0];
    assert_eq!(
        (failure.resource.as_str(), failure.task.as_str(), failure.code),
        ("A", "monitor", 1)
    );
}

#[test]
fn answer_that_is_not_xml_is_an_error() {
    assert!(parse("crm_mon: unknown option").is_err());
    assert!(parse("<pacemaker-result><nodes></pacemaker-result>").is_err());
}

#[test]
fn disabled_switching_is_read_from_constraints() {
    let constraints = format!("{}<rsc_location id=\"sg-b-nodeoff\"/>", plan::no_auto("a.b-c"));
    let runner = Recorded::new(&[("cibadmin --query", 0, &constraints)]);
    let disabled = Engine::new(&runner).switching_disabled().unwrap();
    assert_eq!(disabled, BTreeSet::from(["a.b-c".to_string()]));
}

#[test]
fn only_the_attributes_of_a_deleted_package_are_removed() {
    let mut state = EngineState::default();
    for (node, package) in [("h1", "a"), ("h2", "a-b")] {
        let key = (node.to_string(), attributes::disabled(package));
        state.attributes.insert(key, "1".into());
    }
    let runner = Recorded::new(&[]);
    Engine::new(&runner).forget_package("a", &state).unwrap();
    assert_eq!(
        *runner.ran.borrow(),
        [
            "crm_attribute --node h1 --name sg-off-a --lifetime forever --delete",
            "attrd_updater --name sg-off-a --node h1 --delete"
        ]
    );
}

#[test]
fn reason_that_pacemaker_has_cut_is_completed() {
    let whole = "cannot start the unit; ".repeat(10);
    let cut = &whole[..128];
    for (reason, reported, expected) in [
        (cut, &*whole, &*whole),
        (cut, "other", cut),
        ("cannot", &whole, "cannot"),
    ] {
        let mut state = parse(include_str!("recorded/failed.xml")).unwrap();
        state.failures[0].reason = reason.into();
        let key = ("h2".to_string(), attributes::failure_reason("A"));
        state.attributes.insert(key, reported.into());
        assert_eq!(state.failure_reason("A", "h2"), Some(expected));
    }
}

#[test]
fn enabling_enabled_switching_is_no_error() {
    let runner = Recorded::new(&[("cibadmin --delete", NO_SUCH, "")]);
    Engine::new(&runner).set_switching("a", true).unwrap();
    let expected = "cibadmin --delete --force --xpath //rsc_location[@id='sg-a-noauto']";
    assert_eq!(runner.ran.borrow()[0], expected);
}

#[test]
fn deleting_what_is_not_there_succeeds() {
    let missing = ["crm_resource", "attrd_updater", "crm_attribute"].map(|tool| (tool, NO_SUCH, ""));
    let runner = Recorded::new(&missing);
    let engine = Engine::new(&runner);
    engine.set_halted("a", false).unwrap();
    engine.permit_start("a", "n1", false).unwrap();
    engine.set_standby("n1", false).unwrap();
    assert!(engine.set_halted("a", true).is_err());
    assert!(engine.set_standby("n1", true).is_err());
}

#[test]
fn error_has_no_xml() {
    for (output, expected) in [
        (
            "<pacemaker-result>\n<status code=\"1\" message=\"Error occurred\">\n<errors>\n<error>Can&apos;t connect</error>",
            "Can't connect",
        ),
        (
            "<pacemaker-result>\n<status code=\"1\" message=\"Error occurred\"/>",
            "Error occurred",
        ),
        ("<failed>\n  <failed_update id=\"a\"/>\n</failed>", "no error message"),
    ] {
        let runner = Recorded::new(&[("crm_mon", 1, output)]);
        let error = Engine::new(&runner).state().unwrap_err();
        assert_eq!(error.to_string(), format!("crm_mon failed with status 1: {expected}"));
    }
}

#[test]
fn halted_node_is_not_a_failure_of_the_tool() {
    let runner = Recorded::new(&[("crm_mon", DISCONNECTED, "")]);
    let error = Engine::new(&runner).state().unwrap_err();
    assert!(matches!(error, EngineError::NotRunning));
}

#[test]
fn every_version_of_pacemaker_shows_the_same_packages() {
    for xml in [
        include_str!("recorded/crm_mon-2.0.5.xml"),
        include_str!("recorded/crm_mon-3.0.0.xml"),
    ] {
        let state = parse(xml).unwrap();
        assert_eq!(state.packages_on(Some("n1")), ["all", "web"], "{}", state.version);
        assert_eq!(state.packages_on(Some("n2")), ["all"]);
        assert_eq!(state.package_names().len(), 2);
        assert_eq!(state.resource("sg-fence-n1-1").unwrap().agent, "stonith:fence_lab");
    }
}

#[test]
fn every_version_of_pacemaker_gives_values_as_they_were_set() {
    let text = "attrd_updater";
    let xml = "attrd_updater --name sg-latest --query --all --output-as=xml";
    let versions: [&[_]; 3] = [
        &[
            (xml, 64, ""),
            (text, 0, include_str!("recorded/attrd_updater-2.0.5.txt")),
        ],
        &[(xml, 0, include_str!("recorded/attrd_updater-2.1.5.xml"))],
        &[
            (xml, 0, include_str!("recorded/attrd_updater-3.0.0.xml")),
            (text, 0, include_str!("recorded/attrd_updater-3.0.0.txt")),
        ],
    ];
    for answers in versions {
        let runner = Recorded::new(answers);
        let values = Engine::new(&runner).private_attribute("sg-latest").unwrap();
        assert_eq!(values["n1"], r#"{"cause":"cmexec n2 echo \"a\\b\" <&> \u00e4\n"}"#);
        assert_eq!(values["n2"], r"C:\new\");
    }
}

#[test]
fn pacemaker_2_0_reloads_only_what_a_reloadable_agent_has_started() {
    let resource = |id: &str, more: &str| {
        format!(r#"<lrm_resource id="{id}"><lrm_rsc_op id="{id}_last_0" operation="start" {more}/></lrm_resource>"#)
    };
    let node = |name: &str, resources: String| {
        format!(r#"<node_state uname="{name}"><lrm><lrm_resources>{resources}</lrm_resources></lrm></node_state>"#)
    };
    let new = r#"op-force-restart=" package ""#;
    let n1 = node("n1", resource("web", new) + &resource("sg-all-agent", new));
    let status = format!("<status>{n1}{}</status>", node("n2", resource("sg-all-agent", "")));
    let unreloadable = |crm_mon| {
        let runner = Recorded::new(&[("crm_mon", 0, crm_mon), ("cibadmin", 0, &status)]);
        Vec::from_iter(Engine::new(&runner).state().unwrap().unreloadable)
    };
    assert_eq!(unreloadable(include_str!("recorded/crm_mon-2.0.5.xml")), ["all"]);
    assert_eq!(unreloadable(include_str!("recorded/crm_mon-3.0.0.xml")), [""; 0]);
}
