//! What a host records for the way back, and what it does if that is damaged.

use std::fs;

use crate::releases::with_site;
use crate::tree::Tree;

/// The rule of `transfer/state/files`, for each file that a host with services, secrets and releases has.
#[test]
fn damaged_state_file_is_named_by_the_next_push() {
    with_site(|case| {
        case.site.write_tree(&Tree::initial());
        case.push(&[]);
        case.site.write("master_files/all/srv/shop/conf", "v1");
        case.push(&[]);
        let state = case.site.on_host(0, "/var/opt/dsau/cfengine/state");
        let listed = case.on(0, &format!("grep -rl '^dsau-state 1 ' {}", state.display()));
        // The records of revisions go with the stack that names them, and the unsynced version of a file is ignored if it is damaged.
        let files = Vec::from_iter(listed.lines().filter(|path| {
            (!path.contains("/revisions/") || path.ends_with("/stack")) && !path.ends_with(".unsynced")
        }));
        assert!(files.len() > 10, "{listed}");

        for file in &files {
            fs::write(file, "dsau-state 1 x\n{}").unwrap();
        }
        case.site.write("master_files/all/srv/shop/conf", "v2");
        let output = case.cfrun(&[]).text;
        assert!(
            case.leftovers().contains("ledger.damaged: it is damaged; files that"),
            "{}",
            case.leftovers()
        );
        assert!(output.contains("cfrun: left behind: "), "{output}");
        let is_silent = |file: &&&str| {
            fs::read(file).ok().is_none_or(|now| now != b"dsau-state 1 x\n{}")
                && !output.contains(&format!("{file} is damaged"))
        };
        assert_eq!(
            Vec::from_iter(files.iter().filter(is_silent)),
            [] as [&&str; 0],
            "{output}"
        );
        assert!(output.matches(" is damaged (").count() >= 10, "{output}");
    });
}

#[test]
fn rollback_lists_only_the_commands_of_its_revision() {
    with_site(|case| {
        let old = "shellcommands: any:: \"/bin/true always\"\n \"/bin/cat /srv/motd\"";
        case.site.write("inputs/cf.main", old);
        case.push(&[]);
        case.site.write("inputs/cf.main", &format!("{old}\n \"/bin/true new\""));
        case.site.write("master_files/all/srv/motd", "v1");
        case.push(&[]);

        let output = case.push(&["--rollback", "--changes"]);
        let listed = Vec::from_iter(
            output
                .lines()
                .filter_map(|line| line.strip_prefix("cfrun: not undone: command ")?.split(" (on").next()),
        );
        assert_eq!(listed, ["/bin/cat /srv/motd", "/bin/true new"], "{output}");
    });
}

#[test]
fn emptied_journal_is_not_taken_for_one_without_changes() {
    with_site(|case| {
        case.site.write("inputs/cf.main", "control:");
        case.push(&[]);
        case.site.write("master_files/all/srv/added", "v1");
        case.push(&[]);
        case.on(
            0,
            "truncate -s 60 $DSAU_ROOT/var/opt/dsau/cfengine/state/revisions/1/undo/1/log",
        );

        let output = case.cfrun(&["--rollback"]).text;
        assert!(output.contains("its journal is missing or incomplete"), "{output}");
    });
}
