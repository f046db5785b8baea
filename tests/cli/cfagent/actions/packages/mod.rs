//! `packages:` with the real apt, dnf and zypper and a local repository. Each test has package databases of its own.

mod services;
mod together;
mod upgrade;

use support::policy::PolicyFixture;

/// Runs a script after `machine.sh`, and returns what it prints. In it, `agent RULES [OPTION...]` runs the agent and
/// prints its exit status; `$control` has further lines of `control:`.
fn run(programs: &[&str], script: &str) -> Option<Transcript> {
    if !testkit::has(&[&["root"], programs].concat()) {
        return None;
    }
    let machine = support::project().join("tests/cli/cfagent/actions/packages/machine.sh");
    let script = format!("exec 2>&1\n. '{}'\n{script}\necho end", machine.display());
    let said = PolicyFixture::new().apart("-mpf", &script, &[], "")?;
    assert!(said.has("end"), "{}{}", said.out.join("\n"), said.err);
    Some(Transcript(said.out.join("\n")))
}

struct Transcript(String);

impl Transcript {
    /// Checks that these texts appear in this order.
    #[track_caller]
    fn has(&self, texts: &[&str]) {
        let mut rest = self.0.as_str();
        for text in texts {
            let found = rest.split_once(text);
            rest = found
                .unwrap_or_else(|| panic!("no {text:?} in its place:\n{}", self.0))
                .1;
        }
    }

    #[track_caller]
    fn lacks(&self, text: &str) {
        assert!(!self.0.contains(text), "{text:?} in:\n{}", self.0);
    }
}

/// The same script for each manager: `package NAME VERSION [needs|conflicts OTHER]`, `index` and `installed` are theirs.
fn with_each_manager(script: &str, check: impl Fn(&Transcript)) {
    for (setup, programs) in [
        ("use_apt", &["apt-get"][..]),
        ("use_rpm dnf", &["dnf", "rpmbuild", "createrepo_c"]),
        ("use_rpm zypper", &["zypper", "rpmbuild", "createrepo_c"]),
    ] {
        if let Some(transcript) = run(programs, &format!("echo {setup}; {setup}\n{script}")) {
            check(&transcript);
        }
    }
}

#[test]
fn installation_removes_nothing_unless_allowed() {
    let script = "package lib 1; package app 1 needs lib; package rival 1 conflicts lib; index
        agent 'app action=install'
        agent 'app action=install'
        agent 'rival action=install'; installed
        agent 'rival action=install allowremove=true' -n; installed
        agent 'rival action=install allowremove=true'; installed";
    with_each_manager(script, |said| {
        said.has(&[
            "Installed package app 1",
            "Installed package lib 1",
            "status 0\nstatus 0",
        ]);
        said.has(&["package rival: ", "status 1\ninstalled: app=1 lib=1"]);
        said.has(&["Need to install package rival 1", "installed: app=1 lib=1"]);
        said.has(&[
            "Need to remove package app",
            "Removed package app",
            "status 0\ninstalled: rival=1",
        ]);
    });
}

#[test]
fn versions_are_reached_or_the_rule_fails() {
    let script = "package tool 1; package tool 2; index
        agent 'tool action=install version=1-1'; installed
        agent 'tool action=install cmp=ge version=3'
        package tool 3; index
        agent 'tool action=upgrade cmp=lt version=3'; installed
        agent 'tool action=upgrade'";
    with_each_manager(script, |said| {
        said.has(&[
            "status 0\ninstalled: tool=1",
            "package tool: ",
            "status 1",
            "status 0\ninstalled: tool=3",
            "status 0",
        ]);
    });
}

#[test]
fn apt_names_what_it_would_remove_and_downgrades_on_request() {
    let script = "use_apt; package old 1; package old 2; package new 1 conflicts old; package other 1; index
        agent 'old action=install'
        agent 'old action=install cmp=lt version=2'; installed
        agent 'new action=install  other action=install  typo action=install' -n
        agent 'new action=install  other action=install  typo action=install'; installed
        agent 'new action=install  old action=remove'; installed";
    let Some(said) = run(&["apt-get"], script) else { return };
    let refusal = "package new: installing it would remove old; set allowremove=true";
    said.has(&[
        "installed: old=1",
        refusal,
        "Need to install package other 1-1",
        "Cannot predict the result for package typo",
    ]);
    said.has(&[
        "Unable to locate package typo",
        "status 1\ninstalled: old=1 other=1",
        "status 0\ninstalled: new=1 other=1",
    ]);
}

#[test]
fn apt_takes_no_name_for_a_pattern_or_a_removal() {
    let script = "use_apt; package python319 1; package lib2.0 1; package app 1; index
        agent 'lib2.0 action=install  app action=install'
        agent 'python3.9 action=install  app- action=install allowremove=true'; installed";
    let Some(said) = run(&["apt-get"], script) else { return };
    said.has(&[
        "package python3.9: not found",
        "package app-: not found",
        "status 1\ninstalled: app=1 lib2.0=1",
    ]);
}

