//! Tests which devices `ctool fs create` and `fs extend` format, and which they refuse to touch.

use harness::ha::{CLIENT, Cluster};

use super::support::*;

#[test]
fn from_empty_disks_to_a_client_and_a_failover() {
    let mut cluster = Cluster::with_site(fast_detection());
    let disks = [8, 1, 8].map(|size| cluster.add_disk(size, ON_H0));
    let taken = cluster.add_disk(8, ON_H0);
    cluster.site().sign(&taken.serial, "xfs", "backup");
    let content = cluster.site().content(&taken.serial);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();

    let draft =
        cluster.run_client(&format!("discover --devices fs --config {}", cluster.configuration().display()));
    assert!(draft.contains("it contains backup (xfs)"), "{draft}");
    cluster.run_client("fs create fs --dry-run");
    assert_eq!(cluster.site().ledger(), []);
    let printed = cluster.run_client("fs create fs --yes");
    assert_formatted_once(&cluster, &disks);
    assert_eq!(cluster.site().run("h1", &format!("e2label {}", disks[1].path)), "fs-MDT0000\n");
    assert!(cluster.site().content(&taken.serial) == content);

    // Mount a client with the command that `fs create` printed.
    let (_, source) = printed.split_once("mount -t lustre ").unwrap();
    let source = source.split(' ').next().unwrap();
    cluster.site().make_directory(CLIENT, "/mnt/fs");
    cluster.site().run(CLIENT, &format!("mount -t lustre {source} /mnt/fs"));
    let all = ["MDT0000", "OST0000", "OST0001"];
    assert_eq!(cluster.seen_by_client("fs"), all);

    let lost = cluster.site().mounted()["fs-MDT0000"].clone();
    // The host hangs with its targets mounted, so only fencing frees them.
    cluster.pause_agent(&lost);
    for target in all {
        wait_mounted(&cluster, &format!("fs-{target}"), if lost == "h0" { "h1" } else { "h0" });
    }
    assert_eq!(cluster.fenced(), [format!("{lost} off")]);
    assert_eq!(cluster.seen_by_client("fs"), all);
    cluster.site().run(CLIENT, "umount /mnt/fs");
    cluster.site().run(CLIENT, &format!("mount -t lustre {source} /mnt/fs"));
}

#[test]
fn a_live_ost_under_another_name_is_refused() {
    let (cluster, [mdt]) = created(slow_detection(), [("MDT0000", ON_H0)]);
    let site = cluster.site();
    // This OST runs on h1 without the manager's knowledge.
    let live = cluster.add_disk(1, ON_H0);
    site.run("h1", &format!("mkfs.lustre --ost --fsname=fs --index=7 --mgsnode=10.0.0.1@tcp {}", live.path));
    site.run("h1", &format!("mount -t lustre {} /mnt", live.path));
    let content = site.content(&live.serial);
    let mut wanted = cluster.add_disk(1, ON_H0);
    let mut attempt = |serial: &str, path: &str, words: &str| {
        (wanted.serial, wanted.path) = (serial.to_owned(), path.to_owned());
        cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0000", &wanted)]);
        let printed = refused(&cluster, "fs extend fs --yes");
        assert!(printed.contains(words), "{printed}");
    };
    let blank = "5000c50000000003";
    let other_name = site.run("h0", &format!("realpath {}", live.path));
    attempt(&live.serial, other_name.trim(), "contains fs-OST0007");
    // The serial is that of a blank disk, but the path leads to the live OST.
    attempt(blank, other_name.trim(), blank);
    assert!(site.content(&live.serial) == content);
    assert_eq!(site.mounted()["fs-OST0007"], "h1");
    assert_eq!((site.count("format-begun", &live.serial), site.count("format-begun", blank)), (1, 0));

    // The live OST's index cannot be given to another disk either.
    wanted.path = format!("/dev/disk/by-id/wwn-0x{blank}");
    cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0007", &wanted)]);
    let printed = refused(&cluster, "fs extend fs --yes");
    assert!(printed.contains("fs-OST0007 is already registered with the MGS"), "{printed}");
    assert_eq!(site.count("format-begun", blank), 0);
}

#[test]
fn a_server_that_dies_during_an_extension_fails_over() {
    let (mut cluster, [mdt, old]) = created(fast_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    cluster.mount_client("fs");
    let new = cluster.add_disk(1, ON_H1);
    cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0000", &old), ("OST0001", &new)]);
    cluster.site().hold(&new.serial, "after-label");
    let command = begin(&cluster, "file-systems/fs/extend");
    assert_eq!(cluster.site().wait_held(&new.serial, "after-label"), "h1");

    cluster.power_off("h1");
    cluster.site().release(&new.serial, "after-label");
    wait_mounted(&cluster, "fs-OST0000", "h0");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
    assert_eq!(jobs(&cluster, command)["progress"]["state"], "running");

    cluster.run_client("power on h1 --no-wait");
    finish(&mut cluster, command);
    assert_formatted_once(&cluster, [&mdt, &old, &new]);
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000", "OST0001"]);
}

/// A real MGS blocks a registration while a server is dead, and that blocks all other mounts on the host.
#[test]
fn a_failover_goes_before_a_first_mount() {
    let (mut cluster, [mdt, old]) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let new = cluster.add_disk(1, ON_H0);
    cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0000", &old), ("OST0001", &new)]);
    cluster.site().hold(&new.serial, "after-label");
    let command = begin(&cluster, "file-systems/fs/extend");
    cluster.site().wait_held(&new.serial, "after-label");
    cluster.power_off("h1");
    cluster.site().release(&new.serial, "after-label");
    wait_job_reason(&cluster, command, "fs-OST0001", &JobWait::Failover { target: "fs-OST0000".to_owned() });

    let mounts = order_of(&mut cluster, "mounted", |cluster| {
        cluster.run_client("fence h1");
        finish(cluster, command);
    });
    assert_eq!(mounts, ["fs-OST0000", "fs-OST0001"]);
}

/// The agent has mounted the MGS in a private directory, which the resource agent does not check.
#[test]
fn an_mgs_that_a_killed_step_leaves_mounted_is_stopped() {
    let (mut cluster, [mdt]) = created(slow_detection(), [("MDT0000", ON_H0)]);
    cluster.site().hold(&mdt.serial, "after-registration");
    let command = begin(&cluster, "file-systems/fs/nids");
    cluster.site().wait_held(&mdt.serial, "after-registration");
    begin(&cluster, &format!("commands/{command}/cancel"));
    assert_eq!(outcome(&mut cluster, command), Err("cancelled".to_owned()));
    cluster.site().release(&mdt.serial, "after-registration");
    begin(&cluster, &format!("commands/{command}/retry"));
    finish(&mut cluster, command);
    wait_mounted(&cluster, "fs-MDT0000", "h0");
    assert_eq!(cluster.fenced(), [""; 0]);
}
