//! Files of clusters, what nodes say to each other, texts in any encoding, reports of clients. See `bodies`.

use std::path::Path;

use bstr::ByteSlice;
use dsau::cluster::applied::Applied;
use dsau::cluster::engine;
use dsau::cluster::files::{self, Problem};
use dsau::cluster::node::protocol::{Reply, Request};
use dsau::fleet::{HostState, HostView, LastChange, Overview, PromiseNote, RunReport, page};
use dsau::text::{self, TextFormat};

fn refused(errors: &[Problem]) {
    assert!(!errors.is_empty());
    for error in errors {
        assert!(error.pos.line >= 1 && error.pos.col >= 1, "{error:?}");
        let _ = text::format_error(error, true);
    }
}

/// A cluster file is refused with a place, or what is written of it is read as the same.
pub fn cluster(input: &[u8]) {
    match files::read_cluster("c", input) {
        Err(errors) => refused(&errors),
        Ok(checked) => {
            let written = files::write_cluster(&checked.config, true);
            let again =
                files::read_cluster("c", written.as_bytes()).map(|again| files::write_cluster(&again.config, true));
            assert_eq!(again.as_ref(), Ok(&written));
            let _ = files::heartbeat_links(&checked.config);
        }
    }
}

/// A package file is refused with a place, or what is written of it is read as the same.
pub fn package(input: &[u8]) {
    match files::read_package("p", input) {
        Err(errors) => refused(&errors),
        Ok(checked) => {
            let written = files::write_package(&checked.config, true);
            let again = files::read_package("p", written.as_bytes()).map(|again| again.config);
            assert_eq!(again, Ok(checked.config), "{written}");
        }
    }
}

/// The first byte selects the format: a request or a reply of a node agent, the applied configuration, the state of the engine.
/// What is understood is written and understood again as the same.
pub fn node(input: &[u8]) {
    let Some((kind, rest)) = input.split_first() else {
        return;
    };
    match kind % 4 {
        0 => {
            if let Ok(request) = serde_json::from_slice::<Request>(rest) {
                assert!(request.time_limit().as_secs() > 0);
                let line = serde_json::to_vec(&request).unwrap();
                assert!(!line.contains(&b'\n'));
                assert_eq!(serde_json::from_slice::<Request>(&line).unwrap(), request);
            }
        }
        1 => {
            if let Ok(reply) = serde_json::from_slice::<Reply>(rest) {
                let line = serde_json::to_vec(&reply).unwrap();
                assert!(!line.contains(&b'\n'));
                assert_eq!(serde_json::from_slice::<Reply>(&line).unwrap(), reply);
            }
        }
        2 => {
            if let Ok(applied) = Applied::parse(Path::new("a"), rest) {
                assert_eq!(Applied::parse(Path::new("a"), &applied.to_bytes()).unwrap(), applied);
            }
        }
        _ => {
            if let Ok(state) = engine::parse(&String::from_utf8_lossy(rest)) {
                for node in &state.nodes {
                    assert!(state.node(&node.name).is_some());
                }
            }
        }
    }
}

/// A text that is written back unchanged has the bytes it had.
pub fn text(input: &[u8]) {
    if let Ok((format, content)) = TextFormat::read(input) {
        // Half a character at the end of UTF-16 cannot be kept.
        if !format.is_utf16() {
            assert_eq!(format.write(&content).unwrap().as_bstr(), input.as_bstr());
        }
        let written = format.write(&content).unwrap();
        assert_eq!(TextFormat::read(&written).unwrap().1, content);
    }
    if let Ok(lines) = text::read_lines(input) {
        assert!(!lines.contains_str("\r\n") && !lines.contains_str("\u{2028}"));
    }
    let shown = text::visible(input);
    assert!(!shown.chars().any(char::is_control), "{shown:?}");
    // Where an invisible character stood between them, damaged bytes can become another one.
    let plain = text::blanks(input);
    assert!(input.to_str().is_err() || text::blanks(&plain) == plain);
    for at in 0..input.len().min(8) {
        let part = text::whole_chars(input, at, at + 5);
        assert!(part.len() <= 5 && (input.to_str().is_err() || part.to_str().is_ok()));
    }
}

/// A report of a client stays within its limits, and whatever it says is text on the page.
pub fn report(input: &[u8]) {
    let Some(report) = RunReport::decode(input) else { return };
    let bytes = report.encode();
    let again = RunReport::decode(&bytes).unwrap();
    assert_eq!(again.failed, report.failed);
    let seen = page_of(view(&report, &|text| text.to_string()));
    let harmless = page_of(view(&report, &|text| text.replace(['<', '>', '"'], "x")));
    for sign in ["<", ">", "\""] {
        assert_eq!(seen.matches(sign).count(), harmless.matches(sign).count(), "{seen}");
    }
}

fn page_of(host: HostView) -> String {
    let overview = Overview {
        hosts: vec![host],
        ..Overview::default()
    };
    page(&overview, |names| names.join(",")).unwrap()
}

fn view(report: &RunReport, told: &dyn Fn(&str) -> String) -> HostView {
    let notes = |notes: &[PromiseNote]| -> Vec<PromiseNote> {
        // Numbered, because the page lists equal causes once.
        let note = |(at, note): (usize, &PromiseNote)| {
            PromiseNote::default().about(
                format!("{at} {}", told(&note.promise)),
                told(&note.text) + ".",
                Vec::new(),
            )
        };
        notes.iter().enumerate().map(note).collect()
    };
    HostView {
        name: told(&report.host),
        address: "10.0.0.1".into(),
        state: HostState::ALL[report.status as usize % HostState::ALL.len()],
        why: told(&report.policy),
        failures: notes(&report.failures),
        failed: report.failed,
        failing_since: 0,
        seen: report.began,
        policy: told(&report.policy),
        version: told(&report.version),
        last_change: (!report.changes.is_empty()).then(|| LastChange {
            at: 0,
            changes: notes(&report.changes),
        }),
        ..HostView::default()
    }
}
