use super::super::compare::UNFINISHED;
use super::super::{ExpectedFile, Limits};
use super::*;
use dsau_transfer::fsx::{FileAttributes, write_whole};
use std::fs;
use std::os::unix::fs::PermissionsExt;

struct UndoFixture {
    top: tempfile::TempDir,
}

impl UndoFixture {
    fn new() -> UndoFixture {
        let top = tempfile::tempdir().unwrap();
        for dir in ["state", "t"] {
            fs::create_dir(top.path().join(dir)).unwrap();
        }
        UndoFixture { top }
    }
    fn path(&self, name: &str) -> std::path::PathBuf {
        self.top.path().join("t").join(name)
    }
    fn dir(&self) -> Dir {
        Dir::open(&self.path("")).unwrap()
    }
    fn pen(&self) -> Undo {
        Undo::below(&self.top.path().join("state"), jiff::Timestamp::now().as_second())
    }
    fn put(&self, name: &str, text: &str, mode: u32) {
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.path(name)).ok()
    }
    /// Replaces a file as the actions do.
    fn replace(&self, undo: &Undo, name: &str, text: &str) {
        let dir = self.dir();
        let begun = undo.record_replacement(&dir, name.into(), &self.path(name));
        let wanted = FileAttributes {
            mode: 0o600,
            ..FileAttributes::default()
        };
        write_whole(&dir, name.into(), text.as_bytes(), &wanted, None).unwrap();
        undo.finish(
            &begun,
            &dir,
            name.into(),
            Some(*blake3::hash(text.as_bytes()).as_bytes()),
        );
    }
    fn open(&self, run: u32) -> Restore {
        Restore::open(&self.top.path().join("state"), run, self.pen())
            .unwrap()
            .unwrap()
    }
    fn verdicts(&self, run: u32) -> Vec<Verdict> {
        let back = self.open(run);
        back.changes().map(|change| back.look(change).unwrap()).collect()
    }
    /// Undoes a whole run; gives the number of the undo.
    fn back(&self, run: u32) -> Option<u32> {
        let back = self.open(run);
        for change in back.changes() {
            back.put(&mut RestoreBatch::default(), change, false, None).unwrap();
        }
        back.undo.close();
        back.undo.run()
    }
}

#[test]
fn unchanged_run_leaves_no_log() {
    let fixture = UndoFixture::new();
    fixture.pen().close();
    assert_eq!(fs::read_dir(fixture.top.path().join("state")).unwrap().count(), 0);
    let off = fixture.pen();
    off.set_limits(Limits {
        days: 0,
        ..Limits::default()
    });
    fixture.replace(&off, "f", "new");
    assert_eq!(off.run(), None);
    assert_eq!(fs::read_dir(fixture.top.path().join("state")).unwrap().count(), 0);
}

#[test]
fn undo_restores_every_change_and_can_be_undone() {
    let fixture = UndoFixture::new();
    fixture.put("f", "old", 0o640);
    fixture.put("gone", "was here", 0o604);
    std::os::unix::fs::symlink("a", fixture.path("l")).unwrap();
    let dir = fixture.dir();
    let undo = fixture.pen();
    fixture.replace(&undo, "f", "new");
    fixture.replace(&undo, "made", "fresh");

    let begun = undo.record_replacement(&dir, "gone".into(), &fixture.path("gone"));
    dir.unlink("gone".into()).unwrap();
    undo.finish(&begun, &dir, "gone".into(), None);
    let begun = undo.record_replacement(&dir, "l".into(), &fixture.path("l"));
    place_symlink(&dir, "l".into(), "b".into()).unwrap();
    undo.finish(&begun, &dir, "l".into(), None);
    undo.close();

    let after = || {
        (
            fixture.read("f"),
            fixture.read("made"),
            fixture.read("gone"),
            fs::read_link(fixture.path("l")).unwrap(),
        )
    };

    let text = |text: &str| Some(text.to_string());
    let changed = (text("new"), text("fresh"), None, "b".into());
    let before = (text("old"), None, text("was here"), "a".into());
    assert_eq!(after(), changed);
    assert_eq!(
        fixture.verdicts(1),
        [Verdict::Can, Verdict::Can, Verdict::Can, Verdict::Can]
    );
    assert_eq!(fixture.back(1), Some(2));
    assert_eq!(after(), before);

    let mode = |name: &str| fs::metadata(fixture.path(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("f"), mode("gone")), (0o640, 0o604));
    // A second undo finds nothing to do and logs nothing.
    assert_eq!(
        fixture.verdicts(1),
        [Verdict::Already, Verdict::Already, Verdict::Already, Verdict::Already]
    );
    assert_eq!(fixture.back(1), None);
    assert_eq!(fixture.open(2).record.header.undo_of, Some(1));
    assert_eq!(fixture.back(2), Some(3));
    assert_eq!(after(), changed);
    assert_eq!(fixture.back(3), Some(4));
    assert_eq!(after(), before);
}

