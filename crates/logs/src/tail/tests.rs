mod failover;

use std::fs::{self, File};
use std::io::Write;

use bstr::ByteSlice;
use proptest::prelude::*;

use super::*;
use crate::export::{Field, MAX_MESSAGE, Parser};
use crate::settings::TextLogSetting;

/// A host with the log directory `logs`, and a server that reads its spool.
struct Host {
    root: tempfile::TempDir,
    settings: Settings,
    tailer: Option<Tailer>,
    reader: spool::Reader,
    lines: Vec<String>,
    losses: usize,
}

impl Host {
    fn new(pattern: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("logs")).unwrap();
        let path = root.path().join(pattern);
        Host {
            settings: Settings {
                text_logs: vec![TextLogSetting { path, from_end: false }],
                ..Settings::default()
            },
            tailer: None,
            reader: spool::Reader::new(&Paths::under(root.path()).at(spool::DIR), None),
            lines: Vec::new(),
            losses: 0,
            root,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("logs").join(name)
    }

    fn append(&self, name: &str, text: &str) {
        let file = File::options().append(true).create(true).open(self.path(name));
        file.unwrap().write_all(text.as_bytes()).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn compress(&self, name: &str) {
        let file = File::create(self.path(&format!("{name}.gz"))).unwrap();
        let mut encoder = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
        encoder.write_all(&fs::read(self.path(name)).unwrap()).unwrap();
        encoder.finish().unwrap();
        fs::remove_file(self.path(name)).unwrap();
    }

    /// Starts clog_tail if it is not running, and collects all that it has.
    fn collect(&mut self) {
        let paths = Paths::under(self.root.path());
        let tailer = self.tailer.get_or_insert_with(|| Tailer::new(&paths).unwrap());
        while tailer.poll(&self.settings).unwrap() {}
        tailer.commit().unwrap();
        while let lines @ [_, ..] = &self.reader.read().unwrap()[..] {
            for line in lines {
                let mut parser = Parser::default();
                let entry = parser.next(&mut &line.fields[..]).unwrap();
                if entry.get(Field::Loss).is_empty() {
                    self.lines.push(entry.get(Field::Message).to_str().unwrap().to_string());
                } else {
                    self.losses += 1;
                }
            }
        }
    }

    /// Lets the time pass for which deleted files stay open.
    fn wait(&mut self) {
        for file in self.tailer.iter_mut().flat_map(|tailer| &mut tailer.files) {
            file.changed = Instant::now().checked_sub(Duration::from_secs(11)).unwrap();
            file.unfinished_due -= Duration::from_secs(11);
        }
        self.collect();
        self.collect();
    }

    fn problems(&self) -> String {
        self.tailer.as_ref().unwrap().report.problems.join("\n")
    }
}

#[test]
fn last_line_without_line_feed_arrives_once() {
    let mut host = Host::new("logs");
    for part in ["out of ", "memory"] {
        host.append("a.log", part);
        host.collect();
        host.tailer = None;
    }
    host.collect();
    assert!(host.lines.is_empty());
    host.wait();
    assert_eq!(host.lines, ["out of memory"]);
    host.tailer = None;
    host.collect();
    host.append("a.log", &format!("{}buffer", "\n".repeat(4090)));
    host.collect();
    host.wait();
    host.append("a.log", "ed\n");
    host.collect();
    assert_eq!(host.lines, ["out of memory", "buffered"]);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    Collect,
    Wait,
    Kill,
    /// Killed after it has read, before its commit.
    KillWhileReading,
    Rename,
    CopyTruncate,
    Compress,
    LongerCopy,
    Overwrite,
    Delete,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]
    #[test]
    fn each_line_arrives_once_or_its_loss_is_reported(
        steps in prop::collection::vec(prop::sample::select(&[
            Step::Write, Step::Collect, Step::Collect, Step::Wait, Step::Kill, Step::KillWhileReading, Step::Rename,
            Step::CopyTruncate, Step::Compress, Step::LongerCopy, Step::Overwrite, Step::Delete,
        ][..]), 1..25),
        banner in prop::sample::select(&[0, 300][..]),
        pattern in prop::sample::select(&["logs", "logs/*"][..]),
    ) {
        let mut host = Host::new(pattern);
        let (log, banner) = (host.path("app.log"), "=".repeat(banner) + "\n");
        host.append("app.log", &format!("{banner}line 0\n"));
        host.collect();
        let (mut plain, mut at_risk) = (Vec::new(), 0);
        for (number, step) in (1..).zip(&steps) {
            let (rotated, line) = (format!("app.log.{number}"), format!("line {number}\n"));
            if matches!(step, Step::Overwrite | Step::Delete) {
                // Nothing can tell of a file that came and went unseen, so this one is seen; its last line is not.
                let was_running = host.tailer.is_some();
                host.append("app.log", &format!("seen {number}\n"));
                host.collect();
                host.tailer.take_if(|_| !was_running);
                host.append("app.log", &format!("risky {number}\n"));
                at_risk += 1;
            }
            match step {
                Step::Write => {}
                Step::Collect => host.collect(),
                Step::Wait => host.wait(),
                Step::Kill => host.tailer = None,
                Step::KillWhileReading => if let Some(mut tailer) = host.tailer.take() {
                    tailer.poll(&host.settings).unwrap();
                    tailer.spool.sync().unwrap();
                },
                Step::Rename => host.rename("app.log", &rotated),
                Step::CopyTruncate => drop(fs::copy(&log, host.path(&rotated)).and_then(|_| File::create(&log)).unwrap()),
                Step::Compress => plain.drain(..).for_each(|name: String| host.compress(&name)),
                Step::LongerCopy => {
                    fs::copy(&log, host.path(".new")).unwrap();
                    host.rename(".new", "app.log");
                }
                Step::Overwrite => drop(File::create(&log).unwrap()),
                Step::Delete => fs::remove_file(&log).unwrap(),
            }
            if matches!(step, Step::Rename | Step::CopyTruncate) {
                plain.push(rotated);
            }
            if !log.metadata().is_ok_and(|file| file.len() > 0) {
                host.append("app.log", &banner);
            }
            host.append("app.log", &line);
        }
        host.collect();
        host.wait();
        let count = |line: &str| host.lines.iter().filter(|found| *found == line).count();
        for number in 0..=steps.len() {
            prop_assert_eq!(count(&format!("line {number}")), 1, "line {}: {:?}", number, &host.lines);
        }
        let risky: Vec<&String> = host.lines.iter().filter(|line| line.starts_with("risky ")).collect();
        prop_assert!(risky.iter().all(|line| count(line) == 1));
        prop_assert!(risky.len() + host.losses >= at_risk, "unreported loss: {:?}", &host.lines);
        prop_assert!(host.losses <= at_risk, "false alarm");
        let is_whole = |line: &String| ["line ", "risky ", "seen "].iter().any(|word| line.starts_with(word)) || line == banner.trim();
        prop_assert!(host.lines.iter().all(is_whole));
    }
}

