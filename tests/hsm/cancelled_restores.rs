//! Lustre 2.15 unlocks a file as soon as its running restore is cancelled. The file can then have two restores, and
//! the MDT lets the later one replace what a user has written in between.

use std::fs;
use std::path::Path;

use harness::native_mover::{archive, native, run};
use harness::{Daemon, FileSet, Gate, Mover, MoverSettings, Request, Settings, Signal, Testbed};
use lustreapi_sys::abi::HS_RELEASED;

/// A slow `coordinatool-mover` needs eight seconds for this.
pub(crate) const OLD_CONTENT: [u8; 8192] = [b'o'; 8192];
pub(crate) const NEW_CONTENT: [u8; 8192] = [b'n'; 8192];

/// Needs a daemon and a mover.
pub(crate) fn released_file(bed: &Testbed) -> FileSet<'_> {
    let file = FileSet::create(bed, 0..1);
    fs::write(file.path(0), OLD_CONTENT).unwrap();
    archive(&file);
    file.release();
    file
}

/// Cancels the running restore, and requests another one.
fn restore_again(bed: &Testbed, file: &FileSet<'_>) {
    file.cancel();
    bed.wait("the MDT has cancelled the restore", || {
        file.entries().iter().any(|entry| entry.action == "RESTORE" && entry.has_ended())
    });
    file.restore(&Request::default());
}

fn write_when_restored(bed: &Testbed, file: &FileSet<'_>) {
    bed.wait("the file is restored", || file.states()[0] & HS_RELEASED == 0);
    fs::write(file.path(0), NEW_CONTENT).unwrap();
}

#[derive(Clone, Copy, PartialEq)]
enum Afterwards {
    StaysRestored,
    IsReleasedAgain,
}

/// Lets a copytool that is registered beside the daemon restore the file, and changes the file.
fn overtake<'bed>(bed: &'bed Testbed, file: &FileSet<'_>, afterwards: Afterwards) -> Mover<'bed> {
    let foreign = MoverSettings::new(bed, "foreign", 3).without_library().own_archive(bed).start(bed);
    fs::write(foreign.archive().join(&file.fids()[0]), OLD_CONTENT).unwrap();
    bed.wait("both are registered", || bed.lustre().agents() == 2 * bed.mdts());

    restore_again(bed, file);
    write_when_restored(bed, file);
    if afterwards == Afterwards::IsReleasedAgain {
        file.archive(&Request::default());
        bed.wait("the file is released again", || bed.lustre().try_release(&file.path(0)));
    }
    foreign
}

fn check_write_is_kept(bed: &Testbed, daemon: &Daemon<'_>, file: &FileSet<'_>) {
    bed.wait("both restores have ended", || bed.lustre().no_active_requests());
    daemon.wait_known(0);

    // A file that is released again has the write only in the archive of the other copytool.
    let content = if file.states()[0] & HS_RELEASED == 0 {
        fs::read(file.path(0))
    } else {
        fs::read(bed.directory().join("archive-foreign").join(&file.fids()[0]))
    };
    assert!(content.unwrap() == NEW_CONTENT, "the write was lost");
    assert_eq!(bed.api_status()["dead_letters"], 0);
}

/// Lets a cancelled restore succeed, and changes the file. The locked daemon still has the second restore.
fn queue_second_restore<'bed>(bed: &'bed Testbed, daemon: &Daemon<'_>) -> (Mover<'bed>, FileSet<'bed>) {
    let gate = Gate::open_for_all(bed, "1");
    let mover = MoverSettings::new(bed, "a", 1).argument("--no-progress").behind(&gate).start(bed);
    let file = released_file(bed);

    gate.close();
    file.restore(&Request::default());
    bed.wait("the restore has begun", || mover.count_steps("begun", "RESTORE") == 1);
    restore_again(bed, &file);
    daemon.wait_known(2);

    daemon.lock(1);
    gate.open();
    write_when_restored(bed, &file);
    daemon.wait_known(1);
    (mover, file)
}

#[test]
fn the_daemon_does_not_dispatch_the_second_restore_of_a_restored_file() {
    let bed = Testbed::start("second-restore");
    let daemon = Daemon::start(&bed, &Settings::new());
    let (mover, file) = queue_second_restore(&bed, &daemon);
    daemon.lock(0);

    check_write_is_kept(&bed, &daemon, &file);
    assert_eq!(mover.count_steps("received", "RESTORE"), 1);
}

#[test]
fn the_library_does_not_begin_a_second_restore_that_a_restarted_daemon_dispatches() {
    let bed = Testbed::start("second-restore-library");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let (mover, file) = queue_second_restore(&bed, &daemon);
    daemon.restart();
    daemon.lock(0);

    check_write_is_kept(&bed, &daemon, &file);
    assert!(mover.log().contains("another request has restored the file"), "{}", mover.log());
    assert_eq!(mover.count_steps("begun", "RESTORE"), 1);
}

