use super::keys::Found;
use super::names::names;
use super::*;
use dsau_transfer::dns;

/// Runs steps that `;` separates, and returns the names of each host. A step lists the hosts as `MACHINE=NAME[:ALIAS,...]`. The
/// aliases are those in DNS; `@ALIAS` is declared. `?` follows an incomplete answer, and `!` a host that is added again. `+NAME` makes
/// a directory private after the step.
fn names_after(steps: &str) -> (String, Findings) {
    let mut registry = Registry::default();
    let mut findings = Findings::default();
    for step in steps.split(';') {
        let (private, hosts): (Vec<_>, Vec<_>) = step.split_whitespace().partition(|word| word.starts_with('+'));
        let fields = |host: &str| {
            host.trim_end_matches(['?', '!'])
                .split(['=', ':', ','])
                .map(String::from)
                .collect::<Vec<_>>()
        };
        let address = |host: &str| IpAddr::from([192, 0, 2, host.as_bytes()[0]]);
        let mut listed = Listed::new();
        let mut observed = Observed::default();

        for host in &hosts {
            let fields = fields(host);
            let addresses = vec![address(host)];
            let declared = fields.iter().filter_map(|field| field.strip_prefix('@'));
            listed.insert(fields[1].clone(), declared.map(String::from).collect());
            let keys = [fields[0].clone()].into();
            observed.hosts.insert(fields[1].clone(), Found { keys, addresses });
            if host.ends_with('!') {
                registry.identities.get_mut(&fields[1]).unwrap().is_provisional = true;
            }
        }

        findings = registry.enter(&listed, observed, &|asked| {
            let host = hosts.iter().find(|host| address(host) == asked).unwrap();
            dns::Names {
                confirmed: fields(host)
                    .into_iter()
                    .skip(2)
                    .filter(|name| !name.starts_with('@'))
                    .collect(),
                is_complete: !host.contains('?'),
            }
        });
        registry
            .private
            .extend(private.iter().map(|name| name[1..].to_string()));
    }
    let hosts = registry.known_hosts().map(|host| Vec::from_iter(names(host)).join(":"));
    (Vec::from_iter(hosts).join(" "), findings)
}

fn check(cases: &[(&str, &str)]) {
    for (steps, expected) in cases {
        assert_eq!(names_after(steps).0, *expected, "{steps}");
    }
}

#[test]
fn names_change_only_with_the_line_or_the_key() {
    check(&[
        ("1=a:mail; 1=a:www", "a:mail"),
        ("1=a:mail; 1=a:www!", "a:www"),
        ("1=a:mail; 2=a:www", "a:www"),
        ("1=a:mail; 1=a:mail,@www", "a:mail:www"),
        ("1=a:@www; 1=a?", "a"),
        ("1=a:mail; 1=a:www?!", "a:mail:www"),
        ("1=a?; 1=a:mail; 1=a:www", "a:mail"),
    ]);
    assert_eq!(names_after("1=a:mail; 1=a:www").1.changed_names["a"], ["www"]);
}

#[test]
fn returning_host_gets_its_names_back() {
    check(&[
        ("1=a:mail +mail; ; 1=b:mail", "b:mail"),
        ("1=mail +mail; 1=a:mail", "a:mail"),
        ("1=a:mail +mail; ; 2=a:mail", "a:mail"),
        ("1=a:www 2=b:www +www; 2=b:www; 1=a:www 2=b:www", "a:www b:www"),
        ("1=a:mail.x +mail; 1=a:mail.x 2=mail.y", "a:mail.x mail.y"),
    ]);
}

#[test]
fn only_a_declaration_passes_a_private_name_on() {
    check(&[
        ("1=old +old; 2=new:new.a.b,old.a.b", "new:new.a.b"),
        ("1=old +old; 2=192.0.2.50:old", "192.0.2.50"),
        ("1=192.0.2.1:mail +mail; ; 2=192.0.2.1:mail", "192.0.2.1"),
        ("1=a:mail 2=b +mail; 1=a! 2=b:mail!", "a b"),
        ("1=a:mail 2=b +mail; 1=a! 2=b:@mail", "a b:mail"),
        ("1=a:mail 2=b; 2=b:mail! +mail; 1=a:mail 2=b", "a b:mail"),
        ("1=mail +mail; ; 2=mail; ; 1=a:mail", "a"),
        ("1=a:www +www; ; 2=a:www; 2=a:www 1=b:www", "a:www b"),
    ]);
}

#[test]
fn listed_name_belongs_to_its_host() {
    check(&[
        ("1=web:db.a.b,www 2=db", "db web:www"),
        ("1=a:mail; 1=a:mail 2=mail", "a mail"),
        ("1=a:@b 2=b", "a b"),
    ]);
    let is_refused = |steps| names_after(steps).1.conflicts.iter().any(Conflict::is_avoidable);
    assert!(is_refused("1=a:@b 2=b") && is_refused("1=a:mail.x +mail; 1=a:mail.x 2=mail.y"));
    assert!(!is_refused("1=a:b 2=b"));
}

#[test]
fn recorded_names_cost_a_bounded_number_of_lookups() {
    let listed = Listed::from_iter((0..=255).map(|number| (format!("h{number:03}"), Vec::new())));
    let mut registry = Registry::default();
    let mut lookups = || {
        let mut observed = Observed::default();
        let count = std::sync::Mutex::new(0);
        for (name, number) in listed.keys().zip(0..=255) {
            let keys = [name.clone()].into();
            let addresses = vec![IpAddr::from([192, 0, 2, number])];
            observed.hosts.insert(name.clone(), Found { keys, addresses });
        }
        registry.enter(&listed, observed, &|_| {
            *count.lock().unwrap() += 1;
            dns::Names {
                confirmed: Vec::new(),
                is_complete: true,
            }
        });
        count.into_inner().unwrap()
    };
    assert_eq!([lookups(), lookups()], [256, 100]);
}