#[test]
fn later_change_needs_force() {
    let fixture = UndoFixture::new();
    fixture.put("f", "old", 0o600);
    let undo = fixture.pen();
    fixture.replace(&undo, "f", "new");
    undo.close();

    let verdict = || fixture.verdicts(1).pop().unwrap();
    assert_eq!(verdict(), Verdict::Can);
    fixture.put("f", "new", 0o640);
    assert_eq!(
        verdict(),
        Verdict::Changed("its mode is 640, but the run set 600".into())
    );

    // The same content, written again.
    fixture.put("f", "new", 0o600);
    assert_eq!(verdict(), Verdict::Can);
    fixture.put("f", "own", 0o600);
    assert_eq!(verdict(), Verdict::Changed("its content was changed".into()));
    fs::remove_file(fixture.path("f")).unwrap();
    assert_eq!(verdict(), Verdict::Changed("it is gone".into()));
    fs::create_dir(fixture.path("f")).unwrap();
    assert_eq!(verdict(), Verdict::Changed("it is now a directory".into()));

    let back = fixture.open(1);
    let change = back.changes().next().unwrap();
    assert!(back.put(&mut RestoreBatch::default(), change, false, None).is_err());
    // Not even force removes a directory.
    assert!(back.put(&mut RestoreBatch::default(), change, true, None).is_err());
    fs::remove_dir(fixture.path("f")).unwrap();
    fixture.put("f", "own", 0o600);
    assert!(back.put(&mut RestoreBatch::default(), change, false, None).is_err());
    assert_eq!(
        back.put(&mut RestoreBatch::default(), change, true, None).unwrap(),
        Restored::Back
    );
    assert_eq!(fixture.read("f").as_deref(), Some("old"));
}

#[test]
fn missing_or_changed_content_is_not_restored() {
    let fixture = UndoFixture::new();
    fixture.put("f", "old", 0o600);
    let undo = fixture.pen();
    fixture.replace(&undo, "f", "new");
    undo.close();

    let kept = fixture.top.path().join("state/undo/1/1");
    let mut open = fs::OpenOptions::new().append(true).open(&kept).unwrap();
    io::Write::write_all(&mut open, b"!").unwrap();
    assert!(matches!(fixture.verdicts(1).as_slice(), [Verdict::Lost(why)] if why.contains("modified")));
    fs::remove_file(kept).unwrap();
    assert!(matches!(fixture.verdicts(1).as_slice(), [Verdict::Lost(why)] if why.contains("missing")));
    let back = fixture.open(1);
    assert!(
        back.put(&mut RestoreBatch::default(), back.changes().next().unwrap(), true, None)
            .is_err()
    );
    assert_eq!(fixture.read("f").as_deref(), Some("new"));
}

#[test]
fn killed_run_can_be_undone() {
    let fixture = UndoFixture::new();
    for name in ["a", "b", "c"] {
        fixture.put(name, "old", 0o600);
    }

    let undo = fixture.pen();
    fixture.replace(&undo, "a", "new");
    let dir = fixture.dir();
    // Logged, not done.
    let _ = undo.record_replacement(&dir, "b".into(), &fixture.path("b"));

    // Done, without an end in the log.
    let _ = undo.record_replacement(&dir, "c".into(), &fixture.path("c"));
    let wanted = FileAttributes::default();
    write_whole(&dir, "c".into(), b"interrupted", &wanted, None).unwrap();
    undo.flush();

    let verdicts = fixture.verdicts(1);
    assert_eq!(
        verdicts,
        [Verdict::Changed(UNFINISHED.into()), Verdict::Already, Verdict::Can]
    );
}

