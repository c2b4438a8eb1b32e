//! Files that belong together come back when some of them are read. Real processes on the embedded Lustre.

use harness::{Daemon, FileSet, MoverSettings, RELEASED, Request, Settings, Testbed};

/// The embedded Lustre is as full as the disk that it is on.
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

/// Waits until these files are back; no others may have been asked for.
fn wait_for_exactly(bed: &Testbed, files: &FileSet<'_>, wanted: &[usize]) {
    bed.wait("they are back", || {
        let states = files.states();
        wanted.iter().all(|number| states[*number] & RELEASED == 0)
    });
    assert_eq!(files.entries().len(), files.len() + wanted.len(), "one archive of each, and these restores");
}

/// Files with even numbers are in one directory, the others in another.
#[test]
fn a_directory_comes_back_at_its_pace() {
    let bed = Testbed::start("ahead-directory");
    let _daemon = Daemon::start(&bed, &settings("directory").line("restore_ahead_requests 2"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..10);
    release(&files, "");
    assert!(bed.client(&["--lock"], "").status.success());
    // Who passes data has asked for what is needed.
    files.part(3..4).restore(&Request::data("job=7"));
    read(&files, &[1, 2, 4]);
    let ahead = || -> Vec<String> {
        let entries = files.entries().into_iter();
        entries.filter(|entry| entry.data.starts_with(b"ahead=1")).map(|entry| entry.fid).collect()
    };
    bed.wait("the next two are requested", || ahead().len() >= 2);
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
    // Reads in the other directory come later, so file 4 would be requested before file 5 is back.
    read(&files, &[1, 3]);
    wait_for_exactly(&bed, &files, &[0, 1, 2, 3, 5]);
}

#[test]
fn what_was_archived_with_one_hint_comes_back_after_a_restart() {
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
fn a_program_says_what_is_on_the_tape() {
    let bed = Testbed::start("ahead-tape");
    let files = FileSet::create(&bed, 0..6);
    let program = bed.directory().join("tapes");
    // The catalogue has a file that is deleted by now.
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
