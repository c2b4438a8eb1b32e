//! Faults of a mover's Lustre client that the embedded Lustre cannot cause, because they affect ordinary system calls. A
//! preloaded library imitates what Lustre 2.15.8 does.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use coordinatool_mover_link::completion::LEASE_WAIT_TIMEOUT;
use coordinatool_mover_link::guards::MIN_COOKIE_REUSE_TIME;
use harness::native_mover::{archive, native};
use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed};
use lustreapi_sys::abi::{HS_DIRTY, HS_RELEASED};

use crate::cancelled_restores::{NEW_CONTENT, OLD_CONTENT, released_file};

/// Each call is faulty while the file `$FAULT` exists, and then appends a byte to that file.
const PRELUDE: &str = r#"
    #define _GNU_SOURCE
    #include <errno.h>
    #include <fcntl.h>
    #include <stdio.h>
    #include <stdlib.h>
    #include <string.h>
    #include <sys/stat.h>
    #include <sys/syscall.h>
    #include <unistd.h>
    static int count_fault(void)
    {
        int fault = getenv("COORDINATOOL_CLIENT_ID") ? open(getenv("FAULT"), O_WRONLY | O_APPEND) : -1;
        return fault >= 0 && write(fault, "x", 1) == 1 && !close(fault);
    }
    "#;

/// The sync of a volatile file fails with ENOENT after an eviction at the MDT, and with EIO after one at an OST. This
/// skips the first `SKIPPED` syncs.
const LOST_VOLATILE_FILE: &str = r#"
    int fsync(int fd)
    {
        static int syncs;
        char link[32], path[4096] = "";
        sprintf(link, "/proc/self/fd/%d", fd);
        if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, ":VOLATILE") && count_fault()
            && syncs++ >= SKIPPED) {
            errno = SYNC_ERRNO;
            return -1;
        }
        return syscall(SYS_fsync, fd);
    }
    "#;

/// The sync of a volatile file waits while its MDT is away.
const BLOCKED_SYNC: &str = r#"
    int fsync(int fd)
    {
        char link[32], path[4096] = "";
        sprintf(link, "/proc/self/fd/%d", fd);
        if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, ":VOLATILE") && count_fault())
            while (!access(getenv("FAULT"), F_OK))
                usleep(10000);
        return syscall(SYS_fsync, fd);
    }
    "#;

/// An evicted client fails its calls until it has reconnected. This skips the first `SKIPPED` opens of a FID.
const FAILED_OPEN: &str = r#"
    int openat(int directory, const char *name, int flags, ...)
    {
        static int opens;
        int is_faulty = !strncmp(name, "0x", 2) && !(flags & O_CREAT) && count_fault();
        if (is_faulty && opens++ >= SKIPPED) {
            errno = OPEN_ERRNO;
            return -1;
        }
        return syscall(SYS_openat, directory, name, flags, 0600);
    }
    "#;

/// The lookup of a FID waits while its MDT is away.
const BLOCKED_LOOKUP: &str = r#"
    int fstatat(int directory, const char *name, struct stat *buffer, int flags)
    {
        if (!strncmp(name, "0x", 2) && count_fault())
            while (!access(getenv("FAULT"), F_OK))
                usleep(10000);
        return syscall(SYS_newfstatat, directory, name, buffer, flags);
    }
    "#;

struct Fault(PathBuf);

impl Fault {
    fn preload(bed: &mut Testbed, source: &str) -> Self {
        let file = bed.directory().join("fault");
        let library = bed.compile_library("fault.so", &format!("{PRELUDE}{source}"));
        bed.preload(&library, "FAULT", &file);
        Self(file)
    }

    fn begin(&self) {
        fs::write(&self.0, "").unwrap();
    }

    fn affected_calls(&self) -> u64 {
        fs::metadata(&self.0).unwrap().len()
    }

    fn end(&self) {
        fs::remove_file(&self.0).unwrap();
    }
}

fn failed_sync(errno: &str, skipped: u32) -> String {
    format!("#define SYNC_ERRNO {errno}\n#define SKIPPED {skipped}\n{LOST_VOLATILE_FILE}")
}

fn failed_open(errno: &str, skipped: u32) -> String {
    format!("#define OPEN_ERRNO {errno}\n#define SKIPPED {skipped}\n{FAILED_OPEN}")
}

