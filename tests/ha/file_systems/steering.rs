//! `command N pause`, `resume`, `cancel`, `retry` and `output`.

use super::support::*;

#[test]
fn a_hung_mkfs_fences_nobody_and_cancel_ends_it() {
    let (mut cluster, [mdt, old]) = created(watchful(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let site = cluster.site().clone();
    let new = cluster.add_disk(1, ON_H1);
    cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0000", &old), ("OST0001", &new)]);
    site.hold(&new.serial, "after-label");
    let command = begin(&cluster, "file-systems/fs/extend");
    site.wait_held(&new.serial, "after-label");
    // Longer than a host, or an operation that is not over, is waited for.
    (0..3).for_each(|_| cluster.settle());
    let printed = cluster.run_client(&format!("command {command} output 1"));
    assert!(printed.contains("formatting backing filesystem"), "{printed}");
    // Its server goes on with its other work.
    cluster.run_client("move fs-OST0000 --to h0");
    wait_mounted(&cluster, "fs-OST0000", "h0");

    begin(&cluster, &format!("commands/{command}/cancel"));
    assert_eq!(outcome(&mut cluster, command), Err("cancelled".to_owned()));
    // Were it still there, it would now go on, and the next one would meet it.
    site.release(&new.serial, "after-label");
    cluster.run_client(&format!("command {command} retry"));
    assert_eq!(site.count("format-begun", &new.serial), 2);
    assert_made_once(&cluster, [&new]);
    wait_mounted(&cluster, "fs-OST0001", "h1");
    assert_eq!(cluster.fenced(), [""; 0]);
}

#[test]
fn a_command_is_paused_resumed_and_tried_again() {
    let (mut cluster, [mdt, ost]) = planned(patient(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let site = cluster.site().clone();
    site.hold(&mdt.serial, "before-format");
    site.fail_at(&ost.serial, "after-label");
    let command = begin(&cluster, "file-systems/fs/create");
    site.wait_held(&mdt.serial, "before-format");
    wait_job(&cluster, command, "fs-OST0000", "Input/output error");

    cluster.run_client(&format!("command {command} pause"));
    site.release(&mdt.serial, "before-format");
    wait_job(&cluster, command, "fs-MDT0000", "paused");
    cluster.crash_manager();
    wait_job(&cluster, command, "fs-MDT0000", "paused");
    assert_eq!((site.count("formatted", &mdt.serial), site.count("mounted", &mdt.serial)), (1, 0));

    let said = refused(&cluster, &format!("command {command} resume"));
    assert!(said.contains("fs-OST0000") && said.contains("Input/output error"), "{said}");
    wait_mounted(&cluster, "fs-MDT0000", "h0");
    let tree = cluster.run_client(&format!("command {command}"));
    assert!(tree.contains("exit 5") && tree.contains("mkfs.lustre --ost"), "{tree}");

    site.release(&ost.serial, "after-label");
    cluster.run_client(&format!("command {command} retry"));
    assert_made_once(&cluster, [&mdt, &ost]);
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

/// `mount.lustre` dies with the target mounted and its label unchanged. With that label no other host could mount it.
#[test]
fn a_first_mount_that_was_cancelled_is_made_again() {
    let (mut cluster, disks) = planned(patient(), [("MDT0000", ON_H0), ("OST0000", ON_H0)]);
    let site = cluster.site().clone();
    disks.iter().for_each(|disk| site.hold(&disk.serial, "after-registration"));
    let command = begin(&cluster, "file-systems/fs/create");
    for disk in &disks {
        cluster.wait_until("it is mounted", |_| site.reached(&disk.serial, "after-registration").is_some());
        begin(&cluster, &format!("commands/{command}/cancel"));
        assert_eq!(outcome(&mut cluster, command), Err("cancelled".to_owned()));
        site.release(&disk.serial, "after-registration");
        begin(&cluster, &format!("commands/{command}/retry"));
    }
    finish(&mut cluster, command);
    assert_made_once(&cluster, &disks);
    for target in ["fs-MDT0000", "fs-OST0000"] {
        cluster.run_client(&format!("move {target} --to h1"));
        wait_mounted(&cluster, target, "h1");
    }
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}