#[test]
fn the_mover_does_not_begin_a_second_restore_that_a_restarted_daemon_dispatches() {
    let bed = Testbed::start("second-restore-mover");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let (mut first, file) = queue_second_restore(&bed, &daemon);
    first.stop();
    daemon.restart();
    daemon.lock(0);

    // This mover has no copy, so it would report that if it began the restore.
    let empty_archive = bed.directory().join("empty");
    fs::create_dir(&empty_archive).unwrap();
    let settings = native(&bed, "native").root(empty_archive);
    run(&bed, &settings, &["--adopt"]).unwrap();
    let mover = settings.start(&bed);
    check_write_is_kept(&bed, &daemon, &file);
    assert!(mover.log().contains("another request has restored the file"), "{}", mover.log());
}

fn library_does_not_complete_an_overtaken_restore(name: &str, afterwards: Afterwards) {
    let bed = Testbed::start(name);
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "a", 1).argument("--no-progress").behind(&gate).start(&bed);
    let file = released_file(&bed);

    gate.close();
    file.restore(&Request::default());
    bed.wait("the restore has begun", || mover.count_steps("begun", "RESTORE") == 1);
    let _foreign = overtake(&bed, &file, afterwards);
    gate.open();

    check_write_is_kept(&bed, &daemon, &file);
}

fn mover_does_not_complete_an_overtaken_restore(name: &str, afterwards: Afterwards) {
    let bed = Testbed::start(name);
    let mut daemon =
        Daemon::start(&bed, &Settings::new().line("lease_ms 600000").line("client_grace_ms 600000"));
    let mut fast = native(&bed, "fast").start(&bed);
    let file = released_file(&bed);
    fast.stop();

    let mut slow =
        native(&bed, "slow").argument("--bandwidth=1K").argument("--update-interval=600").start(&bed);
    file.restore(&Request::default());
    bed.wait("the restore has begun", || {
        file.entries().iter().any(|entry| entry.action == "RESTORE" && entry.progress > 0)
    });

    // The frozen daemon does not pass the cancel on to the mover.
    slow.freeze();
    daemon.freeze();
    let _foreign = overtake(&bed, &file, afterwards);
    slow.signal(Signal::CONT);
    bed.wait("the mover has ended its restore", || bed.lustre().no_active_requests());
    daemon.signal(Signal::CONT);

    check_write_is_kept(&bed, &daemon, &file);
}

#[test]
fn the_library_does_not_complete_an_overtaken_restore() {
    library_does_not_complete_an_overtaken_restore("overtaken-library", Afterwards::StaysRestored);
}

#[test]
fn the_library_does_not_complete_the_restore_of_an_earlier_release() {
    library_does_not_complete_an_overtaken_restore("rereleased-library", Afterwards::IsReleasedAgain);
}

#[test]
fn the_mover_does_not_complete_an_overtaken_restore() {
    mover_does_not_complete_an_overtaken_restore("overtaken-mover", Afterwards::StaysRestored);
}

#[test]
fn the_mover_does_not_complete_the_restore_of_an_earlier_release() {
    mover_does_not_complete_an_overtaken_restore("rereleased-mover", Afterwards::IsReleasedAgain);
}

/// While the file `stall` exists, the mover `a` waits in `fsync`, as for a slow OST. It first writes to that file.
fn preload_slow_fsync(bed: &mut Testbed, stall: &Path) {
    const SOURCE: &str = r#"
        #include <fcntl.h>
        #include <stdlib.h>
        #include <string.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        int fsync(int fd)
        {
            const char *id = getenv("COORDINATOOL_CLIENT_ID"), *stall = getenv("STALL");
            int marker = id && !strcmp(id, "a") ? open(stall, O_WRONLY) : -1;
            if (marker >= 0 && write(marker, "waiting", 7) > 0)
                while (!access(stall, F_OK))
                    usleep(10000);
            return syscall(SYS_fsync, fd);
        }
        "#;
    let library = bed.compile_library("stall.so", SOURCE);
    bed.preload(&library, "STALL", stall);
}

#[test]
fn the_library_does_not_complete_a_restore_that_is_overtaken_during_its_sync() {
    let mut bed = Testbed::start("overtaken-sync");
    let stall = bed.directory().join("stall");
    preload_slow_fsync(&mut bed, &stall);
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "a", 1).argument("--no-progress").start(&bed);
    let file = released_file(&bed);

    fs::write(&stall, "").unwrap();
    file.restore(&Request::default());
    bed.wait("the mover syncs the restored data", || fs::metadata(&stall).unwrap().len() > 0);
    let _foreign = overtake(&bed, &file, Afterwards::StaysRestored);
    fs::remove_file(&stall).unwrap();

    check_write_is_kept(&bed, &daemon, &file);
}