#[test]
fn lines_read_between_copy_and_truncation_are_not_doubled() {
    let mut host = Host::new("logs");
    host.append("app.log", "one\n");
    host.collect();
    fs::copy(host.path("app.log"), host.path("app.log.1")).unwrap();
    host.append("app.log", "two\n");
    host.collect();
    fs::write(host.path("app.log"), "three\n").unwrap();
    host.collect();
    host.compress("app.log.1");
    host.collect();
    assert_eq!((host.lines.join(" "), host.losses), ("one two three".into(), 0));
}

#[test]
fn log_that_is_replaced_before_its_first_line_is_read_once() {
    let mut host = Host::new("logs");
    host.append("app.log", "");
    host.collect();
    host.append("app.log", "one\n");
    fs::copy(host.path("app.log"), host.path(".new")).unwrap();
    host.rename(".new", "app.log");
    host.collect();
    assert_eq!(host.lines, ["one"]);
}

#[test]
fn start_beside_a_copy_that_will_replace_the_log_doubles_nothing() {
    let mut host = Host::new("logs");
    host.append("app.log", "one\n");
    host.collect();
    host.tailer = None;
    host.rename("app.log", "../app.log");
    host.append("app.log", "one\ntwo\n");
    host.append(".new", "one\ntwo\n");
    host.collect();
    host.rename(".new", "app.log");
    host.append("app.log", "three\n");
    host.collect();
    assert_eq!(host.lines, ["one", "two", "three"]);
}

