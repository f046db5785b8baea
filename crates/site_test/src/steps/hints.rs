//! Says when the test itself may be the cause of a failure, and names the remedy.

use crate::report::Failure;
use crate::subject::folded_paths;

/// The signs of each cause, in lower case and separated by `|`, with its hint.
const CAUSES: [(&str, &str); 6] = [
    (
        "name resolution|resolve host|resolving '|resolve '|name or service not known|no such host|getaddrinfo|host not found|\
         no route to host|network is unreachable|host is unreachable",
        "a test has no DNS and no way out; --allow HOST:PORT opens one, and a rule under !dsau_test:: is left out",
    ),
    (
        "cannot assign requested address|address family not supported",
        "a test host has no IPv6, and another address unless addresses in tests/cftest.toml gives it its own",
    ),
    (
        "ping_group_range",
        "a container lacks the high group IDs; a file in tests/stand-ins can leave this setting out",
    ),
    (
        "no such service is installed|status 127|command not found",
        "the image is minimal; what real hosts have from the start needs a rule of packages:, or tests/prepare.sh",
    ),
    (
        "chown: |setresuid|setresgid|setgroups",
        "a user or group ID above 65,535 that no rule names needs ids in tests/cftest.toml",
    ),
    (
        "operation not permitted|operation not supported|read-only file system|no such device|resource busy|inappropriate ioctl|\
         function not implemented|/dev/|/proc/sys|/sys/|/lib/modules|/boot/|/nice|/oom_adjust|/limits|/ioprio|/setscheduler|/cpuaffinity|\
         /capabilities|/namespace|/apparmor|/cgroup|unknown device type|\
         asserts failed|mount: |losetup: |sysctl: |hostnamectl|timedatectl",
        "if this needs a real machine, put the rule under !dsau_test::",
    ),
];

/// What programs say about a secret that has the wrong form or value.
const SECRET_SIGNS: &str =
    "password|authenticat|unauthorized|credential|token|secret|key|certificate|pem|ssl|tls|format|decod";

/// `random_secrets` are the encrypted files of the host that have random stand-ins.
pub(crate) fn explain(failure: &mut Failure, random_secrets: &[&String]) {
    if failure.hint.is_some() {
        return;
    }
    let text = format!("{}\n{}", failure.message, failure.output.join("\n"))
        .to_lowercase()
        .replace("/dev/null", "")
        .replace("/dev/tcp", "");
    let has_any = |signs: &str| signs.split('|').any(|sign| text.contains(sign));

    let cause = CAUSES.iter().find(|(signs, _)| has_any(signs));
    let mut hints = Vec::from_iter(cause.map(|(_, hint)| (*hint).to_string()));
    let is_named = |path: &&String| {
        has_any(
            &path
                .rsplit('/')
                .next()
                .unwrap_or(path)
                .trim_end_matches(".age")
                .to_lowercase(),
        )
    };
    if !random_secrets.is_empty() && (has_any(SECRET_SIGNS) || random_secrets.iter().any(is_named)) {
        let files = folded_paths(random_secrets);
        hints.push(format!(
            "the test has random text for {files}; a file in tests/stand-ins replaces it"
        ));
    }
    failure.hint = (!hints.is_empty()).then(|| hints.join("; or "));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_causes_in_the_test_get_a_hint() {
        let secret = "master_files/web/etc/licence.age".to_string();
        for (output, expected) in [
            ("curl: (6) Could not resolve host: example.com", Some("--allow")),
            (
                "swapon: /swapfile: swapon failed: Operation not permitted",
                Some("real machine"),
            ),
            (
                "Main process exited, code=exited, status=211/IOPRIO",
                Some("real machine"),
            ),
            (
                "bind() to 192.0.2.7:80 failed (99: Cannot assign requested address)",
                Some("addresses"),
            ),
            ("Service cron: no such service is installed", Some("minimal")),
            ("/etc/licence has expired", Some("tests/stand-ins")),
            ("FATAL: password authentication failed", Some("tests/stand-ins")),
            ("nginx -t >/dev/null: unknown directive", None),
        ] {
            let mut failure = Failure::new(output);
            explain(&mut failure, &[&secret]);
            assert_eq!(failure.hint.is_some(), expected.is_some(), "{output}");
            assert!(
                failure.hint.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{output}"
            );
        }
    }
}