fn reader_outlasts_an_eviction(name: &str, fault: &str, mover: impl Fn(&Testbed) -> MoverSettings) {
    let mut bed = Testbed::start(name);
    let fault = Fault::preload(&mut bed, fault);
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = mover(&bed).start(&bed);
    let file = released_file(&bed);

    fault.begin();
    let reader = bed.lustre().read(&file.path(0));
    bed.wait("the restore is tried again, or has ended", || {
        fault.affected_calls() >= 3
            || file.entries().iter().any(|entry| entry.action == "RESTORE" && entry.has_ended())
    });
    assert!(reader.is_blocked());
    fault.end();

    assert_eq!(reader.finish().unwrap(), OLD_CONTENT);
    daemon.wait_known(0);
    assert_eq!(bed.api_status()["alerts"], harness::json!([]));
}

#[test]
fn the_library_repeats_a_restore_after_an_eviction() {
    for (name, fault) in [
        ("at-mdt", failed_sync("ENOENT", 0)),
        ("at-ost", failed_sync("EIO", 0)),
        ("before-begin", failed_open("ESHUTDOWN", 0)),
        ("inactive-mdt", failed_open("ENODEV", 0)),
        ("before-end", failed_open("ESHUTDOWN", 1)),
    ] {
        reader_outlasts_an_eviction(&format!("evicted-{name}"), &fault, |bed| {
            MoverSettings::new(bed, "mover", 1)
        });
    }
}

#[test]
fn the_mover_repeats_a_restore_after_an_eviction() {
    for errno in ["ENOENT", "EIO"] {
        let fault = failed_sync(errno, 0);
        reader_outlasts_an_eviction(&format!("evicted-mover-{errno}"), &fault, |bed| native(bed, "mover"));
    }
}

/// A completion with the replayed file would give the restored file the layout generation 0, which its readers ignore.
fn restore_is_repeated_after_a_replay(name: &str, mover: impl Fn(&Testbed) -> MoverSettings) {
    let mut bed = Testbed::start(name);
    let fault = Fault::preload(&mut bed, BLOCKED_SYNC);
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = mover(&bed).start(&bed);
    let file = released_file(&bed);

    fault.begin();
    let reader = bed.lustre().read(&file.path(0));
    bed.wait("the restore syncs its volatile file", || fault.affected_calls() > 0);
    bed.lustre().replay_creations();
    std::thread::sleep(MIN_COOKIE_REUSE_TIME);
    fault.end();

    assert_eq!(reader.finish().unwrap(), OLD_CONTENT);
    daemon.wait_known(0);
    assert_eq!(bed.lustre().client().status().unwrap().wrapped_layouts, 0);
    assert_eq!(bed.api_status()["alerts"], harness::json!([]));
}

#[test]
fn the_library_repeats_a_restore_whose_volatile_file_was_replayed() {
    restore_is_repeated_after_a_replay("replayed-library", |bed| MoverSettings::new(bed, "mover", 1));
}

#[test]
fn the_mover_repeats_a_restore_whose_volatile_file_was_replayed() {
    restore_is_repeated_after_a_replay("replayed-mover", |bed| native(bed, "mover"));
}

/// The commit of a restore waits while its MDT is away.
const BLOCKED_COMMIT: &str = r#"
    int fchmod(int fd, mode_t mode)
    {
        char link[32], path[4096] = "";
        sprintf(link, "/proc/self/fd/%d", fd);
        if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, ":VOLATILE") && count_fault())
            while (!access(getenv("FAULT"), F_OK))
                usleep(10000);
        return syscall(SYS_fchmod, fd, mode);
    }
    "#;

/// Returns a file that a user has changed while the commit of its restore is blocked.
fn file_written_before_the_commit<'bed>(bed: &'bed Testbed, blocked_commit: &Fault) -> FileSet<'bed> {
    let file = released_file(bed);
    blocked_commit.begin();
    assert_eq!(bed.lustre().read(&file.path(0)).finish().unwrap(), OLD_CONTENT);
    bed.wait("the mover commits the restore", || blocked_commit.affected_calls() > 0);

    fs::write(file.path(0), NEW_CONTENT).unwrap();
    bed.wait("the file is dirty", || file.states()[0] & HS_DIRTY != 0);
    file
}

fn write_survives_a_crash_before_the_commit(name: &str, mover: impl Fn(&Testbed) -> MoverSettings) {
    let mut bed = Testbed::start(name);
    let fault = Fault::preload(&mut bed, BLOCKED_COMMIT);
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = mover(&bed).start(&bed);
    let file = file_written_before_the_commit(&bed, &fault);

    bed.lustre().crash_in_restore(0);
    assert_ne!(file.states()[0] & HS_RELEASED, 0);
    std::thread::sleep(MIN_COOKIE_REUSE_TIME);
    fault.end();

    assert_eq!(bed.lustre().read(&file.path(0)).finish().unwrap(), NEW_CONTENT);
    daemon.wait_known(0);
    assert_eq!(bed.api_status()["alerts"], harness::json!([]));

    // The archive gets the new data before the file can be released.
    assert_ne!(file.states()[0] & HS_DIRTY, 0);
    assert!(!bed.lustre().try_release(&file.path(0)));
    file.archive(&Request::default());
    file.wait_ended();
    file.release();
    assert_eq!(bed.lustre().read(&file.path(0)).finish().unwrap(), NEW_CONTENT);
}