#[test]
fn start_in_the_middle_of_a_rotation_doubles_nothing() {
    for is_compressing in [false, true] {
        let mut host = Host::new("logs");
        host.append("app.log", "one\n");
        host.collect();
        host.tailer = None;
        let log = host.path("app.log");
        let rotation = host.path("app.log.1");
        host.append("app.log", "two\n");
        fs::copy(&log, host.path(".new")).unwrap();
        host.rename(".new", "app.log");
        fs::copy(&log, &rotation).unwrap();
        if is_compressing {
            host.compress("app.log.1");
            fs::copy(&log, &rotation).unwrap();
            File::create(&log).unwrap();
        }
        host.collect();
        File::create(&log).unwrap();
        host.append("app.log", "three\n");
        host.collect();
        assert_eq!(host.lines, ["one", "two", "three"], "{is_compressing}");
    }
}

#[test]
fn compressed_copy_in_a_reused_inode_doubles_nothing() {
    let mut host = started();
    host.tailer = None;
    host.after("echo two >>app.log; cp app.log app.log.1; mv app.log app.log.1.gz; gzip <app.log.1 >app.log.1.gz; touch app.log");
    host.after("rm app.log.1; echo three >>app.log");
    host.wait();
    assert_eq!((host.lines.join(" "), host.losses), ("one two three".into(), 0));
}

#[test]
fn log_that_is_rewritten_with_more_lines_continues() {
    let mut host = Host::new("logs");
    for text in ["one\ntwo\n", "", "one\n", "one\ntwo\nthree\n"] {
        fs::write(host.path("app.log"), text).unwrap();
        host.collect();
    }
    assert_eq!((host.lines.join(" "), host.losses), ("one two three".into(), 0));
}

#[test]
fn job_that_prints_the_same_lines_again_is_collected() {
    let mut host = Host::new("logs");
    host.append("app.log", "done\n");
    host.collect();
    let emptied = File::create(host.path("app.log")).unwrap();
    emptied
        .set_modified(SystemTime::now() - Duration::from_secs(2))
        .unwrap();
    host.collect();
    host.append("app.log", "done\n");
    host.collect();
    assert_eq!(host.lines.join(" "), "done done");
}

#[test]
fn job_that_removes_its_log_and_prints_the_same_lines_is_collected() {
    let mut host = Host::new("logs");
    host.append("app.log", "done\n");
    let old = File::open(host.path("app.log")).unwrap();
    old.set_modified(SystemTime::now() - Duration::from_secs(2)).unwrap();
    host.collect();
    fs::remove_file(host.path("app.log")).unwrap();
    host.collect();
    host.tailer.as_mut().unwrap().files[0].deleted = Instant::now().checked_sub(Duration::from_secs(2));
    host.append("app.log", "done\n");
    host.collect();
    assert_eq!(host.lines.join(" "), "done done");
}

#[test]
fn quiet_log_stays_open_after_its_rotation() {
    let mut host = Host::new("logs");
    host.append("app.log", "one\n");
    host.collect();
    host.tailer.as_mut().unwrap().files[0].changed = Instant::now().checked_sub(Duration::from_secs(301)).unwrap();
    host.rename("app.log", "../app.log.1");
    host.collect();
    host.append("../app.log.1", "two\n");
    fs::remove_file(host.path("../app.log.1")).unwrap();
    host.collect();
    assert_eq!(host.lines.join(" "), "one two");
}

#[test]
fn overwritten_log_is_reported_only_if_it_was_busy() {
    let mut host = Host::new("logs");
    host.append("app.log", "one\n");
    host.collect();
    host.wait();
    for (text, losses) in [("two\n", 0), ("three\n", 1)] {
        fs::write(host.path("app.log"), text).unwrap();
        host.collect();
        assert_eq!(host.losses, losses);
    }
    assert_eq!(host.lines.join(" "), "one two three");
}

#[test]
fn old_rotations_are_not_read_but_late_lines_are() {
    let mut host = Host::new("logs/*");
    host.append("app.log.1", "old\n");
    host.append("app.log", "one\n");
    host.collect();
    host.rename("app.log.1", "app.log.2");
    host.compress("app.log.2");
    host.rename("app.log", "app.log.1");
    host.collect();
    host.append("app.log", "two\n");
    host.collect();
    host.append("app.log.1", "late\n");
    host.collect();
    assert_eq!((host.lines.join(" "), host.losses), ("one two late".into(), 0));
}

/// A host that has collected the line `one` of app.log.
fn started() -> Host {
    let mut host = Host::new("logs");
    host.append("app.log", "one\n");
    host.collect();
    host
}

impl Host {
    /// Runs a shell line in the log directory. `old FILE` dates a file back.
    fn shell(&self, line: &str) {
        let line = format!("set -e; old() {{ touch -d '1 hour ago' $1; }}; {line}");
        let status = std::process::Command::new("sh")
            .args(["-c", &line])
            .current_dir(self.path(""))
            .status();
        assert!(status.unwrap().success(), "{line}");
    }

