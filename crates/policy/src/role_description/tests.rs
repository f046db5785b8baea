use std::sync::Arc;

use super::*;
use crate::Context;
use crate::data::{Layer, Precedence, Rank, Values};

fn described(text: &str) -> RoleDescription {
    RoleDescription::parse("role.toml", text.as_bytes()).unwrap()
}

/// The values of the role `app`, which also has the secret `password`.
fn values(text: &str) -> Values {
    let layers = [
        Layer::defaults("app", "all.toml", text.as_bytes()),
        Layer::secret("password.age", &["app", "password"], Some(b"hunter2")),
    ];
    let layers = layers.map(|layer| (Rank::All, "all".to_string(), Arc::new(layer.unwrap())));
    Values::merge(layers.into(), Precedence::of(&Context::default())).unwrap()
}

fn errors(description: &str, text: &str) -> String {
    let description = described(description);
    let values = values(text);
    let all = [
        description.wrong_values("app", &values),
        description.missing_values("app", &values),
    ]
    .concat();
    Vec::from_iter(all.iter().map(|error| error.message.as_str())).join("; ")
}

#[test]
fn mistakes_in_the_file_have_their_line() {
    for (text, expected) in [
        ("\nversoin = '1'", "2:1: unknown key 'versoin'"),
        ("version = 1", "1:1: 'version' must be a string"),
        ("[systems]\nreason = 'x'", "1:2: [systems] names no system"),
        ("[systems]\ntested = ['ubuntu 24.04']", "2:11: invalid class"),
        ("[values.a]\ntype = 'int'", "2:1: unknown type 'int'"),
        ("[values.a.b]\ntype = 'list'", "1:11: unknown key 'b'"),
        ("[values.a]\npattern = '('", "2:1: invalid regular expression"),
        ("[values.a]\nmin = 2\nmax = 1", "1:9: 'min' is greater"),
        (
            "[[takeover]]\npaths = ['etc/a']",
            "2:10: the path 'etc/a' is not absolute",
        ),
        (
            "[[takeover]]\npaths = ['/a']\nstock = ['[']",
            "3:10: invalid regular expression",
        ),
        ("[[takeover]]\npaths = ['/a']\ncommand = 'true'", "needs either"),
        (
            "[[takeover]]\ncommand = 'true'\nlines = 'a'",
            "3:1: unknown key 'lines'",
        ),
        ("[[left_behind]]\nreason = 'a'", "needs 'command'"),
        ("[[after_leaving]]\nreason = 'a'", "needs 'command'"),
        (
            "[[mistake]]\nvalues = 'a'\npattern = 'a'",
            "needs 'values', 'pattern' and",
        ),
        (
            "[[mistake]]\nvalues = 'a'\npattern = 'a'\nreason = 'a'",
            "'a' is not declared",
        ),
    ] {
        let error = RoleDescription::parse("role.toml", text.as_bytes())
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn values_fit_as_leniently_as_templates_read_them() {
    for (declaration, fitting, wrong) in [
        ("type = 'integer'", "1 '8080' -1", "1.5 'a' true [1] ''"),
        ("type = 'number'", "1 1.50 '2.5'", "'nan' 'a' {}"),
        ("type = 'boolean'", "true 'on' 'No' 0 '1'", "'disabled' 2 ''"),
        ("type = 'string'", "'a' 1 false", "[] {}"),
        ("type = ['list', 'table']", "[] {}", "'a'"),
        ("min = 1\nmax = 9", "1 '9' [5] 'a'", "0 '10' [5,10]"),
        ("choices = ['a', 1]", "'a' '1' ['a']", "'b' 'A' ['a','b']"),
        (
            "type = ['boolean', 'string']\nchoices = ['auto']",
            "false 'auto'",
            "'never'",
        ),
        ("pattern = 'a|b+'", "'a' 'bb'", "'ab' \"a\\n\" false"),
        ("key_pattern = '[a-z]+'", "{a=1}", "{a1=1}"),
    ] {
        let fits = |value: &str| errors(&format!("[values.x]\n{declaration}"), &format!("x = {value}")).is_empty();
        assert!(fitting.split(' ').all(fits), "{declaration}");
        assert!(!wrong.split(' ').any(fits), "{declaration}");
    }
}

#[test]
fn star_stands_for_keys_and_elements() {
    let description = "[values.'x.*.port']\ntype = 'integer'\nrequired = true\nmeaning = 'a port'";
    assert_eq!(errors(description, ""), "");
    assert_eq!(
        errors(description, "x.'a.b'.port = 'p'"),
        "app.x.a.b.port (a port) must be an integer, not \"p\""
    );
    assert_eq!(
        errors(description, "x = [{ port = 1 }, {}]"),
        "app.x.1.port (a port) is required"
    );
    assert_eq!(errors("[values.x]\nrequired = true", ""), "app.x is required");
}

#[test]
fn mistake_is_refused_or_doubted() {
    let description = "[values.'x.*']\n[values.password]\n[[mistake]]\nvalues = ['x.*', 'password']\n\
                       pattern = '[0-9]+|hunter2'\nexcept = '0'\nreason = 'it has no unit'";
    assert_eq!(
        errors(description, "x = [0, '1m', 256]"),
        "app.x.2 is 256: it has no unit"
    );
    assert!(
        described(description)
            .doubtful_values("app", &values("x.a = 1"))
            .is_empty()
    );

    let lenient = format!("{description}\nwarning = true");
    assert_eq!(errors(&lenient, "x.a = 1"), "");
    let doubts = described(&lenient).doubtful_values("app", &values("x.a = '1'"));
    assert_eq!(doubts[0].message, "app.x.a is \"1\": it has no unit");
}

#[test]
fn secret_is_neither_read_nor_passed_on() {
    assert_eq!(
        errors(
            "[values.password]\ntype = 'integer'\npattern = 'x'\nrequired = true",
            ""
        ),
        ""
    );
    assert_eq!(
        errors("[values.password]\ntype = 'list'", ""),
        "app.password must be a list, not a secret"
    );

    let mut variables = environment("app", &values("users = ['a', 'b']\ndb.my-shop.owner = 'a'"));
    variables.sort();
    let lines = Vec::from_iter(
        variables
            .iter()
            .map(|(name, text)| format!("{name}={}", text.replace('\n', ","))),
    );
    assert_eq!(
        lines.join(" "),
        "app=db,password,users app_db=my-shop app_db_my_shop=owner app_db_my_shop_owner=a app_users=a,b"
    );
}

#[test]
fn refusal_names_the_system() {
    let description = described("[systems]\ntested = ['debian_12']\nexpected = ['ubuntu_24_04']");
    let cause = |system: &str, text: &str| {
        let system = Vec::from_iter(system.split(' ').chain(["linux", "x86_64"]).map(String::from));
        let refusal = description.system_refusal("app", &system, &values(text));
        refusal.map(|refusal| refusal.cause).unwrap_or_default()
    };
    for (system, name) in [
        ("debian debian_11 debian_11_9 debian_bullseye", "debian_11"),
        ("debian ubuntu ubuntu_22 ubuntu_22_04", "ubuntu_22_04"),
        ("redhat redhat_9 rhel rhel_9 rocky rocky_9 rocky_9_6", "rocky_9"),
        ("arch", "arch"),
    ] {
        assert_eq!(
            cause(system, ""),
            format!("it does not support {name}, only debian_12, ubuntu_24_04")
        );
        assert_eq!(cause(system, &format!("allow_system = '{name}'")), "");
    }
    assert_eq!(cause("debian ubuntu ubuntu_24 ubuntu_24_04", ""), "");
}
