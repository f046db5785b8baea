//! Who is served a role.

use super::*;

const FILES: [&str; 4] = ["role.cf", "defaults.toml", "files/etc/app", "templates/app"];

#[test]
fn only_its_hosts_get_a_role() {
    let policy =
        "classes: app = ( IPRange(127.0.0.2) ) copy: /cfengine_master/master_files dest=/ classdirs=true server=m\n";
    let site = Site::strict(2, policy);
    for name in FILES {
        site.write(&format!("roles/app/{name}"), "# app");
        site.write(&format!("roles/unused/{name}"), "# unused");
    }
    // The server caches a listing of this size.
    (0..20).for_each(|number| site.write(&format!("roles/plain/files/{number}"), "plain"));
    symlink("../app/files", site.path("roles/plain/link")).unwrap();
    site.cfrun(&[]).success();
    fs::remove_file(site.path("roles/app/role.cf")).unwrap();
    site.cfrun(&[]).code(1).stderr(contains("has lost its role.cf"));
    for name in FILES {
        let [app, unused] = ["app", "unused"].map(|role| format!("roles/{role}/{name}"));
        assert_eq!(site.get(0, &app).unwrap(), "# app");
        assert!(matches!(site.get(1, &app), Err(SourceError::Refused(_))), "{app}");
        assert!(matches!(site.get(0, &unused), Err(SourceError::Refused(_))), "{unused}");
    }
    assert!(site.get(1, "roles/plain/link/etc/app").is_err());
    assert_eq!(site.get(1, "roles/plain/files/0").unwrap(), "plain");
    for root in ["", "roles"].map(|root| site.path(root)) {
        let find = |client| {
            let entries = site.connect(client).manifest(&root, &all()).unwrap();
            entries
                .into_iter()
                .find(|entry| entry.path.ends_with(b"app/files/etc/app"))
        };
        let entry = find(0).unwrap();
        assert!(find(1).is_none());
        assert!(fetch(&mut site.connect(1), &root, &entry).is_err());
    }
}
