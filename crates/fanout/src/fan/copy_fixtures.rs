//! Hosts with few programs, and a tree with every kind of entry, for the tests of copies.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use bstr::BString;
use tempfile::TempDir;

const COREUTILS: &str = "cat chcon chgrp chmod chown cp cut date dd head id ln mkdir mkfifo mktemp mv od readlink rm sha256sum stat \
    sync touch tr truncate";

/// A directory with the core utilities and the programs `also`.
pub fn programs(also: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let path = std::env::var_os("PATH").unwrap();
    for name in COREUTILS.split_whitespace().chain(also.split_whitespace()) {
        let mut places = std::env::split_paths(&path).map(|dir| dir.join(name));
        symlink(places.find(|file| file.exists()).unwrap(), dir.path().join(name)).unwrap();
    }
    dir
}

/// Runs a script in a directory and gives its output.
pub fn shell(dir: &Path, script: &str) -> BString {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", BString::from(output.stderr));
    output.stdout.into()
}

/// Makes `tree` in a directory.
pub fn odd_tree(dir: &Path) -> PathBuf {
    let script = r#"mkdir tree && cd tree
        long=$(printf %0200d 0) && mkdir -p empty "$long/$long" '.hidden dir' many
        for name in '*' '.[!.]*' '..?*' ' -x ' -- 'a\nb' "$(printf 'new\nline\377')" "it's \"\$(id)\"" "$long/$long/f" '.hidden dir/..f'; do
            printf %s "$name" >"./$name"
        done
        for n in $(seq 40); do echo "$n" >"many/$n$long"; done
        : >nothing && seq 300000 >big && truncate -s 3M holes && echo end >>holes
        ln -s 'no where' dangling && ln -s empty to-dir && ln -s -- '-x
' odd-link && mkfifo -m 640 pipe
        if [ "$(id -u)" = 0 ]; then chown -h 12345:54321 nothing dangling empty && chown daemon:bin big; fi
        chmod 4751 big && chmod 400 nothing && chmod 2750 empty && chmod 1777 many
        find . -exec touch -h -d @1000000000 {} + && touch -d @1100000000 big empty"#;
    shell(dir, script);
    dir.join("tree")
}

/// Names, types, modes, owners and contents below a directory; with `times`, those of all but links and pipes too.
pub fn listing(dir: &Path, times: bool) -> BString {
    let times = if times {
        r"\( -type f -o -type d \) -printf '%p %Ts\n'"
    } else {
        ""
    };
    let script = format!(
        r"find . -printf '%p %y %m %U %G %l\n' {times} | LC_ALL=C sort; find . -type f -exec sha256sum {{}} + | LC_ALL=C sort"
    );
    shell(dir, &script)
}

/// As [`crate::ssh::local`], but in `/bin/sh`: the account that runs the tests may have no login shell.
pub fn local_launch(command: &[std::ffi::OsString]) -> crate::ssh::Launch {
    let mut launch = crate::ssh::local(command);
    launch.argv[0] = "/bin/sh".into();
    launch
}
