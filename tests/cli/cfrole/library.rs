//! The rules that hold for all roles of the library.

use std::fs;

use dsau::policy::role_description::{RoleDescription, ValueType};

use super::*;

fn descriptions() -> Vec<(String, RoleDescription)> {
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let entry = entry.unwrap();
        let text = fs::read(entry.path().join("role.toml")).unwrap();
        (
            entry.file_name().into_string().unwrap(),
            RoleDescription::parse("role.toml", &text).unwrap(),
        )
    };
    fs::read_dir(support::project().join("share/roles"))
        .unwrap()
        .map(read)
        .collect()
}

#[test]
fn no_size_or_time_passes_without_its_unit() {
    let quantity = regex::Regex::new(r"\b(size|delay|time span|how long|limit of memory)\b").unwrap();
    let mut count = 0;
    for (role, description) in descriptions() {
        let is_quantity = |meaning: &String| quantity.is_match(meaning);
        for value in description
            .values
            .iter()
            .filter(|value| value.meaning.iter().any(is_quantity))
        {
            if value.types.contains(&ValueType::Table) {
                continue;
            }
            let is_refused = value.pattern.iter().any(|pattern| !pattern.matches(b"30"));
            let is_mistake = description
                .mistakes
                .iter()
                .any(|mistake| mistake.values.contains(&value.name) && mistake.pattern.matches(b"30"));
            assert!(is_refused || is_mistake, "{role}.{} accepts 30", value.name);
            count += 1;
        }
    }
    assert!(count >= 9, "{count}");
}

#[test]
fn each_role_says_what_follows_when_a_host_leaves() {
    for (role, description) in descriptions() {
        assert!(!description.after_leaving.is_empty(), "{role}");
    }
}

/// Each line is the verdict of the check, and a value.
const VERDICTS: &str = r#"
error redis.max_memory = 256
ok redis.max_memory = 0
ok redis.max_memory = 268435456
error postgresql.shared_buffers = 256
warning postgresql.shared_buffers = 16384
error postfix.size_limit = 25
ok postfix.size_limit = 0
error postfix.relay = "smtp://mail.example.com"
error restic.time_limit = 22
warning restic.random_delay = 30
ok restic.random_delay = "1h 30min"
error restic.paths = ["/home/*"]
warning unattended_upgrades.random_delay = "1 Stunde"
error unattended_upgrades.exclude = ["nginx, redis"]
ok unattended_upgrades.exclude = ["linux-.{1,9}"]
warning nftables.open.a = { tcp = [80], from = ["office.example.com"] }
warning sshd.allow_groups = ["adm,sudo"]
error haproxy.timeout = 50
warning haproxy.timeout = 50000
error haproxy.backends.a = { port = 80, servers = ["192.0.2.7:8080"] }
error haproxy.backends.a = { port = 80, servers = ["a"], names = ["https://a.example.com"] }
ok haproxy.backends.a = { port = 80, servers = ["::1"], names = ["a.example.com b.example.com", "*.example.com"] }
error nginx.vhosts.a = { name = "a", max_body = 10 }
ok nginx.vhosts.a = { name = "a b", max_body = 0, aliases = ["*.a", ".a", "a.*", "_", "", '~^a\d'] }
warning nginx.vhosts.a = { name = "a.example.com:8080" }
warning nginx.vhosts.a = { name = "bücher.example.com" }
warning nginx.vhosts.a = { name = "a", extra = "proxy_set_header A b;" }
ok nginx.vhosts.a = { name = "a", extra = "location /a { proxy_set_header A b; }" }
"#;

#[test]
fn values_mean_what_they_say() {
    for line in VERDICTS.trim().lines() {
        let (verdict, value) = line.split_once(' ').unwrap();
        let role = value.split('.').next().unwrap();
        let required = match role {
            "redis" => "redis.password = 'a'",
            "restic" => "restic.password = 'a'\nrestic.repository = '/a'",
            _ => "",
        };
        let workspace = Workspace::new();
        workspace.sh(&format!(
            "mkdir roles values master_files; cp -r $PROJECT/share/roles/{role} roles; echo one >inputs/cfrun.hosts"
        ));
        let policy = format!(
            "control: StrictSite = ( on ) policyhost = ( one ) master_files = ( /var/opt/dsau/cfengine_master/master_files )
            classes: {role} = ( one )
            copy: $(master_files) dest=/ classdirs=true server=$(policyhost)\n"
        );
        fs::write(workspace.path("inputs/cfagent.conf"), policy).unwrap();
        fs::write(workspace.path("values/all.toml"), format!("{value}\n{required}\n")).unwrap();

        let mut check = workspace.prepare(Command::new(env!("CARGO_BIN_EXE_cfrun")));
        let output = check.args(["--check", "."]).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        let found = match (output.status.success(), said.contains("values/all.toml:1:")) {
            (true, false) => "ok",
            (true, true) if said.contains("[doubtful-value]") => "warning",
            (false, true) => "error",
            _ => "another finding",
        };
        assert_eq!(found, verdict, "{value}\n{said}");
    }
}
