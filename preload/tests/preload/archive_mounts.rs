//! Tests the check of an archive's mounts against the kernel, in a private mount namespace.

use std::path::Path;
use std::process::Command;

use coordinatool_mover_link::archive_mount::WatchedArchive;

/// Returns true inside a private mount namespace. Otherwise runs the current test in one, and returns false.
fn has_own_mounts() -> bool {
    harness::rerun_in_namespaces(&["--mount"], "true")
}

fn run(directory: &Path, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status().unwrap();
    assert!(status.success(), "{script}");
}

#[test]
fn only_a_missing_or_hidden_mount_fails_the_check() {
    if !has_own_mounts() {
        return;
    }

    for (change, is_mounted) in [
        ("true", true),
        ("rmdir data/archive/1", true),
        // The archive fails with ELOOP here, as it can with ESTALE.
        ("rmdir data/archive/1; ln -s 1 data/archive/1", true),
        ("umount data/archive", false),
        ("umount data/archive; mkdir data/archive/1", false),
        ("mount -t tmpfs cover data; mkdir -p data/archive/1", false),
        ("umount data/archive; mount -t tmpfs again data/archive", true),
    ] {
        let top = tempfile::tempdir().unwrap();
        run(Path::new("/"), &format!("mount -t tmpfs top {}", top.path().display()));
        run(top.path(), "mkdir -p data/archive; mount -t tmpfs archive data/archive; mkdir data/archive/1");
        let archive = WatchedArchive::new(&top.path().join("data/archive/1"));

        run(top.path(), change);
        assert_eq!(archive.check().is_ok(), is_mounted, "{change}");
        run(Path::new("/"), &format!("umount --lazy {}", top.path().display()));
    }
}

#[test]
fn the_check_follows_changes_after_the_start() {
    if !has_own_mounts() {
        return;
    }

    let two_mounts = "mount -t tmpfs one a; mount -t tmpfs two b; echo nas:/ $PWD/b nfs >fstab";
    for (before, change) in [
        ("true", "mount -t tmpfs one a; echo nas:/ $PWD/a nfs >fstab"),
        (two_mounts, "ln -sfn b link"),
        ("mount -t tmpfs old a; mount -t tmpfs one a", "true"),
    ] {
        let top = tempfile::tempdir().unwrap();
        run(Path::new("/"), &format!("mount -t tmpfs top {}", top.path().display()));
        run(
            top.path(),
            &format!("mkdir a b; ln -s a link; touch fstab; mount --bind fstab /etc/fstab; {before}"),
        );
        let archive = WatchedArchive::new(&top.path().join("link"));

        run(top.path(), change);
        assert!(archive.check().is_ok(), "{before}; {change}");
        run(top.path(), "umount link/");
        assert!(archive.check().is_err(), "{before}; {change}");
        run(Path::new("/"), &format!("umount --lazy /etc/fstab {}", top.path().display()));
    }
}
