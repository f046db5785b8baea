//! Derived values in the check of a site.

use super::*;

fn add(clone: &Clone, name: &str, text: &str) {
    fs::create_dir_all(clone.path(name).parent().unwrap()).unwrap();
    let old = fs::read_to_string(clone.path(name)).unwrap_or_default();
    fs::write(clone.path(name), format!("{text}\n{old}")).unwrap();
}

#[test]
fn formulas_are_evaluated_for_each_host() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    let values = r#"app = "shop"
        root = { dsau_derive = "/srv/{{app}}/{{host}}" }
        dsn = { dsau_derive = "pg://{{app}}:{{db_password}}@{{#each members.web}}{{host}}{{/each}}" }
        workers = { dsau_derive = "{{mul dsau_cpus 2}}" }
        sites = { dsau_derive = "{{vhosts}}" }"#;
    add(&clone, "values/web.toml", values);
    add(&clone, "values/web2.toml", "app = 'blog'");
    let template = "{{root}} {{dsn}} {{div workers 2}} {{div dsau_memory_mb 4}} {{sites.shop.max_body}}";
    add(&clone, "master_files/web/etc/app.cftemplate", template);
    clone
        .check(&["-v"])
        .success()
        .stderr(contains("no errors for 3 hosts"))
        .stdout("");

    clone
        .check(&["--explain", "root", "web1"])
        .stdout(contains("/srv/shop/web1"));
    clone
        .check(&["--explain", "root", "web2"])
        .stdout(contains("/srv/blog/web2"));
    clone.check(&["--explain", "dsn", "web2"]).stdout(contains("(secret)"));
    clone
        .check(&["--explain", "workers", "web2"])
        .stdout(contains("only on the host"));
}

#[test]
fn circle_on_one_host_is_an_error() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    add(&clone, "values/web.toml", "a = 1\nb = { dsau_derive = '{{a}}' }");
    add(&clone, "values/web2.toml", "a = { dsau_derive = '{{b}}' }");
    clone.check(&[]).code(1).stderr(contains(
        "values/web2.toml:1:1: a is derived from itself: a -> b -> a (on web2",
    ));
}