    fn after(&mut self, line: &str) {
        self.shell(line);
        self.collect();
    }

    /// Takes steps that are separated by `|`, and then waits.
    fn run(&mut self, steps: &str) {
        for step in steps.split('|').map(str::trim) {
            match step {
                "wait" => self.wait(),
                "stop" => self.tailer = None,
                line => self.after(line),
            }
        }
        self.wait();
    }
}

#[test]
fn content_is_read_once_wherever_it_turns_up() {
    for steps in [
        "cp app.log app.log.2026 | echo two >>app.log | mv app.log app.log.1; gzip app.log.1; touch app.log | wait",
        "mv app.log app.log.1; gzip app.log.1; echo two >app.log | wait | gunzip -k app.log.1.gz",
        "cp app.log app-2026.log | echo two >app.log",
        "mv app.log app.1.log; echo two >app.log | : | mv app.1.log app.2.log; gzip app.2.log | wait",
        "mv app.log app.log.1; gzip <app.log.1 >app.log.1.gz; truncate -s -9 app.log.1.gz; echo two >app.log | : | stop \
         | mv app.log.1.gz app.log.2.gz; rm app.log.1",
        "echo zero >web.log.1; old web.log.1; echo two >web.log",
        "mkdir old; mv app.log old; touch app.log | : | stop | : | mv old/app.log old/app.log.2; echo two >>old/app.log.2",
        "cd ..; cp -a logs new; mv logs old; ln -s new logs; echo two >>logs/app.log",
        "cd ..; mv logs r1; mkdir r2; ln -s r2 logs; touch r2/app.log | : | stop | : | cd ..; ln -sfn r1 logs; echo two >>r1/app.log",
        "stop | echo two >job-2026.log; gzip *.log | : | stop",
        "mv app.log app.log.1; touch app.log | : | stop | echo two >>app.log; mv app.log app-2026.log; touch app.log",
    ] {
        let mut host = started();
        host.run(steps);
        assert_eq!((host.lines.join(" "), host.losses), ("one two".into(), 0), "{steps}");
    }
}

/// A host whose logrotate has this `olddir`, and the directory `logs/old`.
fn started_with_olddir(olddir: &str) -> Host {
    let mut host = started();
    host.after(&format!(
        "mkdir -p old ../etc/logrotate.d; echo zero >old/app.log.0; old old/*; echo \"  olddir {olddir}\" >../etc/logrotate.d/app"
    ));
    host
}

#[test]
fn copy_is_found_in_the_olddir() {
    let unread_line = "echo two >>app.log; cp app.log old/app.log.1";
    let line_after_copy = "cp app.log old/app.log.1; echo two >>app.log";
    for (olddir, copy, is_read, compress) in [
        ("old", unread_line, false, ":"),
        ("$PWD/old/", unread_line, false, "gzip"),
        ("old", line_after_copy, true, ":"),
        ("old", line_after_copy, true, "gzip"),
    ] {
        let mut host = started_with_olddir(olddir);
        host.shell(copy);
        if is_read {
            host.collect();
        }
        host.after(&format!("echo three >app.log; {compress} old/app.log.1"));
        host.after("gzip -qf old/app.log.1 || :");
        host.wait();
        let result = (host.lines.join(" "), host.losses);
        assert_eq!(result, ("one two three".into(), 0), "{copy}; {compress}");
    }
}

#[test]
fn olddir_hides_no_loss() {
    for steps in [
        "echo two >app.log",
        "cp app.log old/app.log.1; old old/app.log.1; echo two >app.log",
        "cp app.log old/app.log.2; touch -d '5 seconds ago' old/app.log.2; echo lost >old/app.log.1; echo two >app.log",
    ] {
        let mut host = started_with_olddir("old");
        host.after(steps);
        assert_eq!((host.lines.join(" "), host.losses), ("one two".into(), 1), "{steps}");
    }
}

#[test]
fn file_of_another_user_is_no_copy() {
    testkit::needs!("root");
    let mut host = started_with_olddir("old");
    host.after("printf 'one\\nsecret\\n' >old/app.log.1; chown 1 old/app.log.1; echo two >app.log");
    assert_eq!(host.lines, ["one", "two"]);
}

