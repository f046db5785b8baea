//! Files as editors save them give the result of the clean file, or a message that names the cause.

use std::fs;
use std::path::Path;

use assert_cmd::assert::Assert;
use predicates::prelude::PredicateBooleanExt;
use predicates::str::contains;

use support::fake_ssh::Hosts;

const NUL: &str = "a NUL byte, as UTF-32 and UTF-16 without a byte-order mark do; save it as UTF-8";
const CR: &str = "a carriage return (CR) alone; save the file with LF or CRLF line ends";

/// Each file begins with a comment, so that it would be empty if it were read as one line.
#[rustfmt::skip]
const SITE: &[(&str, &str)] = &[
    ("inputs/update.conf", "# update\ncontrol:\n actionsequence = ( copy )\n"),
    ("inputs/cfagent.conf", "# policy\ncontrol:\n actionsequence = ( copy )\n StrictSite = ( on )\n\
        master_files = ( /var/opt/dsau/cfengine_master/master_files )\n\
        copy:\n $(master_files) dest=/ classdirs=true server=master\nimport:\n cf.groups\n"),
    ("inputs/cf.groups", "# groups\nclasses:\n app = ( web1 web2 )\n"),
    ("inputs/cfrun.hosts", "# hosts\nweb1\nweb2\n"),
    ("values/all.toml", "# values\ntown = \"Köln\"\napp.port = 80\n"),
    ("roles/app/role.toml", "# role\nversion = \"1\"\n[values.port]\ntype = \"integer\"\nmax = 100\n"),
];

/// The name of each form, its bytes, and the message if it is refused.
fn forms(text: &str) -> Vec<(&'static str, Vec<u8>, Option<&'static str>)> {
    let crlf = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{crlf}");
    let utf16 = |text: &str, order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    let utf32 = |order: fn(u32) -> [u8; 4]| marked.chars().map(u32::from).flat_map(order).collect();
    vec![
        ("clean", text.into(), None),
        ("CRLF", crlf.clone().into(), None),
        ("UTF-8 with a mark", format!("\u{feff}{text}").into(), None),
        ("UTF-16LE", utf16(&marked, u16::to_le_bytes), None),
        ("UTF-16BE", utf16(&marked, u16::to_be_bytes), None),
        ("UTF-16LE without a mark", utf16(&crlf, u16::to_le_bytes), Some(NUL)),
        ("UTF-16BE without a mark", utf16(text, u16::to_be_bytes), Some(NUL)),
        ("UTF-32LE", utf32(u32::to_le_bytes), Some(NUL)),
        ("UTF-32BE", utf32(u32::to_be_bytes), Some(NUL)),
        ("CR", text.replace('\n', "\r").into(), Some(CR)),
    ]
}

fn write(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

fn is_refused(run: Assert, file: &str, message: &str) {
    run.failure()
        .stderr(contains(format!("{file}:1")).and(contains(message)));
}

#[test]
fn files_of_a_site() {
    let hosts = Hosts::new();
    for (file, text) in SITE {
        for (form, bytes, message) in forms(text) {
            let dir = tempfile::tempdir().unwrap();
            let site = dir.path().join("site");
            for (file, text) in SITE {
                write(&site.join(file), text.as_bytes());
            }
            write(&site.join("roles/app/role.cf"), b"");
            write(
                &site.join("roles/app/files/etc/app.cftemplate"),
                b"{{town}} {{app.port}}",
            );
            write(&site.join(file), &bytes);

            let mut check = hosts.tool("cfrun");
            check.current_dir(&dir).args(["--check", "site", "-o", "out"]);
            let run = check
                .assert()
                .append_context("file", *file)
                .append_context("form", form);
            if let Some(message) = message {
                is_refused(run, file, message);
                continue;
            }

            run.success().stderr("cfrun: no errors for 2 hosts\n");
            for host in ["web1", "web2"] {
                let rendered = fs::read_to_string(dir.path().join("out").join(host).join("etc/app"));
                assert_eq!(rendered.unwrap(), "Köln 80", "{file}, {form}");
            }

            // The limit of role.toml holds.
            write(&site.join("values/web1.toml"), b"app.port = 101");
            fs::remove_dir_all(dir.path().join("out")).unwrap();
            check
                .assert()
                .failure()
                .stderr(contains("app.port").and(contains("100")));
        }
    }
}

#[test]
fn policy_of_an_agent() {
    let hosts = Hosts::new();
    for (form, bytes, message) in
        forms("# policy\ncontrol:\n actionsequence = ( directories )\ndirectories:\n $(TOP)/Köln\n")
    {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cf.test");
        write(&file, &bytes);
        let mut agent = hosts.tool("cfagent");
        agent.env("TOP", dir.path()).args(["-K", "-f"]).arg(&file);
        let run = agent.assert().append_context("form", form);
        match message {
            Some(message) => is_refused(run, "cf.test", message),
            None => drop(run.success()),
        }
        assert_eq!(dir.path().join("Köln").is_dir(), message.is_none(), "{form}");
    }
}

#[test]
fn lists_of_fan_out() {
    let hosts = Hosts::new();
    let dir = tempfile::tempdir().unwrap();
    for (form, bytes, message) in forms("# hosts\nweb1\nweb[2-3]\n") {
        let file = dir.path().join("list");
        write(&file, &bytes);
        let mut by_option = hosts.tool("chosts");
        by_option.arg("-e").arg(format!("^{}", file.display()));
        let mut by_variable = hosts.tool("cexec");
        by_variable.env("WCOLL", &file).arg("-q");

        for mut tool in [by_option, by_variable] {
            let run = tool.assert().append_context("form", form);
            match message {
                Some(message) => is_refused(run, "list", message),
                None => drop(run.success().stdout("web1\nweb2\nweb3\n")),
            }
        }
    }
}