#[test]
fn batch_is_logged_before_its_first_file() {
    let fixture = UndoFixture::new();
    fixture.put("a", "old", 0o640);
    let dir = fixture.dir();
    let undo = fixture.pen();
    let wanted = FileAttributes {
        mode: 0o600,
        ..FileAttributes::default()
    };
    for name in ["a", "b"] {
        let will = ExpectedFile::of(&wanted, blake3::hash(b"new").as_bytes());
        let _ = undo.record_expected(&dir, name.into(), &fixture.path(name), will);
    }
    undo.flush();

    // Killed here, before any change.
    assert_eq!(fixture.verdicts(1), [Verdict::Already, Verdict::Already]);
    for name in ["a", "b"] {
        write_whole(&dir, name.into(), b"new", &wanted, None).unwrap();
    }
    assert_eq!(fixture.verdicts(1), [Verdict::Can, Verdict::Can]);
    fixture.put("b", "own", 0o600);
    assert_eq!(
        fixture.verdicts(1)[0],
        Verdict::Changed("its content was changed".into())
    );
    fixture.put("b", "new", 0o600);
    fixture.back(1);
    assert_eq!((fixture.read("a").as_deref(), fixture.read("b")), (Some("old"), None));
}

#[test]
fn new_directory_with_other_files_stays() {
    let fixture = UndoFixture::new();
    let undo = fixture.pen();
    for path in [fixture.path("d"), fixture.path("d/e")] {
        let place = Place::of(&path).unwrap();
        let begun = undo.record_replacement(&place.dir, place.name(), &path);
        fs::create_dir(&path).unwrap();
        undo.finish(&begun, &place.dir, place.name(), None);
    }

    undo.close();
    fixture.put("d/own", "mine", 0o600);
    let back = fixture.open(1);
    let done: Vec<Restored> = back
        .changes()
        .map(|change| back.put(&mut RestoreBatch::default(), change, false, None).unwrap())
        .collect();
    assert_eq!(done, [Restored::Back, Restored::Stays]);
    assert_eq!(fixture.read("d/own").as_deref(), Some("mine"));
    assert!(!fixture.path("d/e").exists());
}

#[test]
fn mode_is_restored_whatever_the_content() {
    let fixture = UndoFixture::new();
    fixture.put("f", "text", 0o644);
    let dir = fixture.dir();
    let undo = fixture.pen();
    let held = dir.object("f".into()).unwrap();
    let begun = undo.record_perms(&held.meta().unwrap(), &fixture.path("f"));
    held.chmod(0o600).unwrap();
    undo.finish_perms(&begun, held.meta());
    undo.close();
    fs::write(fixture.path("f"), "other").unwrap();
    assert_eq!(fixture.verdicts(1), [Verdict::Can]);
    fixture.put("f", "other", 0o640);
    assert!(matches!(fixture.verdicts(1).as_slice(), [Verdict::Changed(_)]));
    fixture.put("f", "other", 0o600);
    fixture.back(1);
    let mode = fs::metadata(fixture.path("f")).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode, fixture.read("f").as_deref()), (0o644, Some("other")));
}

#[test]
fn renamed_directory_gets_its_name_back() {
    let fixture = UndoFixture::new();
    fs::create_dir(fixture.path("d")).unwrap();
    fixture.put("d/f", "inside", 0o600);
    let dir = fixture.dir();
    let undo = fixture.pen();
    let begun = undo.record_move(&dir, "d".into(), &fixture.path("d"), &fixture.path("d.cfsaved"));
    dir.rename("d".into(), &dir, "d.cfsaved".into()).unwrap();
    undo.finish(&begun, &dir, "d".into(), None);
    fixture.replace(&undo, "d", "a file");
    undo.close();
    assert_eq!(fixture.verdicts(1), [Verdict::Can]);
    assert_eq!(fixture.back(1), Some(2));
    assert_eq!(fixture.read("d/f").as_deref(), Some("inside"));
    assert!(!fixture.path("d.cfsaved").exists());
    assert_eq!(fixture.back(2), Some(3));
    assert_eq!(fixture.read("d").as_deref(), Some("a file"));
    assert_eq!(fixture.read("d.cfsaved/f").as_deref(), Some("inside"));
}

#[test]
fn set_id_bit_needs_unchanged_content() {
    let fixture = UndoFixture::new();
    fixture.put("f", "program", 0o4755);
    let dir = fixture.dir();
    let undo = fixture.pen();
    let held = dir.object("f".into()).unwrap();
    let begun = undo.record_perms(&held.meta().unwrap(), &fixture.path("f"));
    held.chmod(0o755).unwrap();
    undo.finish_perms(&begun, held.meta());
    undo.close();
    assert_eq!(fixture.verdicts(1), [Verdict::Can]);
    fs::write(fixture.path("f"), "other!!").unwrap();
    assert_eq!(
        fixture.verdicts(1),
        [Verdict::Changed("its content may have changed".into())]
    );

    let back = fixture.open(1);
    let change = back.changes().next().unwrap();
    assert!(back.put(&mut RestoreBatch::default(), change, false, None).is_err());
    assert_eq!(
        back.put(&mut RestoreBatch::default(), change, true, None).unwrap(),
        Restored::Back
    );
    let mode = fs::metadata(fixture.path("f")).unwrap().permissions().mode() & 0o7777;
    assert_eq!(
        mode, 0o755,
        "not even force makes a program of somebody's a set-id program"
    );
}

