//! Shell completions. They are generated from the same tables as `--help`.

use std::process::Command;

use crate::harness::run;

fn completion(shell: &str, tool: &str) -> String {
    run(Command::new(env!("CARGO_BIN_EXE_dsau")).args(["--completion", shell, tool]))
}

#[test]
fn completions_have_every_option() {
    let mut wrong = Vec::new();
    for tool in dsau::tools::all() {
        let texts = ["bash", "zsh", "fish"].map(|shell| (shell, completion(shell, tool.name)));
        let command = tool.command();
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            for (shell, text) in &texts {
                let words: Vec<&str> = text
                    .split(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '_'))
                    .collect();
                let (long, short) = match *shell {
                    "fish" => (arg.get_long().map(String::from), arg.get_short().map(String::from)),
                    _ => (
                        arg.get_long().map(|long| format!("--{long}")),
                        arg.get_short().map(|short| format!("-{short}")),
                    ),
                };
                for option in long.iter().chain(&short) {
                    // fish: '-s f -l file'
                    let there = match *shell {
                        "fish" if option.len() == 1 => text.contains(&format!(" -s {option} ")),
                        "fish" => text.contains(&format!(" -l {option} ")),
                        _ => words.contains(&option.as_str()),
                    };
                    if !there {
                        wrong.push(format!("{} in {shell}: {option} is missing", tool.name));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn shells_accept_the_completions() {
    testkit::needs!("bash", "zsh", "fish");
    let dir = tempfile::tempdir().unwrap();
    for tool in dsau::tools::all() {
        for shell in ["bash", "zsh", "fish"] {
            let file = dir.path().join(shell);
            std::fs::write(&file, completion(shell, tool.name)).unwrap();
            run(Command::new(shell).arg("-n").arg(&file));
        }
    }
}

#[test]
fn bash_completes_an_option_of_cexec() {
    testkit::needs!("bash");
    let script = format!(
        "{}\nCOMP_WORDS=(cexec --regr) COMP_CWORD=1\n_cexec cexec --regr cexec\necho \"${{COMPREPLY[@]}}\"",
        completion("bash", "cexec")
    );
    assert_eq!(run(Command::new("bash").args(["-c", &script])).trim(), "--regroup");
}

#[test]
fn bash_completes_the_last_host_of_a_list() {
    testkit::needs!("bash");
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    for (file, text) in [
        (
            "var/opt/dsau/cfengine_master/inputs/cfrun.hosts",
            "domain=x.org\nclient1\nclient2\nweb9\n",
        ),
        ("etc/dsau/groups.d/own.groups", "web: web9\n"),
        (
            "opt/dsau/share/cfengine/templates/cf.main.template",
            "## Example motd: a file\n#copy:\n",
        ),
    ] {
        std::fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        std::fs::write(root.join(file), text).unwrap();
    }
    for tool in ["chosts", "csync_wizard"] {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_dsau"), root.join(tool)).unwrap();
    }
    // The second column is what readline takes for the word.
    for (line, word, found) in [
        ("cexec -w cl", "cl", "client1.x.org client2.x.org"),
        ("cexec -w web9,client2", "web9,client2", "web9,client2.x.org"),
        ("cexec -x @w", "@w", "@web"),
        ("cexec --hosts=we", "we", "web9.x.org"),
        ("cexec --regr", "--regr", "--regroup"),
        ("cfrun web9,cl", "web9,cl", "web9,client1.x.org web9,client2.x.org"),
        ("cfrun --prev", "--prev", "--preview"),
        ("csync_wizard --enable m", "m", "motd"),
    ] {
        let tool = line.split(' ').next().unwrap();
        let script = format!(
            "{}\nCOMP_LINE=$1 COMP_POINT=${{#1}} COMP_WORDS=($1) COMP_CWORD=1\n_{tool}_values {tool} \"$2\" {tool}\necho \"${{COMPREPLY[@]}}\"",
            completion("bash", tool)
        );
        let path = format!("{}:{}", root.display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-c", &script, "bash", line, word])
            .env("PATH", path)
            .env("DSAU_ROOT", root);
        assert_eq!(run(&mut bash).trim(), found, "{line}");
    }
}

#[test]
fn unknown_shell_or_tool_is_an_error() {
    for (args, said) in [
        (
            &["--completion", "tcsh", "cexec"][..],
            "[possible values: bash, zsh, fish]",
        ),
        (&["--completion", "bash", "frobnicate"], "unknown tool 'frobnicate'"),
        (&["--completion", "bash"], "required arguments were not provided"),
        (&["--completion", "bash", "cexec", "ccp"], "--completion takes one tool"),
    ] {
        let out = Command::new(env!("CARGO_BIN_EXE_dsau")).args(args).output().unwrap();
        assert_eq!(out.status.code(), Some(2));
        let err = String::from_utf8_lossy(&out.stderr).into_owned();
        assert!(err.contains(said), "{err}");
    }
}