#[test]
fn rotation_that_is_compressed_in_a_followed_directory_is_not_repeated() {
    for steps in [
        "mv a/app.log b/app.log.1; gzip b/app.log.1; echo two >a/app.log",
        "mv a/app.log b/app.log.1; echo two >a/app.log | : | stop | mv b/app.log.1 b/app.log.2; gzip b/app.log.2",
    ] {
        let mut host = Host::new("logs/*");
        host.after("mkdir a b; touch b/other.log; echo one >a/app.log");
        host.run(steps);
        assert_eq!((host.lines.join(" "), host.losses), ("one two".into(), 0), "{steps}");
    }
}

#[test]
fn log_continues_after_an_edit_with_a_backup() {
    for pattern in ["logs", "logs/*"] {
        for steps in [
            "sed -i.bak '$a 201' app.log",
            "echo 201 >>app.log; sed -i.bak s/x/y/ app.log",
            "stop | sed -i~ '$a 201' app.log",
        ] {
            let mut host = Host::new(pattern);
            host.after("seq 200 >app.log");
            host.run(&format!("{steps} | echo 202 >>app.log"));
            assert_eq!((host.lines.len(), host.losses), (202, 0), "{pattern}: {steps}");
        }
    }
}

#[test]
fn equal_lines_beside_a_backup_are_read() {
    let mut host = started();
    host.after("mv app.log app.log.old; echo one >app.log");
    assert_eq!(host.lines, ["one", "one"]);

    let mut host = Host::new("logs");
    host.after("seq 200 >app.log");
    host.after("mv app.log app.log.old; sleep 0.05; seq 200 >app.log");
    assert_eq!(host.lines.len(), 400);
}

#[test]
fn rotations_that_begin_with_zero_bytes_are_no_copies() {
    for compress in [":", "gzip"] {
        let mut host = started();
        let write = |size: u32, line: &str| format!("truncate -s {size} app.log; echo {line} >>app.log");
        let rotate = |name: &str| format!("cp app.log {name}; {compress} {name}; : >app.log");
        host.after(&rotate("app.log.1"));
        host.tailer = None;

        let second = rotate("app.log.2");
        let third = rotate("app.log.3");
        let steps = [
            write(40_000, "two"),
            second,
            write(50_000, "three"),
            third,
            write(60_000, "four"),
        ];
        host.after(&steps.join("; "));
        host.wait();
        assert_eq!((host.lines.join(" "), host.losses), ("one two three four".into(), 0));
    }
}

#[test]
fn compressed_files_neither_hide_nor_repeat_a_log() {
    let mut host = Host::new("logs/app.log.*");
    host.after("echo old >app.log.2026-12-25; gzip app.log.*; echo one >app.log.2026-12-26");
    assert_eq!(host.lines, ["one"]);
    let mut host = Host::new("logs/*");
    host.after("mkdir app archive; echo one >app/app.log");
    host.after("mv app/app.log archive/app.log.1; gzip archive/*; echo two >app/app.log");
    host.wait();
    assert_eq!(host.lines, ["one", "two"]);
}

#[test]
fn compressed_log_is_read_in_a_directory_that_had_one() {
    let mut host = Host::new("logs/*/*.log");
    host.after("mkdir a b; echo one >a/a.log; echo two >b/job-1.log");
    host.after("rm b/job-1.log");
    host.wait();
    host.after("echo three >b/job-2.log; gzip b/job-2.log");
    host.wait();
    host.lines.sort();
    assert_eq!(host.lines, ["one", "three", "two"]);
}

#[test]
fn equal_lines_of_a_new_log_are_read() {
    let mut host = started();
    host.after("mv app.log app.log.1; echo one >app.log");
    host.after("mkdir old; mv app.log old; echo one >app.log; echo one >web.log");
    host.after("echo one >web-2.log; old web-2.log");
    assert_eq!(host.lines, ["one"; 5]);
}

#[test]
fn log_that_a_power_cut_has_shortened_is_not_read_again() {
    let mut host = started();
    host.after("echo lost >>app.log");
    host.tailer = None;
    host.after("truncate -s -5 app.log; old app.log");
    host.after("echo two >>app.log");
    assert_eq!((host.lines.join(" "), host.losses), ("one lost two".into(), 1));
}

#[test]
fn log_that_has_grown_again_after_a_power_cut_repeats_only_its_end() {
    let mut host = Host::new("logs");
    host.settings.text_logs[0].from_end = true;
    host.after("echo skipped >app.log");
    host.after("echo one >>app.log; echo lost >>app.log");
    host.tailer = None;
    host.after("truncate -s -5 app.log; echo two, later >>app.log");
    assert_eq!(
        (host.lines.join(" "), host.losses),
        ("one lost one two, later".into(), 1)
    );
}

