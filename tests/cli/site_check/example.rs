//! The example site as share/doc/site.md sets it up, without a master. Most tests use `tests/data/imported-site`, which has
//! the same services in imported files instead of roles.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use assert_cmd::assert::OutputAssertExt;
use serde_json::Value;

const SETUP: &str = r#"
cp -rL "$PROJECT/$source/." .
for name in cf.main update.conf cfagent.conf cfservd.conf; do
    "$CRENDER" -D POLICYHOST_NAME=master.example.com -D 'CFSERVD_DOMAIN_LIST=*.example.com' \
        -o inputs/$name "$PROJECT/share/templates/cfengine/$name.template"
done
sed -Ei '/^## Example (strict|files|schedule):/,/^$/s/^#([^#])/\1/' inputs/cf.main
echo 'import: any:: cf.site' >>inputs/cf.main
printf '%s.example.com\n' lb web1 web2 db >inputs/cfrun.hosts
age-keygen 2>/dev/null | age-keygen -y >recipients
for name in $secrets master_files/balancers/etc/haproxy/site.pem; do
    mkdir -p "$(dirname $name)"
    echo hunter2 | age -R recipients -o $name.age
done"#;

pub struct Example(tempfile::TempDir);

impl Example {
    pub fn new() -> Example {
        let secrets = "values/shop/db_password values/shop/redis_password";
        Example::copy_of("tests/data/imported-site", secrets)
    }

    fn copy_of(source: &str, secrets: &str) -> Example {
        let site = Example(tempfile::tempdir().unwrap());
        site.sh(&format!("source={source} secrets='{secrets}'{SETUP}"));
        site
    }

    pub fn sh(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("umask 022; {script}")])
            .current_dir(&self.0)
            .env("PROJECT", support::project());
        shell.env("CRENDER", env!("CARGO_BIN_EXE_crender")).assert().success();
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The status and the findings of `cfrun --check`.
    pub fn check(&self, args: &[&str]) -> (i32, Vec<Value>) {
        let mut cfrun = Command::new(env!("CARGO_BIN_EXE_cfrun"));
        findings_of(cfrun.current_dir(&self.0).args(["--check", ".", "--json"]).args(args))
    }

    /// Calls `work` while these texts are appended to their files.
    pub fn with<T>(&self, added: &[(&str, &str)], work: impl FnOnce() -> T) -> T {
        let Some(((name, text), rest)) = added.split_first() else {
            return work();
        };
        let (path, old) = (self.path(name), fs::read_to_string(self.path(name)).ok());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, format!("{}{text}\n", old.as_deref().unwrap_or_default())).unwrap();
        let result = self.with(rest, work);
        old.map_or_else(|| fs::remove_file(&path), |old| fs::write(&path, old))
            .unwrap();
        result
    }
}

pub fn findings_of(command: &mut Command) -> (i32, Vec<Value>) {
    let output = command.output().unwrap();
    let findings = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    (output.status.code().unwrap(), findings.map(Result::unwrap).collect())
}

#[test]
fn example_has_no_finding() {
    testkit::needs!("age");
    let secrets = "values/shop/postgresql/users/shop/password values/shop/redis/password";
    let site = Example::copy_of("share/site", secrets);
    // The check fetches nothing, so any digest serves as the pin.
    site.sh(r#"printf 'sha256 = "%064d"\n' 1 >>roles/app/files/opt/shop.cfdownload"#);
    assert_eq!(site.check(&["-v"]), (0, Vec::new()));
}

#[test]
fn imported_site_has_no_finding() {
    testkit::needs!("age");
    assert_eq!(Example::new().check(&["-v"]), (0, Vec::new()));
}

#[test]
fn examples_of_the_wizard_have_no_finding() {
    testkit::needs!("age");
    let site = Example::new();
    site.sh(r#"
        rm -r values templates master_files $(cd "$PROJECT/tests/data/imported-site" && echo inputs/*)
        sed -Ei '$d; /^## Example /,/^$/s/^#([^#])/\1/' inputs/cf.main
        for name in nginx ntp sshd user; do cp "$PROJECT/share/templates/cfengine/cf.$name.template" inputs/cf.$name; done
        for name in etc/motd etc/hosts etc/chrony.conf etc/ssh/sshd_config etc/nginx/nginx.conf etc/cmcluster/cmclnodelist \
            opt/site/x home/deploy/.ssh/authorized_keys; do install -D -m 644 /dev/null master_files/$name; done"#);
    assert_eq!(site.check(&["-v"]), (0, Vec::new()));
}
