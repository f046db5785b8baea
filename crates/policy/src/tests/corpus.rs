//! Real policies and recorded predicates, if the folder exists (`DSAU_SHARED`, else `../shared`).

use std::path::Path;

use bstr::ByteSlice;

use super::*;

fn check(dir: &Path, file: &str) -> Result<Program, Vec<PolicyError>> {
    let path = dir.join(file);
    let mut world = Table {
        dir: path.parent().map(Path::to_path_buf),
        ..Table::default()
    };
    let name = path.file_name().unwrap().to_string_lossy().into_owned();
    let options = Options {
        any_section: true,
        ..Options::default()
    };
    load(name.as_str().into(), Phase::Main, &options, host(), &mut world)
}

#[test]
fn corpus_policies_load_as_in_cfengine_2() {
    let Some(dir) = testkit::corpus("cf2") else { return };
    let table = std::fs::read_to_string(dir.join("ORACLE.tsv")).unwrap();
    let mut accepted = 0;
    let mut refused = Vec::new();
    for row in table.lines().skip(1) {
        let columns: Vec<&str> = row.split('\t').collect();
        let result = check(&dir, columns[0]);
        if columns[3] != "accept" {
            continue;
        }
        match result {
            Ok(_) => accepted += 1,
            Err(errors) => {
                refused.push(format!("{}\n   {}", columns[0], format_error(&errors[0], true)));
            }
        }
    }

    assert!(
        refused.is_empty(),
        "{accepted} accepted, not these:\n{}",
        refused.join("\n")
    );
    assert!(accepted > 100);
}

#[test]
fn class_predicates_match_recordings() {
    let Some(dir) = testkit::corpus("cf2") else { return };
    let text = std::fs::read(dir.join("OBSERVED_classes.json")).unwrap();
    let json: serde_json::Value = serde_json::from_slice(&text).unwrap();
    let cases = json["cases"].as_array().unwrap();
    assert!(!cases.is_empty());
    for case in cases {
        let expression = case["class_expression"].as_str().unwrap();
        let mut context = Context::default();
        for class in case["defined"].as_array().unwrap() {
            context.define(class.as_str().unwrap());
        }

        let wanted = case.get("wanted").unwrap_or(&case["true"]).as_bool().unwrap();
        match ClassExpr::parse(expression) {
            Ok(class) => assert_eq!(context.holds(&class), wanted, "{expression}"),
            // A comma or semicolon in a predicate: never true in cfengine 2, an error here.
            Err(_) => assert!(
                expression.as_bytes().find_byteset(b",;").is_some() && !wanted,
                "{expression}"
            ),
        }
    }
}
