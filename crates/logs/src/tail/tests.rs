use std::cell::RefCell;
use std::io::Write;

use proptest::prelude::*;

use super::*;

/// File ID, end and text of each line.
type Lines = RefCell<Vec<(String, u64, String)>>;

impl Journal for &Lines {
    fn send(&mut self, line: &Line<'_>) -> io::Result<()> {
        let text = line.text.to_str_lossy().into_owned();
        self.borrow_mut().push((line.file_id.to_string(), line.end, text));
        Ok(())
    }

    fn offset(&mut self, file_id: &str) -> io::Result<Option<u64>> {
        Ok(self.borrow().iter().rfind(|line| line.0 == file_id).map(|line| line.1))
    }
}

fn append(path: &Path, text: &str) {
    let mut file = File::options().append(true).create(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

fn drain(tailer: &mut Tailer<&Lines>, dir: &Path) {
    while tailer
        .poll(&find(&dsau_base::sys::Paths::under(dir), &[dir.to_path_buf()]))
        .unwrap()
    {}
}

fn texts(lines: &Lines) -> Vec<String> {
    lines.borrow().iter().map(|line| line.2.clone()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn each_line_arrives_once(steps in prop::collection::vec(0..7u8, 1..20)) {
        let dir = tempfile::tempdir().unwrap();
        let (dir, lines) = (dir.path(), Lines::default());
        let (log, state) = (dir.join("app.log"), dir.join("state"));
        append(&log, "line 0\n");
        let mut expected = vec!["line 0".to_string()];
        let mut tailer = Tailer::new(&lines, &state).unwrap();
        drain(&mut tailer, dir);
        for (number, step) in steps.iter().enumerate() {
            let rotated = dir.join(format!("app.log.{number}"));
            match step {
                0 => fs::rename(&log, rotated).unwrap(),
                1 => drop(fs::copy(&log, rotated).and_then(|_| File::create(&log)).unwrap()),
                2 => tailer = Tailer::new(&lines, &state).unwrap(),
                3 | 4 => drain(&mut tailer, dir),
                _ => {}
            }
            expected.push(format!("line {}", number + 1));
            append(&log, &format!("line {}\n", number + 1));
        }
        drain(&mut tailer, dir);
        let mut found = texts(&lines);
        found.sort();
        expected.sort();
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn retired_file_is_not_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, lines) = (dir.path(), Lines::default());
    let mut tailer = Tailer::new(&lines, &dir.join("state")).unwrap();
    let mut write = |name: &str, text: &str| {
        append(&dir.join(name), text);
        drain(&mut tailer, dir);
    };
    write("app.log", "one\n");
    fs::rename(dir.join("app.log"), dir.join("app.log.1")).unwrap();
    write("app.log", "two\n");
    write("app.log.1", "late\n");
    tailer.retire(0);
    fs::remove_file(dir.join("app.log")).unwrap();
    append(&dir.join("app.log"), "three\n");
    drain(&mut tailer, dir);
    assert_eq!(texts(&lines), ["one", "two", "late", "three"]);
}

#[test]
fn copies_of_the_journal_are_skipped() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("var/log");
    fs::create_dir_all(&dir).unwrap();
    ["user.log", "syslog", "dpkg.log"]
        .iter()
        .for_each(|name| append(&dir.join(name), ""));
    let logs = find(
        &dsau_base::sys::Paths::under(root.path()),
        &[dir.join("syslog"), dir.clone()],
    );
    assert_eq!(
        logs.into_iter().map(|log| log.path).collect::<Vec<_>>(),
        [dir.join("dpkg.log")]
    );
}

#[test]
fn unfinished_line_waits_and_links_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, lines) = (dir.path(), Lines::default());
    append(&dir.join("private"), "secret\n");
    std::os::unix::fs::symlink("private", dir.join("link.log")).unwrap();
    let mut tailer = Tailer::new(&lines, &dir.join("state")).unwrap();
    for part in ["one\r\ntw", "o\n"] {
        append(&dir.join("app.log"), part);
        drain(&mut tailer, dir);
    }
    assert_eq!(texts(&lines), ["one", "two"]);
}