#[test]
fn killed_undo_is_continued() {
    use bstr::ByteSlice;
    let fixture = UndoFixture::new();
    let pen = fixture.pen();
    let dir = fixture.dir();

    // The run removed a directory, made a file, and took the set-id bit of a program away.
    fs::create_dir(fixture.path("gone")).unwrap();
    fs::set_permissions(fixture.path("gone"), fs::Permissions::from_mode(0o711)).unwrap();
    fixture.put("program", "x", 0o4755);
    let begun = pen.record_replacement(&dir, "gone".into(), &fixture.path("gone"));
    fs::remove_dir(fixture.path("gone")).unwrap();
    pen.finish(&begun, &dir, "gone".into(), None);

    let begun = pen.record_replacement(&dir, "made".into(), &fixture.path("made"));
    fixture.put("made", "by the run", 0o644);
    pen.finish(&begun, &dir, "made".into(), None);
    let held = dir.object("program".into()).unwrap();
    let begun = pen.record_perms(&held.meta().unwrap(), &fixture.path("program"));
    held.chmod(0o755).unwrap();
    pen.finish_perms(&begun, held.meta());
    pen.close();

    // As a killed undo leaves it: the directory lacks its mode, the file has a second name, the program another stamp.
    fs::create_dir(fixture.path("gone")).unwrap();
    fs::set_permissions(fixture.path("gone"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::hard_link(fixture.path("made"), fixture.path("../kept")).unwrap();
    fs::set_permissions(fixture.path("program"), fs::Permissions::from_mode(0o754)).unwrap();

    let changed = |verdict: &Verdict| matches!(verdict, Verdict::Changed(_));
    assert!(
        fixture.verdicts(1).iter().all(changed),
        "nobody has begun to put anything back"
    );

    let killed = fixture.open(1);
    for name in ["gone", "made", "program"] {
        killed
            .undo
            .record_restore(fixture.path(name).as_os_str().as_encoded_bytes().as_bstr());
    }
    drop(killed);

    let verdicts = fixture.verdicts(1);
    assert!(
        changed(&verdicts[0]),
        "a program gets no set-id bit on the word of a log: {verdicts:?}"
    );
    assert_eq!(verdicts[1..], [Verdict::Can, Verdict::Can]);

    // A later change by somebody else is still noticed.
    fs::write(fixture.path("made"), "by somebody").unwrap();
    assert!(changed(&fixture.verdicts(1)[1]));
    fixture.put("made", "by the run", 0o644);
    fs::remove_file(fixture.path("../kept")).unwrap();

    let back = fixture.open(1);
    let gone = back.changes().last().unwrap();
    assert_eq!(
        back.put(&mut RestoreBatch::default(), gone, false, None).unwrap(),
        Restored::Back
    );
    assert_eq!(
        fs::metadata(fixture.path("gone")).unwrap().permissions().mode() & 0o7777,
        0o711
    );
    back.undo.close();
    // It is complete now, so a later change of its mode is noticed.
    fs::set_permissions(fixture.path("gone"), fs::Permissions::from_mode(0o777)).unwrap();
    assert!(changed(fixture.verdicts(1).last().unwrap()));
}

#[test]
fn digest_of_an_earlier_run_hides_no_change() {
    let fixture = UndoFixture::new();
    fixture.put("f", "old", 0o600);
    let undo = fixture.pen();
    fixture.replace(&undo, "f", "new");
    undo.close();
    fixture.put("f", "own", 0o600);
    fs::File::open(fixture.path("f"))
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();

    // As after a write through mmap(2), the cache has the stamp of the file with its former content.
    let back = fixture.open(1);
    back.undo
        .digests()
        .learn_installed(&fixture.dir().meta("f".into()).unwrap(), blake3::hash(b"new").into());
    assert!(
        back.put(
            &mut RestoreBatch::default(),
            back.changes().next().unwrap(),
            false,
            None
        )
        .is_err()
    );
    assert_eq!(fixture.read("f").unwrap(), "own");
}
