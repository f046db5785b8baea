//! Tests of the repository: layers, habits of the code, test files that are not compiled, tools and options without documentation.

#[path = "meta/habits.rs"]
mod habits;
#[path = "meta/import_circles.rs"]
mod import_circles;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use support::project as root;

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut out = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            out.extend(rust_files(&path));
        } else if path.extension().is_some_and(|e| e == "rs") {
            out.push(path);
        }
    }
    out.sort();
    out
}

/// Modules that share a crate, and which of them each may import. Cargo keeps the order of the crates.
const MODULES: &[(&str, &[(&str, &[&str])])] = &[
    (
        "crates/base/src",
        &[
            ("diag", &[]),
            ("sys", &[]),
            ("text", &[]),
            ("version", &[]),
            ("log", &["diag", "sys"]),
            ("hosts", LOWEST),
            ("rcconf", LOWEST),
            ("template", LOWEST),
            ("timeclass", LOWEST),
            ("digest", LOWEST),
            ("diff", LOWEST),
        ],
    ),
    (
        "crates/transfer/src",
        &[
            ("fsx", &[]),
            ("dns", &[]),
            ("wire", &["fsx"]),
            ("keys", &["fsx"]),
            ("tls", &["keys", "wire"]),
            ("state", &["fsx"]),
            ("route", &["keys"]),
            ("sync", &["wire", "tls", "keys", "route", "fsx", "dns"]),
        ],
    ),
    ("crates/fanout/src", &[("ssh", &[]), ("fan", &["ssh"])]),
    ("src", &[("sched", &[]), ("tools", &["sched"])]),
];
const LOWEST: &[&str] = &["diag", "sys", "text", "log"];

/// The modules that a file names after `crate::`, also in its tests.
fn imports(text: &str) -> BTreeSet<String> {
    let mut out = BTreeSet::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        for (at, _) in line.match_indices("crate::") {
            if line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == '$') {
                continue;
            }
            let rest = &line[at + "crate::".len()..];
            let group = rest
                .strip_prefix('{')
                .map(|inner| inner.split(',').collect())
                .unwrap_or_else(|| vec![rest]);
            for part in group {
                let name: String = part
                    .trim()
                    .chars()
                    .take_while(|c| c.is_alphanumeric() || *c == '_')
                    .collect();
                if !name.is_empty() {
                    out.insert(name);
                }
            }
        }
    }
    out
}