#[test]
fn the_library_keeps_a_write_if_the_mdt_crashes_before_it_commits_the_restore() {
    write_survives_a_crash_before_the_commit("undone-library", |bed| MoverSettings::new(bed, "mover", 1));
}

#[test]
fn the_mover_keeps_a_write_if_the_mdt_crashes_before_it_commits_the_restore() {
    write_survives_a_crash_before_the_commit("undone-mover", |bed| native(bed, "mover"));
}

#[test]
fn the_mover_waits_for_an_undone_restore_although_its_lease_has_expired() {
    let mut bed = Testbed::start("undone-without-daemon");
    let fault = Fault::preload(&mut bed, BLOCKED_COMMIT);
    let mut daemon = Daemon::start(&bed, &Settings::new().line("lease_ms 1500"));
    let mover = native(&bed, "mover").start(&bed);
    let file = file_written_before_the_commit(&bed, &fault);

    daemon.stop();
    bed.lustre().crash_in_restore(0);
    bed.lustre().set_parameter("hsm_control", "disabled");
    bed.wait("the lease expires", || mover.log().contains("lease has expired"));
    std::thread::sleep(LEASE_WAIT_TIMEOUT * 2);
    daemon.start_again();
    fault.end();

    bed.wait("the mover asks the MDT for the request a second time", || {
        let calls = bed.lustre().client().calls().unwrap();
        let own_calls = calls.iter().filter(|call| call.pid == mover.process_id());
        own_calls.filter(|call| call.name == "PROGRESS" && call.result == -libc::ENOENT).count() >= 2
    });
    assert!(mover.log().contains(&format!("[{}]: a restart of the MDT may have undone", file.fids()[0])));
    bed.lustre().set_parameter("hsm_control", "enabled");
    assert_eq!(bed.lustre().read(&file.path(0)).finish().unwrap(), NEW_CONTENT);
}

/// Writes the mtime of the first synced volatile file to the file `$FAULT`. That mtime survives a power cut.
///
/// The embedded Lustre has no sysfs, where the library reads the client's version before it sets an mtime.
const SYNCED_MTIME: &str = r#"
    #include <sys/mman.h>
    int open64(const char *path, int flags, ...)
    {
        if (strcmp(path, "/sys/fs/lustre/version"))
            return syscall(SYS_openat, AT_FDCWD, path, flags, 0600);
        int version = memfd_create("version", MFD_CLOEXEC);
        return pwrite(version, "2.15.8\n", 7, 0) == 7 ? version : -1;
    }
    int fsync(int fd)
    {
        static int syncs;
        struct stat status;
        char link[32], path[4096] = "";
        sprintf(link, "/proc/self/fd/%d", fd);
        if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, ":VOLATILE") && !syncs++
            && !fstat(fd, &status)) {
            int record = creat(getenv("FAULT"), 0600);
            dprintf(record, "%ld", (long)status.st_mtime);
            close(record);
        }
        return syscall(SYS_fsync, fd);
    }
    "#;

fn restore_syncs_the_old_mtime(name: &str, mover: impl Fn(&Testbed) -> MoverSettings) {
    let mut bed = Testbed::start(name);
    let Fault(synced_mtime) = Fault::preload(&mut bed, SYNCED_MTIME);
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = mover(&bed).start(&bed);

    let file = FileSet::create(&bed, 0..1);
    let mtime = UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    fs::File::open(file.path(0)).unwrap().set_modified(mtime).unwrap();
    archive(&file);
    file.release();

    file.restore(&Request::default());
    file.wait_restored();
    assert_eq!(fs::read_to_string(synced_mtime).unwrap(), "1600000000");
}

#[test]
fn the_library_syncs_a_restored_file_with_its_old_mtime() {
    restore_syncs_the_old_mtime("synced-mtime-library", |bed| MoverSettings::new(bed, "mover", 1));
}

#[test]
fn the_mover_syncs_a_restored_file_with_its_old_mtime() {
    restore_syncs_the_old_mtime("synced-mtime-mover", |bed| native(bed, "mover"));
}

