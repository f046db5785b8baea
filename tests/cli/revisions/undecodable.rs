//! A stored revision may have files that no push accepts: UTF-16 without a mark, or lines that end in CR.

use super::described_roles::RoleSite;
use super::*;

const CONF: &str = "etc/app/app.conf";
const FILES: [&str; 3] = ["inputs/cfagent.conf", "values/all.toml", "roles/app/role.toml"];

#[test]
fn revision_can_be_rolled_back() {
    let forms: [fn(&str) -> String; 2] = [
        |text| text.chars().flat_map(|c| [c, '\0']).collect(),
        |text| text.replace('\n', "\r"),
    ];
    for save in forms {
        let Some(roles) = RoleSite::new() else { return };
        let site = &roles.site;
        let read = |file: &str| fs::read_to_string(site.path(file)).unwrap();
        roles.push(&[]).success();
        let before = FILES.map(read);

        for file in FILES {
            site.write(file, &format!("# second\n# revision\n{}\n", read(file)));
        }
        site.write(&format!("roles/app/files/{CONF}"), "second");
        roles.push(&[]).success();

        // The revision, the working tree and the policy of the host get the other form.
        let mut edit = |file: &str, _: &[u8]| Some(save(&read(file)).into_bytes());
        staging::amend(&site.master(), "edit", &FILES, &mut edit).unwrap();
        fs::write(site.clients[0].host.work(FILES[0]), save(&read(FILES[0]))).unwrap();
        for file in FILES {
            site.write(file, &save(&read(file)));
        }
        roles.push(&[]).failure().stderr(contains("; save "));
        roles.scheduled_run().failure();
        assert_eq!(roles.on_disk(CONF), "second");

        roles.push(&["--rollback"]).success();
        assert_eq!(roles.on_disk(CONF), "of the role");
        assert_eq!(FILES.map(read), before);
        roles.scheduled_run().success();
    }
}