#[test]
fn imports_follow_the_layers() {
    let mut wrong = Vec::new();
    for (sources, modules) in MODULES {
        let sources = root().join(sources);
        let declared = fs::read_to_string(sources.join("lib.rs")).unwrap();
        let declared = declared.lines().filter_map(|line| {
            let line = line.trim_start_matches("pub(crate) ").trim_start_matches("pub ");
            line.strip_prefix("mod ")?.strip_suffix(';')
        });
        let names: BTreeSet<&str> = modules.iter().map(|(name, _)| *name).collect();
        assert_eq!(declared.collect::<BTreeSet<_>>(), names, "{}", sources.display());
        for (module, near) in *modules {
            let mut files = rust_files(&sources);
            files.retain(|file| {
                file.strip_prefix(&sources)
                    .unwrap()
                    .with_extension("")
                    .starts_with(module)
            });
            assert!(!files.is_empty(), "{module}");
            for file in files {
                for name in imports(&fs::read_to_string(&file).unwrap()) {
                    if names.contains(name.as_str()) && name != *module && !near.contains(&name.as_str()) {
                        wrong.push(format!("{} imports crate::{name}", file.display()));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "against the layers:\n{}", wrong.join("\n"));
}

#[test]
fn each_tool_has_a_program() {
    for tool in dsau::tools::all() {
        let path = root().join(format!("src/bin/{}.rs", tool.name));
        let text = fs::read_to_string(&path).unwrap_or_else(|_| panic!("{} is missing", path.display()));
        let main = match tool.name {
            "dsau" => "dsau::dispatch(".into(),
            "cfservd" => "cfservd::TOOL)".into(),
            name => format!("launcher::exec_dsau(\"{name}\")"),
        };
        assert!(text.contains(&main), "{} lacks {main}", path.display());
    }
    assert_eq!(
        rust_files(&root().join("src/bin")).len(),
        dsau::tools::all().len(),
        "a bin without a tool in the table"
    );
}

#[test]
fn unsafe_code_stays_in_sys() {
    let base = root().join("crates/base/src");
    for file in rust_files(&base) {
        let text = fs::read_to_string(&file).unwrap();
        let allowed = file.starts_with(base.join("sys")) || !text.contains("allow(unsafe_code)");
        assert!(allowed, "{} allows unsafe code", file.display());
    }
    for entry in fs::read_dir(root().join("crates")).unwrap() {
        let file = entry.unwrap().path().join("src/lib.rs");
        let forbids = fs::read_to_string(&file).unwrap().contains("#![forbid(unsafe_code)]");
        assert!(
            forbids || file.starts_with(&base),
            "{} does not forbid unsafe code",
            file.display()
        );
    }
}

#[test]
fn no_test_file_is_forgotten() {
    for dir in ["tests/cli", "tests/lab", "tests/cases", "tests/packages"] {
        for file in rust_files(&root().join(dir)) {
            let module = if file.ends_with("mod.rs") {
                file.parent().unwrap().to_path_buf()
            } else {
                file.with_extension("")
            };
            let name = module.file_name().unwrap().to_str().unwrap();
            let parent = module.parent().unwrap();
            let is_declared = [
                parent.join("main.rs"),
                parent.join("mod.rs"),
                parent.with_extension("rs"),
            ]
            .iter()
            .filter_map(|path| fs::read_to_string(path).ok())
            .any(|text| text.contains(&format!("mod {name};")));
            assert!(name == "main" || is_declared, "{} is not compiled", file.display());
        }
    }
}

#[test]
fn every_scenario_is_listed() {
    let dir = root().join("tests/scenarios");
    let list = fs::read_to_string(dir.join("list")).unwrap();
    for entry in fs::read_dir(&dir).unwrap().map(Result::unwrap) {
        let (name, meta) = (entry.file_name().into_string().unwrap(), entry.metadata().unwrap());
        if meta.is_file() && meta.permissions().mode() & 0o100 != 0 && name != "run" {
            let is_listed = list.contains(&format!("tests/scenarios/{name}"));
            assert!(is_listed, "'make test-long' does not run {name}");
        }
    }
}

/// `set -e` ignores a command that begins with `!`. It is checked only as the last one of its line or function, or in a condition.
#[test]
fn negated_commands_are_checked() {
    let negation = regex::Regex::new(r#"(?m)(?:^|[;"'{(]) *(! (?:[^;&|"'\n]|>&|\|[^|])*)[;\n]\s*(\S+)"#).unwrap();
    let mut files = ["cli", "lab", "packages", "support"]
        .map(|dir| rust_files(&root().join("tests").join(dir)))
        .concat();
    let scenarios = fs::read_dir(root().join("tests/scenarios")).unwrap();
    files.extend(
        scenarios
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_file()),
    );
    let mut wrong = Vec::new();
    for file in files {
        for found in negation.captures_iter(&fs::read_to_string(&file).unwrap()) {
            if !["then", "do"].contains(&&found[2]) && !found[2].starts_with(['}', ')', '"', '\'']) {
                wrong.push(format!("{}: nothing checks '{}'", file.display(), &found[1]));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The arguments of a tool and of its subcommands that `--help` shows.
fn arguments(command: &clap::Command) -> impl Iterator<Item = &clap::Arg> {
    std::iter::once(command)
        .chain(command.get_subcommands())
        .flat_map(clap::Command::get_arguments)
        .filter(|arg| !arg.is_hide_set())
}

/// Long and short options of a tool.
fn options(command: &clap::Command) -> BTreeSet<String> {
    let mut out = BTreeSet::new();
    for arg in arguments(command) {
        out.extend(arg.get_long().map(|long| format!("--{long}")));
        out.extend(arg.get_short().map(|short| format!("-{short}")));
    }
    out
}

fn page(tool: &dsau::tools::Tool) -> (PathBuf, String) {
    let path = root().join(format!("man/{}.{}", tool.name, tool.section));
    let text = fs::read_to_string(&path).unwrap_or_else(|_| panic!("{} has no page {}", tool.name, path.display()));
    (path, text)
}

/// The options that a page describes: each flag on an `.It` line.
fn described(text: &str) -> BTreeSet<String> {
    let mut out = BTreeSet::new();
    for line in text.lines().filter(|line| line.starts_with(".It ")) {
        let mut words = line.split_whitespace().peekable();
        while let Some(word) = words.next() {
            if word != "Fl" {
                continue;
            }
            let double = words.peek() == Some(&"Fl");
            if double {
                words.next();
            }
            let Some(name) = words.next() else { continue };
            let name = name.trim_start_matches("\\-").trim_start_matches('-');
            let short = !double && name.chars().count() == 1;
            out.insert(if short { format!("-{name}") } else { format!("--{name}") });
        }
    }
    out
}

#[test]
fn man_pages_match_the_options() {
    let mut wrong = Vec::new();
    for tool in dsau::tools::all() {
        let (path, text) = page(tool);
        let (table, page) = (options(&tool.command()), described(&text));
        // Pages may omit --help and --version.
        let common: BTreeSet<String> = ["--help", "-h", "--version", "-V"].map(String::from).into();
        for option in table.difference(&page).filter(|o| !common.contains(*o)) {
            wrong.push(format!("{}: {option} of --help is not described", path.display()));
        }
        // Pages may omit aliases.
        let command = tool.command();
        let aliases: BTreeSet<String> = command
            .get_arguments()
            .flat_map(|arg| arg.get_all_aliases().unwrap_or_default())
            .map(|long| format!("--{long}"))
            .collect();
        for option in page
            .difference(&table)
            .filter(|o| !common.contains(*o) && !aliases.contains(*o))
        {
            wrong.push(format!("{}: {option} does not exist", path.display()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The options in the synopsis of a page.
fn in_synopsis(text: &str) -> BTreeSet<String> {
    let (_, rest) = text.split_once(".Sh SYNOPSIS\n").unwrap();
    let synopsis = rest.split("\n.Sh ").next().unwrap();
    let mut out = BTreeSet::new();
    for line in synopsis.lines() {
        let mut flag = false;
        for word in line.split_whitespace() {
            match word {
                "Fl" | ".Fl" => flag = true,
                "|" => {}
                _ if word.starts_with(|c: char| c.is_ascii_uppercase()) && word.len() == 2 => flag = false,
                _ if !flag => {}
                _ => match word.strip_prefix("\\-") {
                    Some(long) => drop(out.insert(format!("--{long}"))),
                    None => out.extend(word.chars().map(|short| format!("-{short}"))),
                },
            }
        }
    }
    out
}

/// Options that only other tools pass, and then those that still lack a test.
const NOT_TYPED_IN_TESTS: &str =
    "cfagent:--method cfagent:--if-class cfagent:--verify cfexecd:--scheduled cfservd:--launcher";

/// A text search finds forgotten options, but does not prove that a test checks their effect.
#[test]
fn options_are_documented_and_tested() {
    let mut files = ["cli", "histories", "lab", "packages"]
        .map(|dir| rust_files(&root().join("tests").join(dir)))
        .concat();
    let others = ["tests/cases", "tests/scenarios"].map(|dir| fs::read_dir(root().join(dir)).unwrap());
    files.extend(others.into_iter().flatten().map(|entry| entry.unwrap().path()));
    let read = |file: &PathBuf| Some(format!("{file:?} {}", fs::read_to_string(file).ok()?));
    let texts = Vec::from_iter(files.iter().filter_map(read));
    let is_in = |tests: &str, option: &str| {
        tests.match_indices(option).any(|(at, _)| {
            let before = tests[..at].chars().next_back();
            let after = tests[at + option.len()..].chars().next();
            before.is_none_or(|c| !c.is_alphanumeric() && c != '-')
                && after.is_none_or(|c| !c.is_alphanumeric() && !"-_".contains(c))
        })
    };
    let mut wrong = Vec::new();
    for tool in dsau::tools::all() {
        // The fan-out tools share most of their options.
        let is_fan_out = is_in("cexec ccp cps ckill cuptime cwall chosts ccollate csshsetup", tool.name);
        let own = Vec::from_iter(texts.iter().filter(|text| is_fan_out || text.contains(tool.name)));
        let used = |option: &&&String| {
            own.iter().any(|text| is_in(text, option)) || is_in(NOT_TYPED_IN_TESTS, &format!("{}:{option}", tool.name))
        };
        let synopsis = in_synopsis(&page(tool).1);
        for arg in arguments(&tool.command()) {
            let long = arg.get_long().map(|long| format!("--{long}"));
            let short = arg.get_short().map(|short| format!("-{short}"));
            let names: Vec<&String> = long.iter().chain(&short).collect();
            if names.is_empty() || ["help", "version"].contains(&arg.get_id().as_str()) {
                continue;
            }
            if is_fan_out && !names.iter().any(|name| synopsis.contains(*name)) {
                wrong.push(format!("{}: {} is not in the synopsis", tool.name, names[0]));
            }
            if names.iter().filter(used).count() < if is_fan_out { names.len() } else { 1 } {
                wrong.push(format!("{}: {names:?} is in no test", tool.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Manual pages of other packages that ours may refer to.
const FOREIGN_PAGES: &str = "age chage apt-get awk bash chkconfig chmod corosync-qdevice corosync.conf crm_resource \
    crm_simulate cron crontab cut diff dnf dpkg drbd.conf find fnmatch fsck fstab getent git \
    glob gzip hostname hosts inotify ip journalctl journald.conf kill logger login.defs logrotate lvm \
    machine-id man mandoc mount needrestart netgroup nginx nslookup nsswitch.conf openat2 openssl passwd patch podman ps \
    re_format regex resolv.conf resolver rpm rsync rsyslogd sbd scp sd_notify sendmail \
    services sh sha256sum signal snmp.conf snmptrap snmptrapd ssh ssh-agent ssh-keygen \
    ssh-keyscan ssh_config sshd sshd_config su sudo sudoers sysexits syslog syslogd systemctl \
    systemd systemd-inhibit systemd-run systemd.service systemd.time systemd.unit tar umask unlink \
    update-rc.d useradd userdel usermod vgchange visudo wall xargs zgrep zypper";

#[test]
fn man_pages_are_valid() {
    let pages: Vec<PathBuf> = fs::read_dir(root().join("man"))
        .unwrap()
        .map(|e| e.unwrap().path())
        .collect();
    let ours: BTreeSet<String> = pages
        .iter()
        .map(|p| p.file_name().unwrap().to_str().unwrap().to_string())
        .collect();
    testkit::needs!("mandoc");
    let lint = std::process::Command::new("mandoc")
        .arg("-Tlint")
        .args(&pages)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&lint.stdout);
    // Pages of other packages may not be installed.
    let bad: Vec<&str> = said
        .lines()
        .filter(|line| !line.contains("referenced manual not found"))
        .collect();
    assert!(bad.is_empty(), "{}", bad.join("\n"));
    for path in &pages {
        for line in fs::read_to_string(path).unwrap().lines() {
            let Some(rest) = line.strip_prefix(".Xr ") else {
                continue;
            };
            let mut words = rest.split_whitespace();
            let (name, section) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            let known =
                ours.contains(&format!("{name}.{section}")) || FOREIGN_PAGES.split(' ').any(|page| page == name);
            assert!(
                known,
                "{} refers to {name}({section}), which does not exist",
                path.display()
            );
        }
    }
}

#[test]
fn every_tool_is_in_dsau_7() {
    let map = fs::read_to_string(root().join("man/dsau.7")).unwrap();
    for tool in dsau::tools::all() {
        assert!(
            map.contains(&format!("Xr {} {}", tool.name, tool.section)) || tool.name == "dsau",
            "{}",
            tool.name
        );
    }
}

#[test]
fn spellings_are_installed_and_documented() {
    let names: BTreeSet<&str> = dsau::tools::fan::spellings::ALL.iter().map(|s| s.name).collect();
    let links = fs::read_to_string(root().join("pkg/debian/dsau-spellings.links")).unwrap();
    let linked = links.lines().filter_map(|line| line.split("usr/bin/").nth(1));
    assert_eq!(linked.collect::<BTreeSet<_>>(), names);
    let page = fs::read_to_string(root().join("man/spellings.7")).unwrap();
    for name in names {
        let stands = |line: &str| line.starts_with(".It ") && line.split([' ', ',']).any(|word| word == name);
        assert!(page.lines().any(stands), "{name} is not in spellings(7)");
        assert!(dsau::tools::all().into_iter().all(|tool| tool.name != name), "{name}");
    }
}

#[test]
fn dependency_count_is_capped() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).unwrap();
    let count = lock.lines().filter(|line| *line == "[[package]]").count();
    assert!(
        count <= 300,
        "{count} locked packages; the cap is 300, raised only by a commit that says why"
    );
}

#[test]
fn changelog_starts_with_the_package_version() {
    let log = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    let head = log.lines().find(|line| line.starts_with("## ")).unwrap();
    assert!(head.contains(env!("CARGO_PKG_VERSION")), "{head}");
}

/// Without these digests, the next release would take each copy of this one that has no record for an edited role.
#[test]
fn released_roles_are_recorded() {
    let version = env!("CARGO_PKG_VERSION");
    let log = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    if log.contains(&format!("## {version} (unreleased)")) {
        return;
    }

    let advice = "see 'Making a release' in CONTRIBUTING.md";
    let released = fs::read_to_string(root().join("crates/roles/released.txt")).unwrap();
    let has_version = released.lines().any(|line| line == format!("# dsau {version}"));
    assert!(has_version, "crates/roles/released.txt lacks {version}; {advice}");
    let missing = dsau::roles::unreleased(&root().join("share/roles"), version).unwrap();
    let names = Vec::from_iter(missing.iter().map(|record| &record.name));
    assert!(names.is_empty(), "crates/roles/released.txt lacks {names:?}; {advice}");
}

#[test]
fn public_functions_have_typed_errors() {
    let text = r"(B?String|&\S* ?str)";
    let error = format!(r"({text}|(Vec|Box|Option)<{text}>|\([^()]*{text}[^()]*\))");
    let untyped = regex::Regex::new(&format!(
        r"pub fn (\w+)[^{{;]*-> Result<[^{{;]*, {error}>\s*(where|\{{)"
    ))
    .unwrap();
    for file in rust_files(&root().join("crates")) {
        let text = fs::read_to_string(&file).unwrap();
        let found = untyped.captures(&text).map(|found| found[1].to_string());
        assert_eq!(found, None, "{} returns text as an error", file.display());
    }
}
