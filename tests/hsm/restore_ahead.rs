//! Restore-ahead: reading some files of a group restores the others. The tests use real processes on the
//! embedded Lustre.

use harness::{Daemon, FileSet, MoverSettings, RELEASED, Request, Settings, Testbed};

/// Disables the fill limit, because the embedded Lustre reports the usage of the host's disk.
fn settings(grouping: &str) -> Settings {
    Settings::new().line(format!("restore_ahead {grouping}")).line("restore_ahead_full 100")
}

fn release(files: &FileSet<'_>, data: &str) {
    files.archive(&Request::data(data));
    files.wait_archived();
    files.wait_ended();
    files.release();
}

fn read(files: &FileSet<'_>, numbers: &[u32]) {
    numbers.iter().for_each(|number| files.part(*number..number + 1).restore(&Request::default()));
}

/// Waits until the `wanted` files are restored, and asserts that no other file was requested.
fn wait_for_exactly(bed: &Testbed, files: &FileSet<'_>, wanted: &[usize]) {
    bed.wait("the expected files are restored", || {
        let states = files.states();
        wanted.iter().all(|number| states[*number] & RELEASED == 0)
    });
    assert_eq!(
        files.entries().len(),
        files.len() + wanted.len(),
        "expected one archive per file, plus the wanted restores"
    );
}

/// Even-numbered files are in one directory, and odd-numbered files in another.
#[test]
fn directory_is_restored_ahead_at_the_configured_pace() {
    let bed = Testbed::start("ahead-directory");
    let _daemon = Daemon::start(&bed, &settings("directory").line("restore_ahead_requests 2"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..10);
    release(&files, "");
    assert!(bed.client(&["--lock"], "").status.success());
    // A restore with request data is explicit and does not trigger restore-ahead.
    files.part(3..4).restore(&Request::data("job=7"));
    read(&files, &[1, 2, 4]);
    let ahead = || -> Vec<String> {
        let entries = files.entries().into_iter();
        entries.filter(|entry| entry.data.starts_with(b"ahead=1")).map(|entry| entry.fid).collect()
    };
    bed.wait("the next two files are requested", || ahead().len() >= 2);
    assert_eq!(ahead(), [files.fids()[6].clone(), files.fids()[8].clone()]);
    assert!(bed.client(&["--unlock"], "").status.success());
    wait_for_exactly(&bed, &files, &[0, 1, 2, 3, 4, 6, 8]);
    files.part(0..5).check_contents();
}

#[test]
fn the_restore_command_does_not_count_as_a_read() {
    let bed = Testbed::start("ahead-explicit");
    let _daemon = Daemon::start(&bed, &settings("directory"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..6);
    release(&files, "");
    let named = [files.path(0), files.path(2)];
    let output = bed.client_with_lustre(
        &["restore", "--wait", named[0].to_str().unwrap(), named[1].to_str().unwrap()],
        "",
    );
    assert!(output.status.success(), "{output:?}");
    // The reads in the other directory come later, so a wrong request for file 4 would appear before file 5
    // is restored.
    read(&files, &[1, 3]);
    wait_for_exactly(&bed, &files, &[0, 1, 2, 3, 5]);
}

#[test]
fn files_with_the_same_hint_are_restored_ahead_after_a_restart() {
    let bed = Testbed::start("ahead-hint");
    let index = bed.directory().join("hints");
    let settings = settings(&format!("hint tag {}", index.display()));
    let daemon = Daemon::start(&bed, &settings);
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..8);
    release(&files.part(0..5), "owner=a,tag=run1");
    release(&files.part(5..8), "tag=run10");
    drop(daemon);
    let _daemon = Daemon::start(&bed, &settings);
    read(&files, &[5, 1, 2]);
    wait_for_exactly(&bed, &files, &[0, 1, 2, 3, 4, 5]);
}

#[test]
fn command_lists_the_files_to_restore_ahead() {
    let bed = Testbed::start("ahead-tape");
    let files = FileSet::create(&bed, 0..6);
    let program = bed.directory().join("tapes");
    // The tape catalog includes a file that has since been deleted.
    let tape = format!("[0x200000402:0x999:0x0]\n{}", files.fids()[1..5].join("\n"));
    let script = format!("#!/bin/sh\ncase $* in\nset*) echo T1 ;;\n'files T1') echo '{tape}' ;;\nesac\n");
    harness::write_program(&program, &script);
    let settings = settings(&format!("command {}", program.display())).line("restore_ahead_after 1");
    let _daemon = Daemon::start(&bed, &settings);
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    release(&files, "");
    read(&files, &[2]);
    wait_for_exactly(&bed, &files, &[1, 2, 3, 4]);
}
