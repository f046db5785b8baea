//! `acl:` and `acl=`: access lists of files, directories and copies, as getfattr(1) shows them.

use std::path::Path;

use support::policy::PolicyFixture;

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

/// `None` on a file system without access lists.
fn fixture() -> Option<PolicyFixture> {
    let fixture = PolicyFixture::new();
    fixture.put("probe", "", 0o600);
    // The list that is equal to mode 600.
    let probe = list(&[(1, 6, u32::MAX), (4, 0, u32::MAX), (0x20, 0, u32::MAX)]);
    match xattr::set(fixture.path("probe"), ACCESS, &probe) {
        Ok(()) => Some(fixture),
        Err(error) => {
            testkit::skip(format_args!(
                "no access lists in {}: {error}",
                fixture.path("").display()
            ));
            None
        }
    }
}

fn list(entries: &[(u16, u16, u32)]) -> Vec<u8> {
    let mut out = 2u32.to_le_bytes().to_vec();
    for (tag, perms, id) in entries {
        out.extend(tag.to_le_bytes());
        out.extend(perms.to_le_bytes());
        out.extend(id.to_le_bytes());
    }
    out
}

fn get(path: &Path, name: &str) -> Option<Vec<u8>> {
    xattr::get(path, name).unwrap()
}

const LISTS: &str = "acl:
 { readers
  method:append
  fstype:posix
  user:8:r
  group:9:noaccess
 }
 { one
  method:overwrite
  user:7:rw
 }
 { tree
  user:8:rx default:user:8:rwx default_mask:*:rx
 }
";

fn policy(rules: &str) -> String {
    format!("control:\n actionsequence = ( files directories copy )\n{LISTS}\n{rules}")
}