/// The command is that of the wizard's example in earlier versions.
#[test]
fn stale_lists_and_locks_do_not_stop_apt() {
    let script = r#"use_apt; package tool 1; index; apt-get -qq update
        rm "$repo"/*.deb; package tool 2; package more 1; package last 1; index
        control='DPKGInstallCommand = ( "/usr/bin/env A=b /usr/bin/apt-get --yes install %s" )'
        agent 'tool action=install'; installed
        for step in 'more /var/lib/dpkg/lock-frontend' 'last /var/cache/apt/archives/lock'; do
            hold "${step#* }"
            agent "${step% *} action=install" | tee -a log | { grep -m 1 Waiting; kill "$holder"; cat; }
            control=
        done
        installed; grep 'Executing.*more' log"#;
    let Some(said) = run(&["apt-get", "python3"], script) else {
        return;
    };
    said.has(&[
        "Executing /usr/bin/apt-get update",
        "status 0\ninstalled: tool=2",
        "Waiting",
        "Waiting",
    ]);
    said.has(&[
        "installed: last=1 more=1 tool=2",
        "Executing /usr/bin/env A=b /usr/bin/apt-get --yes install more",
    ]);
}

#[test]
fn interrupted_dpkg_is_repaired() {
    let script = r#"use_apt; package tool 1
        deb killed 1 '' '[ -e /run/once ] || { touch /run/once; kill -9 $PPID; }'
        deb broken 1 '' 'echo "disk is full"; exit 1'; index
        dpkg -i "$repo/killed_1.deb" || :
        agent 'tool action=install'; installed
        agent 'broken action=install' | tail -n 3"#;
    let Some(said) = run(&["apt-get"], script) else { return };
    said.has(&[
        "Executing /usr/bin/dpkg --configure -a",
        "status 0\ninstalled: killed=1 tool=1",
    ]);
    said.has(&[
        "package broken: /usr/bin/apt-get exited with status 100: dpkg: error processing package broken",
        "status 1",
    ]);
}

#[test]
fn update_does_not_restart_the_cluster() {
    let script = r#"use_apt; deb corosync 1; deb lib 1 '' 'echo "suspended: $NEEDRESTART_SUSPEND"'; index
        agent 'corosync action=install  lib action=install'
        deb corosync 2; deb tool 1 'Depends: corosync (>= 2)'; index
        cp /bin/sleep pacemakerd; ./pacemakerd 600 & daemon=$!
        agent 'tool action=install'; installed
        kill $daemon; wait $daemon || :
        agent 'tool action=install'; installed"#;
    let Some(said) = run(&["apt-get"], script) else { return };
    said.has(&[
        "suspended: 1",
        "changing corosync would restart the running cluster",
        "installed: corosync=1 lib=1",
    ]);
    said.has(&["installed: corosync=2 lib=1 tool=1"]);
}

#[test]
fn rpm_tools_replace_no_package_and_need_a_readable_database() {
    for tool in ["dnf", "zypper"] {
        let script = format!(
            "use_rpm {tool}; package app 1; index; rpm -i \"$repo\"/noarch/app-1-1.noarch.rpm 2>/dev/null
            rpm_package next 1 'Obsoletes: app'; index
            agent 'next action=install'; installed
            rm /var/lib/rpm/*; echo damaged >/var/lib/rpm/rpmdb.sqlite
            agent 'app action=remove elsedefine=gone\nalerts: gone:: \"it is gone\"'"
        );
        let Some(said) = run(&[tool, "rpmbuild", "createrepo_c"], &script) else {
            continue;
        };
        said.has(&[
            "installing it would remove app",
            "installed: app=1",
            "cannot query the package database",
            "status 1",
        ]);
        said.lacks("it is gone");
    }
}

/// The wrapper refuses `--color`, as dnf5 before 5.2.13 does.
#[test]
fn dnf_needs_no_color_option() {
    let script = r#"use_rpm dnf; package lib 1; package app 1 needs lib; index
        echo color=always >>/etc/dnf/dnf.conf
        mv /usr/bin/dnf /usr/bin/dnf-real
        printf '#!/bin/sh\ncase "$*" in *--color*) exit 2 ;; esac\nTERM=xterm exec dnf-real "$@"\n' >/usr/bin/dnf
        chmod 755 /usr/bin/dnf
        agent 'app action=install' -n
        agent 'app action=install'; installed"#;
    let Some(said) = run(&["dnf", "rpmbuild", "createrepo_c"], script) else {
        return;
    };
    said.has(&["package lib 1-1", "status 0\n", "status 0\ninstalled: app=1 lib=1"]);
}

#[test]
fn zypper_waits_for_its_lock_and_a_dead_repository_is_no_failure() {
    let script = r#"use_rpm zypper; package app 1; index
        printf '[dead]\nbaseurl=file:///absent\nautorefresh=1\n' >/etc/zypp/repos.d/dead.repo
        sleep 600 & holder=$!
        echo $holder >/run/zypp.pid
        agent 'app action=install' | { grep -m 1 Waiting; kill $holder; cat; }; installed"#;
    let Some(said) = run(&["zypper", "rpmbuild", "createrepo_c"], script) else {
        return;
    };
    said.has(&[
        "Waiting",
        "despite an error: /usr/bin/zypper exited with status 106",
        "status 0\ninstalled: app=1",
    ]);
}
