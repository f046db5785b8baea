//! A push that follows a good one finds what a first push would find.

use super::*;

fn checked_site(classes: &str) -> Site {
    let copy = "/var/opt/dsau/cfengine_master/master_files dest=/ server=master classdirs=true";
    let site = Site::strict(1, &format!("{classes} copy: any:: {copy}\n"));
    site.write("inputs/update.conf", "control:\n");
    site
}

fn push_twice(site: &Site) {
    for text in ["two", "three"] {
        site.write(MOTD, text);
        site.cfrun(&[]).success();
    }
}

#[test]
fn stray_text_is_found_after_a_good_push() {
    let site = checked_site("");
    push_twice(&site);
    assert!(site.master().records().join("passed-check").exists());
    let contents = || {
        let files = site.master().records().join("pushes/contents").read_dir().unwrap();
        std::collections::BTreeSet::from_iter(files.map(|file| file.unwrap().file_name()))
    };
    let before = contents();
    site.write(MOTD, "{{fqhost}}");
    site.cfrun(&[]).failure().stderr(contains("[unexpanded-reference]"));
    assert_eq!((site.motds(), contents()), (vec!["three".into()], before));
    site.cfrun(&["--no-check"]).success();
    site.cfrun(&[]).failure().stderr(contains("[unexpanded-reference]"));
}

#[test]
fn new_tie_is_found_after_a_good_push() {
    let site = checked_site("classes: one = ( any ) two = ( any )\n");
    site.write("master_files/one/etc/a", "same");
    site.write("master_files/two/etc/a", "same");
    push_twice(&site);
    site.write("master_files/two/etc/a", "else");
    site.cfrun(&[]).failure().stderr(contains("neither takes precedence"));
}