#[test]
fn acl_is_applied_once() {
    let Some(fixture) = fixture() else { return };
    fixture.put("f", "x", 0o640);
    let rules = policy("files:\n @T@/f acl=readers action=fixall define=fixed\n");
    let dry = fixture.run(&["-n", "-I"], &rules);
    let said = "cfengine:HOST: Object T/f had access list user::rw-,group::r--,other::---, \
                changed it to user::rw-,user:mail:r--,group::r--,group:kmem:---,mask::r--,other::---";
    let names = [("mail", 8, "user"), ("kmem", 9, "group")];
    let said = names.iter().fold(said.to_string(), |said, (name, id, kind)| {
        let known = match *kind {
            "user" => nix::unistd::User::from_uid(nix::unistd::Uid::from_raw(*id))
                .unwrap()
                .map(|user| user.name),
            _ => nix::unistd::Group::from_gid(nix::unistd::Gid::from_raw(*id))
                .unwrap()
                .map(|group| group.name),
        };
        said.replace(&format!(":{name}:"), &format!(":{}:", known.unwrap_or(id.to_string())))
    });
    assert_eq!(dry.out, [said.as_str()]);
    assert_eq!(get(&fixture.path("f"), ACCESS), None, "a dry run changed it");
    assert_eq!(fixture.run(&["-I"], &rules).out, [said.as_str()]);
    let entries = [
        (1, 6, u32::MAX),
        (2, 4, 8),
        (4, 4, u32::MAX),
        (8, 0, 9),
        (0x10, 4, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    assert_eq!(get(&fixture.path("f"), ACCESS), Some(list(&entries)));
    assert_eq!(fixture.run(&["-I"], &rules).out, [""; 0]);
    // `method:append` keeps other entries, `method:overwrite` does not.
    fixture.run(&["-I"], &policy("files:\n @T@/f acl=one action=fixall\n"));
    let entries = [
        (1, 6, u32::MAX),
        (2, 6, 7),
        (4, 4, u32::MAX),
        (0x10, 6, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    assert_eq!(get(&fixture.path("f"), ACCESS), Some(list(&entries)));
    let warned = fixture.run(&["-I"], &policy("files:\n @T@/f acl=readers\n"));
    assert!(warned.out[0].starts_with("cfengine:HOST: T/f has access list ") && warned.out.len() == 2);
}

#[test]
fn mode_of_rule_becomes_acl_mask() {
    let Some(fixture) = fixture() else { return };
    fixture.put("f", "x", 0o600);
    let rules = policy("files:\n @T@/f mode=640 acl=one action=fixall\n");
    fixture.run(&[], &rules);
    let entries = [
        (1, 6, u32::MAX),
        (2, 6, 7),
        (4, 4, u32::MAX),
        (0x10, 4, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    assert_eq!(get(&fixture.path("f"), ACCESS), Some(list(&entries)));
    assert_eq!(fixture.mode("f"), 0o640);
    assert_eq!(fixture.run(&["-I"], &rules).out, [""; 0]);
}

#[test]
fn acl_applies_to_new_files_and_copies() {
    let Some(fixture) = fixture() else { return };
    fixture.put("src/f", "content", 0o660);
    let rules = policy(
        "directories:\n @T@/d mode=750 acl=tree\nfiles:\n @T@/new mode=660 acl=one action=create\n\
         copy:\n @T@/src/f dest=@T@/copied acl=one\n",
    );
    let said = fixture.run(&["--exit-status", "-I"], &rules);
    assert_eq!(said.status, 0, "{:#?}", said.out);
    let entries = [
        (1, 6, u32::MAX),
        (2, 6, 7),
        (4, 6, u32::MAX),
        (0x10, 6, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    assert_eq!(get(&fixture.path("copied"), ACCESS), Some(list(&entries)));
    assert_eq!(get(&fixture.path("new"), ACCESS), Some(list(&entries)));
    let default = [
        (1, 7, u32::MAX),
        (2, 7, 8),
        (4, 5, u32::MAX),
        (0x10, 5, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    assert_eq!(get(&fixture.path("d"), DEFAULT), Some(list(&default)));
    assert_eq!(fixture.run(&["-I"], &rules).out, [""; 0]);
    // A removed list is restored even if the content is up to date.
    xattr::remove(fixture.path("copied"), ACCESS).unwrap();
    let said = fixture.run(&["-I"], &rules);
    assert!(said.out[0].contains("T/copied had access list "), "{:#?}", said.out);
    assert_eq!(
        get(&fixture.path("copied"), ACCESS).map(|list| list.len()),
        Some(list(&entries).len())
    );
}

#[test]
fn foreign_acl_is_noted_and_invalid_one_refused() {
    let Some(fixture) = fixture() else { return };
    fixture.put("f", "x", 0o640);
    let other = "acl:\n { elsewhere\n  fstype:solaris\n  user:mark:rwx\n }\n";
    let said = fixture.run(
        &["-I"],
        &policy(&format!(
            "{other}files:\n @T@/f acl=elsewhere action=fixall\n @T@/probe acl=elsewhere\n"
        )),
    );
    assert_eq!(said.out.len(), 1, "{:#?}", said.out);
    assert!(
        said.out[0].ends_with("acl elsewhere: fstype:solaris has no effect on Linux"),
        "{:#?}",
        said.out
    );
    for (rule, why) in [
        ("acl=nothing", "acl=nothing: not defined in the acl: section"),
        (
            "acl=odd",
            "acl odd: user:8:q: permissions must be a combination of r, w and x",
        ),
    ] {
        let odd = "acl:\n { odd\n  user:8:q\n }\n";
        let said = fixture.run(
            &["--exit-status"],
            &policy(&format!("{odd}files:\n @T@/f {rule} action=fixall\n")),
        );
        assert!(said.out.iter().any(|line| line.contains(why)), "{:#?}", said.out);
        assert_eq!(said.status, 1);
    }
}

#[test]
fn file_system_without_acls_fails_promise() {
    let fixture = PolicyFixture::new();
    // /proc has no access lists, and every machine has it.
    let said = fixture.run(
        &["--exit-status"],
        &policy("files:\n /proc/sys/kernel/hostname acl=readers action=fixall\n"),
    );
    assert_eq!(
        said.out,
        ["cfengine:HOST: Cannot check /proc/sys/kernel/hostname: the file system does not support access lists"]
    );
    assert_eq!(said.status, 1);
}

#[test]
fn copied_link_keeps_an_allowed_inherited_group() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
    let fixture = PolicyFixture::new();
    fixture.put("from/f", "", 0o644);
    fixture.put("to/f", "", 0o644);
    symlink("f", fixture.path("from/link")).unwrap();
    if chown(fixture.path("to"), None, Some(2)).is_err() {
        return testkit::skip(format_args!("chown is not allowed here"));
    }
    for dir in ["from", "to"] {
        std::fs::set_permissions(fixture.path(dir), std::fs::Permissions::from_mode(0o2755)).unwrap();
    }
    let said = fixture.run(
        &[],
        "control: actionsequence = ( copy )\ncopy: @T@/from dest=@T@/to recurse=inf group=1,2\n",
    );
    assert_eq!(
        fixture.path("to/link").symlink_metadata().unwrap().gid(),
        2,
        "{:?}",
        said.out
    );
}
