//! From every kind of clone, the hosts get exactly the files of the commit with the uncommitted edits, or nothing changes.

use std::path::Path;

use super::checkouts::{commit, repository, sh};
use super::*;

enum Outcome {
    /// The golden files of `all`, as `NAME=CONTENT`.
    Pushed(&'static str),
    /// A part of the message.
    Refused(&'static str),
}
use Outcome::{Pushed, Refused};

/// A script that makes the site `c` beside `repo`, and what a push from there does.
type Row = (&'static str, Outcome);

/// All that a client is served below `master_files/all`. A directory appears only if it is empty.
fn golden_files(site: &Site) -> String {
    let entries = site
        .connect(0)
        .manifest(&site.path("master_files/all"), &all())
        .unwrap();
    let describe = |entry: &Entry| {
        let is_empty = !entries
            .iter()
            .any(|other| other.path.starts_with(format!("{}/", entry.path).as_bytes()));
        match entry.kind {
            Kind::File => {
                let content = site.get(0, &format!("master_files/all/{}", entry.path)).unwrap();
                Some(format!("{}={}", entry.path, content.trim()))
            }
            _ => is_empty.then(|| entry.path.to_string()),
        }
    };
    let is_of_git = |entry: &&Entry| entry.path.ends_with(b".gitignore") || entry.path.ends_with(b".gitmodules");
    let mut files = Vec::from_iter(
        entries[1..]
            .iter()
            .filter(|entry| !is_of_git(entry))
            .filter_map(describe),
    );
    files.sort();
    files.join(" ")
}

/// `setup` changes the repository before it gets the commit that says "two".
fn check(setup: &str, rows: &[Row]) {
    let site = Site::staged(1);
    let repo = repository(&site);
    let top = repo.parent().unwrap();
    fs::set_permissions(top, fs::Permissions::from_mode(0o755)).unwrap();
    sh(
        &repo,
        &format!("printf '*.plain\\n' >.gitignore; all=master_files/all; {setup}"),
    );
    commit(&repo, "two");
    for (script, outcome) in rows {
        sh(top, &format!("rm -rf c outer; all=c/master_files/all; {script}"));
        let before = (golden_files(&site), site.calls(0).len());
        let push = site.deploy(&top.join("c"), &[]);
        let message = String::from_utf8_lossy(&push.get_output().stderr).into_owned();
        let after = (golden_files(&site), site.calls(0).len());
        match outcome {
            Pushed(files) => assert_eq!(after, (files.to_string(), before.1 + 1), "{script}: {message}"),
            Refused(text) => {
                assert!(message.contains(text), "{script}: {message}");
                assert_eq!((after, push.get_output().status.code()), (before, Some(1)), "{script}");
            }
        }
    }
}

#[test]
fn full_shallow_sparse_and_partial_clones() {
    testkit::needs!("git");
    const WHOLE: Outcome = Pushed("etc/a=a link motd=two");
    #[rustfmt::skip]
    check("git config uploadpack.allowFilter true; mkdir $all/etc; echo a >$all/etc/a; ln -s motd $all/link", &[
        ("git clone -q repo c", WHOLE),
        ("git clone -q repo c; echo edit >$all/motd; echo b >$all/b; rm -r $all/etc", Pushed("b=b link motd=edit")),
        ("git clone -q --depth 1 file://$PWD/repo c", WHOLE),
        ("git clone -q --filter=blob:none file://$PWD/repo c", WHOLE),
        ("git clone -q --filter=tree:0 file://$PWD/repo c", WHOLE),
        ("git -C repo worktree add -q --detach ../c", WHOLE),
        ("git clone -q repo outer; cp -r outer c; rm -rf c/.git", WHOLE),
        ("git clone -q --sparse repo c; git -C c sparse-checkout set inputs master_files", WHOLE),
        ("git clone -q --sparse repo c; git -C c sparse-checkout set inputs", Refused("sparse checkout has left out master_files/")),
        ("git clone -q repo c; git -C c sparse-checkout set --no-cone '/*' '!etc/'", Refused("left out master_files/all/etc/a")),
        ("git clone -q repo c; git -C c update-index --assume-unchanged master_files/all/motd; rm $all/motd", Refused("left out")),
        ("git clone -q -n repo c; cp -r repo/inputs c", Refused("has not finished checking it out")),
        ("git clone -q -c core.autocrlf=true repo c", Refused("has CRLF line ends")),
        ("git -c core.autocrlf=true clone -q repo c; touch -d yesterday c/.gitignore; git -C c -c core.autocrlf=true status", Refused("has CRLF line ends")),
        ("git clone -q -c core.symlinks=false repo c", Refused("core.symlinks")),
        ("git clone -q repo c; git -C c config core.fileMode false; chmod +x $all/motd", Refused("core.fileMode")),
    ]);
}

#[test]
fn submodules() {
    testkit::needs!("git");
    let setup = "for name in inner tools; do
            git init -q ../$name; echo '*.key' >../$name/.gitignore; echo 1 >../$name/$name
            [ $name = inner ] || git -C ../tools submodule add -q $PWD/../inner lib
            git -C ../$name add -A; git -C ../$name commit -qm First
        done
        git submodule add -q $PWD/../tools $all/t";
    const WHOLE: Outcome = Pushed("motd=two t/lib/inner=1 t/tools=1");
    const EDITED: Outcome = Pushed("motd=two t/lib/inner=1 t/tools=2");
    #[rustfmt::skip]
    check(setup, &[
        ("git clone -q --recursive repo c", WHOLE),
        ("git clone -q repo c", Refused("the submodule master_files/all/t is not checked out")),
        ("git clone -q repo c; git -C c submodule -q update --init", Refused("master_files/all/t/lib is not checked out")),
        ("git clone -q --recursive repo c; git -C c submodule -q deinit --all", Refused("is not checked out")),
        ("git clone -q --recursive repo c; echo 2 >$all/t/tools", EDITED),
        ("git clone -q --recursive repo c; touch $all/t/a.key $all/t/lib/b.key", WHOLE),
        ("git clone -q --recursive repo c; echo 2 >$all/t/tools; git -C $all/t commit -qam Two", Refused("not at its recorded commit")),
        ("git clone -q --recursive repo c; echo 2 >$all/t/tools; git -C $all/t commit -qam Two; git -C c add -A", EDITED),
        ("git clone -q --recursive repo c; git -C $all/t sparse-checkout set --no-cone '/*' '!/tools'", Refused("left out master_files/all/t/tools")),
        ("git clone -q --recursive repo c; rm -rf c/.git/modules", Refused("not a git repository")),
        ("git clone -q --recursive repo c; git clone -q inner $all/u; touch $all/u/a.key", Pushed("motd=two t/lib/inner=1 t/tools=1 u/inner=1")),
    ]);
}

#[test]
fn large_files() {
    testkit::needs!("git", "git-lfs");
    const WHOLE: Outcome = Pushed("geo.db=real motd=two");
    const POINTER: Outcome = Refused("the filter 'lfs' has not produced the content of master_files/all/geo.db");
    #[rustfmt::skip]
    check("git lfs install --local; git lfs track '*.db'; echo real >$all/geo.db", &[
        ("GIT_LFS_SKIP_SMUDGE=1 git clone -q repo c", POINTER),
        ("GIT_LFS_SKIP_SMUDGE=1 git clone -q repo c; cd c; git lfs install --local; git lfs pull", WHOLE),
        ("GIT_CONFIG_NOSYSTEM=1 HOME=$PWD git clone -q repo c", POINTER),
        ("cp -a repo c; rm $all/geo.db", POINTER),
        ("cp -a repo c; git -C c rm -q master_files/all/geo.db", Pushed("motd=two")),
        ("cp -a repo c; echo edit >$all/geo.db", Pushed("geo.db=edit motd=two")),
    ]);
}

#[test]
fn encrypted_files() {
    testkit::needs!("git", "git-crypt");
    let setup = "git-crypt init; git-crypt export-key ../key; echo '*.env filter=git-crypt' >.gitattributes; echo secret >$all/a.env";
    #[rustfmt::skip]
    check(setup, &[
        ("git clone -q repo c", Refused("git-crypt unlock")),
        ("git clone -q repo c; cd c; git-crypt unlock ../key", Pushed("a.env=secret motd=two")),
    ]);
}

#[test]
fn other_filters() {
    testkit::needs!("git");
    const STORED: Outcome = Refused("the filter 'up' has not produced");
    #[rustfmt::skip]
    check("git config filter.up.clean 'tr a-z A-Z'; echo '*.up filter=up' >.gitattributes; echo text >$all/a.up", &[
        ("git clone -q -c filter.up.smudge='tr A-Z a-z' -c filter.up.clean='tr a-z A-Z' repo c", Pushed("a.up=text motd=two")),
        ("git clone -q repo c", STORED),
        ("git clone -q repo c; git -C c config filter.up.smudge 'tr A-Z a-z'", STORED),
        ("git clone -q -c filter.up.smudge=false repo c", STORED),
        ("git clone -q repo c; git -C c config filter.up.smudge cat", Pushed("a.up=TEXT motd=two")),
    ]);
}

/// Makes `c` a link to the site in a subdirectory of the repository `outer`.
macro_rules! in_subdirectory {
    ($script:literal) => {
        concat!(
            "git init -q outer; git clone -q repo outer/site; rm -rf outer/site/.git; mv outer/site/.gitignore outer
            ln -s outer/site c; echo secret >$all/db.plain; cd outer; ",
            $script
        )
    };
}

#[test]
fn ignored_files_stay_behind_or_git_says_why_not() {
    testkit::needs!("git");
    const WHOLE: Outcome = Pushed("motd=two");
    #[rustfmt::skip]
    check("", &[
        ("git clone -q repo c; mkdir -p $all/d/e; touch $all/a.plain $all/d/e/b.plain", WHOLE),
        ("git clone -q repo c; touch $all/a.plain; echo junk >c/.git/HEAD", Refused("not a git repository")),
        ("git clone -q repo c; touch $all/a.plain; echo junk >c/.git/index", Refused("index")),
        ("git clone -q repo outer; git -C outer worktree add -q ../c; rm -rf outer", Refused("not a git repository")),
        (in_subdirectory!("git add -A; git commit -qm Site"), WHOLE),
        (in_subdirectory!("echo junk >.git/HEAD"), Refused("not a git repository")),
        (in_subdirectory!("true"), WHOLE),
        (in_subdirectory!("mkdir doc; touch doc/a; git add -A; git commit -qm Site; git sparse-checkout set site"), WHOLE),
        (in_subdirectory!("echo cfagent.conf >>.gitignore; git add -A; git commit -qm Site"), Refused("cfagent.conf")),
        // A site that the repository ignores as a whole is no checkout.
        (in_subdirectory!("echo site >.gitignore"), Pushed("db.plain=secret motd=two")),
    ]);
}

#[test]
fn clones_of_another_user() {
    testkit::needs!("root", "git");
    const WHOLE: Outcome = Pushed("motd=two");
    #[rustfmt::skip]
    check("", &[
        ("git clone -q repo c; touch $all/a.plain; chown -R 4242 c", WHOLE),
        ("git clone -q repo c; touch $all/a.plain; chown -R 4242 c; chown root c", WHOLE),
        ("git clone -q repo c; chown -R 4242 c; mkdir -m 700 $all/d.plain", WHOLE),
        ("git clone -q repo c; chown -R 4242 c; mkdir -m 700 $all/d; touch $all/d/a.plain", Refused("could not open directory")),
        (in_subdirectory!("git add -A; git commit -qm Site; chown -R 4242 .; chmod 600 .gitignore; chown 0 .gitignore"), Refused("unable to access")),
        (in_subdirectory!("git add -A; git commit -qm Site; chown -R 4242 .git; chmod 700 ."), Refused("git ran as user 4242")),
    ]);
}

fn incomplete_clone(repo: &Path) -> PathBuf {
    sh(
        repo,
        "git clone -q --sparse . ../c; git -C ../c sparse-checkout set inputs",
    );
    repo.with_file_name("c")
}

#[test]
fn rollback_after_a_refused_checkout_changes_no_host() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let repo = repository(&site);
    commit(&repo, "two");
    site.deploy(&repo, &[]).success();
    site.deploy(&incomplete_clone(&repo), &["--no-check", "--allow-deletions"])
        .code(1);
    site.cfrun(&["--rollback"]).code(1);
    assert_eq!(site.motds(), ["two"]);
}

#[test]
fn only_a_checkout_needs_git() {
    testkit::needs!("git");
    let site = Site::staged(1);
    let repo = repository(&site);
    let without_git = |args: &[&str]| {
        Command::from_std(site.command(args))
            .env("PATH", "/nonexistent")
            .assert()
    };
    without_git(&["--from", repo.to_str().unwrap()])
        .code(1)
        .stderr(contains("install git"));
    without_git(&["--check", incomplete_clone(&repo).to_str().unwrap()]).success();
}

#[test]
fn incomplete_working_tree_is_pushed_with_a_warning() {
    testkit::needs!("git");
    let site = Site::staged(1);
    site.write("master_files/all/gone", "x");
    site.write("master_files/all/a.plain", "ignored");
    let script = "git init -q; echo '*.plain' >.gitignore; git add -A; git commit -qm First
        git sparse-checkout set --no-cone '/*' '!gone'";
    sh(&site.path(""), script);
    site.cfrun(&[])
        .success()
        .stderr(contains("warning: the working tree is incomplete: a sparse checkout"));
    assert_eq!(golden_files(&site), "a.plain=ignored motd=one");
}