/// Sets the layout in the file `$FAULT` on each volatile file, as `lhsmtool_posix` does with its stored one.
const STORED_LAYOUT: &str = r#"
    #include <dlfcn.h>
    #include <sys/xattr.h>
    int llapi_hsm_action_get_fd(const void *action)
    {
        int (*real)(const void *) = dlsym(RTLD_NEXT, "llapi_hsm_action_get_fd");
        int fd = real(action), stored = open(getenv("FAULT"), O_RDONLY);
        char layout[4096];
        if (fd < 0 || stored < 0)
            return fd;
        ssize_t length = read(stored, layout, sizeof layout);
        close(stored);
        return fsetxattr(fd, "lustre.lov", layout, length, 0) ? -errno : fd;
    }
    "#;

#[test]
fn both_movers_restore_a_file_whatever_layout_is_stored() {
    // Lustre 2.15 shows the generation of each mirror, here 7, where it later expects the index of an OST.
    let mut mirrored = include_bytes!("../../fuzz/corpus/file_layout/mirrored").to_vec();
    for component in [128, 200] {
        mirrored[component + 30..][..2].copy_from_slice(&7u16.to_le_bytes());
    }

    for is_native in [false, true] {
        for (layout, is_valid) in [(&mirrored[..], true), (&[7; 32], false), (&mirrored[..8], false)] {
            let mut bed = Testbed::start(&format!("layout-{is_native}-{}", layout.len()));
            let fault = Fault::preload(&mut bed, STORED_LAYOUT);
            let _daemon = Daemon::start(&bed, &Settings::new());
            let settings =
                if is_native { native(&bed, "mover") } else { MoverSettings::new(&bed, "mover", 1) };
            let mover = settings.start(&bed);
            let file = released_file(&bed);

            let beside_copy = harness::copy_path(mover.archive(), &file.fids()[0]).with_extension("lov");
            fs::write(if is_native { &beside_copy } else { &fault.0 }, layout).unwrap();
            assert_eq!(bed.lustre().read(&file.path(0)).finish().unwrap(), OLD_CONTENT);
            let log = mover.log();
            assert_eq!(log.contains("Lustre rejects the stored one"), !is_valid, "{log}");
        }
    }
}

/// `lhsmtool_posix` would copy only the bytes that `stat` shows, and a release would drop the others.
#[test]
fn the_library_fails_the_archive_of_a_file_whose_size_on_the_mdt_is_outdated() {
    let bed = Testbed::start("outdated-size");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "mover", 1).start(&bed);
    let file = released_file(&bed);
    bed.lustre().keep_strict_sizes();
    assert_eq!(bed.lustre().read(&file.path(0)).finish().unwrap(), OLD_CONTENT);

    for (length, is_outdated) in [(OLD_CONTENT.len(), false), (OLD_CONTENT.len() + 1, true)] {
        fs::write(file.path(0), vec![b'n'; length]).unwrap();
        bed.wait("the file is dirty", || file.states()[0] & HS_DIRTY != 0);
        file.archive(&Request::default());
        file.wait_ended();
        assert_eq!(file.states()[0] & HS_DIRTY != 0, is_outdated, "{length} bytes");
    }
}

/// The first sync is the library's, and the second is that of liblustreapi.
#[test]
fn a_restore_that_liblustreapi_has_failed_is_not_reported_as_a_success() {
    let mut bed = Testbed::start("evicted-in-end");
    let fault = Fault::preload(&mut bed, &failed_sync("EIO", 1));
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "mover", 1).start(&bed);
    let file = released_file(&bed);

    fault.begin();
    assert!(bed.lustre().read(&file.path(0)).finish_text().is_err());
    daemon.wait_known(0);
    assert_eq!(bed.api_status()["dead_letters"], 1);
}

#[test]
fn the_library_receives_requests_while_the_lookup_of_a_file_is_blocked() {
    let mut bed = Testbed::start("blocked-lookup");
    let fault = Fault::preload(&mut bed, BLOCKED_LOOKUP);
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "mover", 1).argument("--drop-removes");
    let _mover = mover.variable("COORDINATOOL_BEGIN_TIMEOUT", "50").start(&bed);
    let waiting = FileSet::create(&bed, 0..1);
    archive(&waiting);

    // The library looks up the file of a request that the copytool does not begin.
    fault.begin();
    waiting.remove(&Request::default());
    bed.wait("the lookup is blocked", || fault.affected_calls() >= 1);
    archive(&FileSet::create(&bed, 1..2));
    assert_eq!(fault.affected_calls(), 1, "blocked threads must not pile up");
    daemon.wait_known(1);

    fault.end();
    waiting.wait_ended();
    daemon.wait_known(0);
}
