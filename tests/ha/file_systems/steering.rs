//! Tests `ctool job pause`, `resume`, `cancel`, `retry` and `output`.

use coordinatool_ha_api::jobs::detailed_status::DetailedJobStatus;

use super::support::*;

#[test]
fn a_hung_mkfs_causes_no_fencing_and_can_be_cancelled() {
    let (mut cluster, [mdt, old]) = created(fast_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let site = cluster.site().clone();
    let new = cluster.add_disk(1, ON_H1);
    cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0000", &old), ("OST0001", &new)]);
    site.hold(&new.serial, "after-label");
    let command = begin(&cluster, "file-systems/fs/extend");
    site.wait_held(&new.serial, "after-label");
    // Wait longer than the limits for an unresponsive host and for an unfinished operation.
    (0..3).for_each(|_| cluster.settle());
    let printed = cluster.run_client(&format!("command {command} output 1"));
    assert!(printed.contains("formatting backing filesystem"), "{printed}");
    // The server still executes other operations.
    cluster.run_client("move fs-OST0000 --to h0");
    wait_mounted(&cluster, "fs-OST0000", "h0");

    begin(&cluster, &format!("commands/{command}/cancel"));
    assert_eq!(outcome(&mut cluster, command), Err("cancelled".to_owned()));
    // If the old mkfs.lustre had survived, it would continue now and collide with the retry.
    site.release(&new.serial, "after-label");
    cluster.run_client(&format!("command {command} retry"));
    assert_eq!(site.count("format-begun", &new.serial), 2);
    assert_formatted_once(&cluster, [&new]);
    wait_mounted(&cluster, "fs-OST0001", "h1");
    assert_eq!(cluster.fenced(), [""; 0]);
}

#[test]
fn a_command_is_paused_resumed_and_tried_again() {
    let (mut cluster, [mdt, ost]) = planned(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let site = cluster.site().clone();
    site.hold(&mdt.serial, "before-format");
    site.fail_at(&ost.serial, "after-label");
    let command = begin(&cluster, "file-systems/fs/create");
    site.wait_held(&mdt.serial, "before-format");
    let has_failed_step =
        |job: &DetailedJobStatus| matches!(job.failure_reason, Some(JobFailure::StepFailed { .. }));
    wait_job(&cluster, command, "fs-OST0000", has_failed_step);

    cluster.run_client(&format!("command {command} pause"));
    site.release(&mdt.serial, "before-format");
    wait_job_reason(&cluster, command, "fs-MDT0000", &JobWait::Paused);
    cluster.crash_manager();
    wait_job_reason(&cluster, command, "fs-MDT0000", &JobWait::Paused);
    assert_eq!((site.count("formatted", &mdt.serial), site.count("mounted", &mdt.serial)), (1, 0));
    // The reason of the failure was stored.
    wait_job(&cluster, command, "fs-OST0000", has_failed_step);

    let refusal = refused(&cluster, &format!("command {command} resume"));
    assert!(refusal.contains("fs-OST0000") && refusal.contains("Input/output error"), "{refusal}");
    wait_mounted(&cluster, "fs-MDT0000", "h0");
    let tree = cluster.run_client(&format!("command {command}"));
    assert!(tree.contains("exit 5") && tree.contains("mkfs.lustre --ost"), "{tree}");

    site.release(&ost.serial, "after-label");
    cluster.run_client(&format!("command {command} retry"));
    assert_formatted_once(&cluster, [&mdt, &ost]);
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

/// `mount.lustre` dies with the target mounted and its label unchanged. No other host could mount a target
/// with that label.
#[test]
fn a_first_mount_that_was_cancelled_is_made_again() {
    let (mut cluster, disks) = planned(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H0)]);
    let site = cluster.site().clone();
    disks.iter().for_each(|disk| site.hold(&disk.serial, "after-registration"));
    let command = begin(&cluster, "file-systems/fs/create");
    for disk in &disks {
        cluster.wait_until("the target is mounted", |_| {
            site.reached(&disk.serial, "after-registration").is_some()
        });
        begin(&cluster, &format!("commands/{command}/cancel"));
        assert_eq!(outcome(&mut cluster, command), Err("cancelled".to_owned()));
        site.release(&disk.serial, "after-registration");
        begin(&cluster, &format!("commands/{command}/retry"));
    }
    finish(&mut cluster, command);
    assert_formatted_once(&cluster, &disks);
    for target in ["fs-MDT0000", "fs-OST0000"] {
        cluster.run_client(&format!("move {target} --to h1"));
        wait_mounted(&cluster, target, "h1");
    }
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_new_file_system_starts_although_its_predecessor_was_stopped() {
    let (mut cluster, _) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    cluster.run_client("fs stop fs -y");
    std::fs::remove_file(cluster.directory().join("ha.d/fs.yaml")).unwrap();
    cluster.run_client("reload -y");

    let disks = [cluster.add_disk(1, ON_H0), cluster.add_disk(1, ON_H1)];
    cluster.write_file_system("fs", &[("MDT0000", &disks[0]), ("OST0000", &disks[1])]);
    let command = begin(&cluster, "file-systems/fs/create");
    finish(&mut cluster, command);
    wait_mounted(&cluster, "fs-OST0000", "h1");
}