#[test]
fn commit_writes_only_the_files_that_have_changed() {
    let mut host = started();
    host.after("for n in $(seq 100); do echo x >site${n}a.log; done");
    host.after("echo two >>app.log");
    let state = Paths::under(host.root.path()).at(STATE_FILE);
    assert!(fs::metadata(state).unwrap().len() < 2000);
    for _ in 0..7 {
        host.tailer = None;
        host.after("for log in site*; do echo x >>$log; done");
    }
    assert_eq!((host.lines.len(), host.losses), (802, 0));
}

#[test]
fn deleted_file_is_released() {
    let mut host = Host::new("logs");
    host.append("app.log", "one\nlast");
    host.collect();
    fs::remove_file(host.path("app.log")).unwrap();
    host.wait();
    assert!(host.tailer.as_ref().unwrap().files.is_empty());
    assert_eq!((host.lines.join(" "), host.losses), ("one last".into(), 0));
    assert!(host.problems().contains("has no *.log files"));
}

#[test]
fn damaged_state_doubles_nothing() {
    let mut host = Host::new("logs");
    let state = Paths::under(host.root.path()).at(STATE_FILE);
    for (line, damaged) in [
        ("one\n", &[][..]),
        ("two\n", &["state"]),
        ("lost\n", &["state", "copy"]),
    ] {
        host.tailer = None;
        for extension in damaged {
            fs::write(state.with_extension(extension), "{\"fi").unwrap();
        }
        host.append("app.log", line);
        host.collect();
    }
    host.append("app.log", "three\n");
    host.collect();
    assert_eq!((host.lines.join(" "), host.losses), ("one two three".into(), 1));
}

#[test]
fn state_of_0_3_0_is_continued() {
    use std::os::unix::fs::MetadataExt;
    let mut host = Host::new("logs");
    host.append("app.log", "one\ntwo\n");
    let log = host.path("app.log");
    let state = Paths::under(host.root.path()).at(STATE_FILE);
    let old = serde_json::json!([{
        "id": "test-0", "log": {"path": log, "package": null}, "inode": log.metadata().unwrap().ino(),
        "head": b"one\n", "offset": 4, "since": {"secs_since_epoch": 1, "nanos_since_epoch": 0},
    }]);
    fs::create_dir_all(state.parent().unwrap()).unwrap();
    fs::write(state, old.to_string()).unwrap();
    host.collect();
    assert_eq!((host.lines.join(" "), host.losses), ("two".into(), 0));
}

#[test]
fn copies_of_the_journal_are_skipped() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("var/log");
    fs::create_dir_all(&path).unwrap();
    for name in ["user.log", "syslog", "syslog.1", "dpkg.log"] {
        fs::write(path.join(name), "").unwrap();
    }
    let settings = [path.join("sys*"), path.clone()].map(|path| TextLogSetting { path, from_end: false });
    let found = logs::find(&Paths::under(root.path()), &settings, Vec::new(), &mut BTreeSet::new());
    assert_eq!(Vec::from_iter(found.logs.into_keys()), [path.join("dpkg.log")]);
}

#[test]
fn lines_are_whole_and_links_are_reported() {
    let mut host = Host::new("logs");
    let long = "x".repeat(MAX_MESSAGE - 1);
    host.append("private", "secret\n");
    std::os::unix::fs::symlink("private", host.path("link.log")).unwrap();
    std::os::unix::fs::symlink("app.log", host.path("current.log")).unwrap();
    for part in ["one\r\ntw", "o\n", &long, "äb\n"] {
        host.append("app.log", part);
        host.collect();
    }
    assert_eq!(host.lines, ["one", "two", &long, "äb"]);
    assert!(host.problems().contains("link.log is a symbolic link") && !host.problems().contains("current"));
}

#[test]
fn log_of_an_invalid_drop_in_is_kept_across_a_restart() {
    let mut host = Host::new("logs");
    host.append("a.log", "one\n");
    host.collect();
    host.tailer = None;
    let mut settings = Settings::default();
    let tailer = Tailer::new(&Paths::under(host.root.path())).unwrap();
    tailer.keep_logs(&mut settings);
    assert_eq!(settings.text_logs, host.settings.text_logs);
}
