//! Compares the engine with recorded results of cfengine 2, where these exist.

use super::tests::{MemoryFile, go};

/// Test data outside the project.
fn corpus() -> Option<Vec<serde_json::Value>> {
    let text = std::fs::read_to_string(testkit::corpus("cf2/OBSERVED_editfiles.json")?).unwrap();
    let all: serde_json::Value = serde_json::from_str(&text).unwrap();
    Some(all["cases"].as_array().unwrap().clone())
}

#[test]
fn recorded_edits() {
    let Some(cases) = corpus() else { return };
    let mut wrong = Vec::new();
    for case in &cases {
        let name = case["case"].as_str().unwrap();
        let mut file = MemoryFile::default();
        for (variable, value) in [("dblquote", "\""), ("quote", "'"), ("tab", "\t")] {
            file.variables.insert(variable.into(), value.into());
        }
        if let Some(control) = case["control"].as_object() {
            for (variable, value) in control {
                file.variables.insert(variable.clone(), value.as_str().unwrap().into());
            }
        }
        file.files.insert("/etc/passwd".into(), String::new());
        if let Some(items) = case["file @ITEMS@"].as_str() {
            file.files.insert("@ITEMS@".into(), items.into());
        }

        let before = case["before"].as_str().unwrap();
        let (after, edited) = go(&mut file, before, case["commands"].as_str().unwrap());
        // In this record cfengine 2 deletes every line because of an empty item; ours ignores the item.
        let wanted = if case.get("quirk").is_some() {
            assert_eq!(name, "DelFileItems2", "an exception this test does not know");
            before.replace("bravo\n", "")
        } else {
            case["after"].as_str().unwrap().to_string()
        };
        if after != wanted || edited.changed != (wanted != before) {
            wrong.push(format!("{name}: wanted {wanted:?}, got {after:?}"));
        }
    }
    assert!(cases.len() >= 38 && wrong.is_empty(), "{wrong:#?}");
}
