//! Changes to a running file system. `--no-hsm` keeps the client from contacting HSM daemons on this machine.

use harness::ha::{CLIENT, Cluster, GroupShape};
use harness::json;

use super::support::*;
use crate::problems::{AlertKind, Alerts};

const FOUR_TARGETS: [(&str, &[&str]); 4] =
    [("MGT", ON_H0), ("MDT0000", ON_H1), ("MDT0001", ON_H0), ("OST0000", ON_H1)];
const STOP_ORDER: [&str; 4] = ["fs-MDT0001", "fs-MDT0000", "fs-OST0000", "MGS"];
const START_ORDER: [&str; 4] = ["MGS", "fs-MDT0000", "fs-MDT0001", "fs-OST0000"];

#[test]
fn targets_stop_are_checked_and_start_in_order() {
    let (mut cluster, [.., ost]) = created(slow_detection(), FOUR_TARGETS);
    cluster.mount_client("fs");
    let printed = refused(&cluster, "fs stop fs --no-hsm --yes");
    assert!(printed.contains("10.0.0.200@tcp") && printed.contains("--force"), "{printed}");
    assert!(refused(&cluster, "fs check fs-OST0000").contains("must be stopped first"));
    assert_eq!(cluster.site().mounted().len(), 4);

    let stops =
        order_of(&mut cluster, "unmounted", |it| drop(it.run_client("fs stop fs --no-hsm --yes --force")));
    assert_eq!(stops, STOP_ORDER);
    cluster.run_client("fs check fs-OST0000 --repair --yes");
    assert_eq!(cluster.site().count("checked", &ost.serial), 1);
    assert_eq!(
        order_of(&mut cluster, "mounted", |it| drop(it.run_client("fs start fs --no-hsm -y"))),
        START_ORDER
    );
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "MDT0001", "OST0000"]);
}

/// Gives the servers new NIDs and checks that a client reaches all targets, also after a move.
fn renumber<const N: usize>(targets: [(&str, &[&str]); N], writeconf: bool) {
    let (mut cluster, disks) = created(slow_detection(), targets);
    let site = cluster.site().clone();
    let file = cluster.directory().join("ha.d/fs.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("10.0.0.", "10.9.9.")).unwrap();
    let command = cluster.order("file-systems/fs/nids", &json!({"writeconf": writeconf})).unwrap();
    for (host, nid) in [("h0", "10.9.9.1@tcp"), ("h1", "10.9.9.2@tcp")] {
        wait_nid_request(&cluster, command, host, nid);
        let refusal = refused(&cluster, "start fs-OST0000");
        assert!(refusal.contains("is changing the NIDs"), "{refusal}");
        assert!(site.mounted().is_empty());
        site.set_host(host, &[nid]);
    }
    finish(&mut cluster, command);
    assert_formatted_once(&cluster, &disks);
    let log = site.run("h0", "lctl --device MGS llog_print fs-client");
    assert!(!log.contains("10.0.0."), "{log}");
    cluster.mount_client("fs");
    cluster.run_client("move fs-OST0000 --to h0");
    wait_mounted(&cluster, "fs-OST0000", "h0");
    let all: Vec<_> = targets.iter().map(|(name, _)| *name).filter(|name| *name != "MGT").collect();
    assert_eq!(cluster.seen_by_client("fs"), all);
}

#[test]
fn nids_are_replaced() {
    renumber([("MDT0000", ON_H0), ("OST0000", ON_H1)], false);
}

#[test]
fn nids_are_changed_with_writeconf() {
    renumber(FOUR_TARGETS, true);
}

#[test]
fn nids_are_not_changed_while_the_host_of_the_mgs_has_another_mount() {
    let (cluster, _) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    cluster.site().make_directory("h0", "/mnt/fs");
    cluster.site().run("h0", "mount -t lustre 10.0.0.1@tcp:/fs /mnt/fs");
    let printed = refused(&cluster, "fs nids fs --no-hsm --yes --force");
    assert!(
        printed.contains("fails on h0 while it has other Lustre mounts: a client mount of fs"),
        "{printed}"
    );
    assert_eq!(cluster.site().mounted().len(), 2);
    cluster.run_client("fs nids fs --no-hsm --yes --force --writeconf --dry-run");
}

#[test]
fn a_nid_change_is_not_retried_while_a_target_is_started_ahead_of_its_turn() {
    let (mut cluster, [mdt, _]) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    cluster.site().fail_at(&mdt.serial, "before-tunefs");
    let command = cluster.order("file-systems/fs/nids", &json!({"writeconf": true})).unwrap();
    outcome(&mut cluster, command).unwrap_err();
    cluster.site().release(&mdt.serial, "before-tunefs");

    cluster.order("groups/fs-OST0000/start", &json!({})).unwrap();
    let refusal = refused(&cluster, &format!("command {command} retry"));
    assert!(refusal.contains("fs-OST0000 was started after command"), "{refusal}");

    let repetition = cluster.order("file-systems/fs/nids", &json!({"writeconf": true})).unwrap();
    finish(&mut cluster, repetition);
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_nid_change_is_retried_after_manual_starts_in_the_right_order() {
    let (mut cluster, [mdt, _]) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    cluster.site().fail_at(&mdt.serial, "before-registration");
    let command = cluster.order("file-systems/fs/nids", &json!({"writeconf": true})).unwrap();
    outcome(&mut cluster, command).unwrap_err();
    cluster.site().release(&mdt.serial, "before-registration");

    cluster.run_client("clear fs-MDT0000");
    for target in ["fs-MDT0000", "fs-OST0000"] {
        cluster.run_client(&format!("start {target}"));
    }
    cluster.run_client(&format!("command {command} retry"));
    finish(&mut cluster, command);

    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_nid_change_is_retried_after_another_file_system_has_started_its_mgs() {
    let (mut cluster, [_, ost]) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let disk = cluster.add_disk(1, ON_H1);
    cluster.write_file_system("other", &[("MDT0000", &disk)]);
    let file = cluster.directory().join("ha.d/other.yaml");
    let without_mgs = std::fs::read_to_string(&file).unwrap().replace(", mgs: true", "");
    std::fs::write(&file, format!("mgs: fs\n{without_mgs}")).unwrap();
    cluster.run_client("fs create other --yes");
    cluster.run_client("fs stop other --no-hsm --yes");

    cluster.site().fail_at(&ost.serial, "before-tunefs");
    let command = cluster.order("file-systems/fs/nids", &json!({"writeconf": true})).unwrap();
    outcome(&mut cluster, command).unwrap_err();
    cluster.site().release(&ost.serial, "before-tunefs");

    cluster.run_client("fs start other --no-hsm --yes");
    wait_mounted(&cluster, "fs-MDT0000", "h0");
    cluster.run_client(&format!("command {command} retry"));
    finish(&mut cluster, command);

    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_nid_change_is_retried_after_its_own_start_of_nested_targets_has_failed() {
    let mut cluster = Cluster::with_site(slow_detection());
    let [mdt, ost] = [(); 2].map(|()| cluster.add_disk(1, ON_H0).serial);
    let common = "--fsname=fs --index=0 --servicenode=10.0.0.1@tcp --servicenode=10.0.0.2@tcp";
    for (role, serial) in [("--mgs --mdt", &mdt), ("--ost --mgsnode=10.0.0.1@tcp", &ost)] {
        cluster.site().run("h0", &format!("mkfs.lustre {common} {role} /dev/disk/by-id/wwn-0x{serial}"));
    }

    // Each resource is named after its disk, because the harness replaces `%r` with that name.
    let parameters =
        [("target", "/dev/disk/by-id/wwn-0x%r"), ("mountpoint", "/mnt/%r"), ("make_mountpoint", "true")];
    let group = GroupShape {
        children: vec![ost.clone()],
        kind: "lustre/Lustre".to_owned(),
        parameters: parameters.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..GroupShape::new(&mdt, "h0", &["h1"])
    };
    cluster.reshape(|shape| shape.groups.push(group));
    let file_system = format!(
        "name: fs\nnids: {{h0: [10.0.0.1@tcp], h1: [10.0.0.2@tcp]}}\ntargets:\n\
         - {{name: MDT0000, resource: {mdt}, serial: {mdt}, mgs: true}}\n\
         - {{name: OST0000, resource: {ost}, serial: {ost}}}\n"
    );
    std::fs::create_dir_all(cluster.directory().join("ha.d")).unwrap();
    std::fs::write(cluster.directory().join("ha.d/fs.yaml"), file_system).unwrap();
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait("both targets run", |status| status.runs_on(&mdt, "h0"));

    cluster.site().fail_at(&mdt, "before-registration");
    let command = cluster.order("file-systems/fs/nids", &json!({"writeconf": true})).unwrap();
    outcome(&mut cluster, command).unwrap_err();
    cluster.site().release(&mdt, "before-registration");

    cluster.run_client(&format!("clear {mdt}"));
    cluster.run_client(&format!("command {command} retry"));
    finish(&mut cluster, command);

    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
}

#[test]
fn targets_that_a_failed_command_leaves_stopped_have_an_alert() {
    let (mut cluster, [_, ost]) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    cluster.site().fail_at(&ost.serial, "before-tunefs");
    refused(&cluster, "fs nids fs --writeconf --no-hsm --yes");
    cluster.kill_manager();
    cluster.start_manager();
    cluster.run_client(SITE_SHUTDOWN);
    cluster.run_client("site start --no-hsm");
    for target in ["fs-MDT0000", "fs-OST0000"] {
        crate::problems::wait_alert(&cluster, target, AlertKind::GroupDown);
    }

    cluster.settle();
    cluster.run_client("fs stop fs --no-hsm --yes");
    cluster.wait("the alerts clear", |status| {
        ["fs-MDT0000", "fs-OST0000"].iter().all(|target| !status.has_alert(target, AlertKind::GroupDown))
    });
}

#[test]
fn a_target_that_was_missing_during_a_start_has_an_alert_when_it_returns() {
    let (cluster, _) =
        created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1), ("OST0001", ON_H1)]);
    let file = cluster.directory().join("ha.d/fs.yaml");
    let whole = std::fs::read_to_string(&file).unwrap().replace(", format: true", "");
    let damaged: String = whole.split_inclusive('\n').filter(|line| !line.contains("OST0001")).collect();

    for (stop, start) in
        [(SITE_SHUTDOWN, "site start --no-hsm"), ("fs stop fs --no-hsm --yes", "fs start fs --no-hsm")]
    {
        cluster.run_client(stop);
        std::fs::write(&file, &damaged).unwrap();
        cluster.run_client("reload -y");
        cluster.run_client(start);

        std::fs::write(&file, &whole).unwrap();
        cluster.run_client("reload -y");
        cluster.settle();
        crate::problems::wait_alert(&cluster, "fs-OST0001", AlertKind::GroupDown);

        cluster.run_client(start);
        cluster.wait("the alert clears", |status| !status.has_alert("fs-OST0001", AlertKind::GroupDown));
    }
}

#[test]
fn a_stored_command_is_announced_and_can_be_cancelled_in_observe_mode() {
    let (mut cluster, _) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let file = cluster.directory().join("ha.d/fs.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("10.0.0.", "10.9.9.")).unwrap();
    let command = begin(&cluster, "file-systems/fs/nids");
    wait_nid_request(&cluster, command, "h0", "10.9.9.1@tcp");

    let managed = std::fs::read_to_string(cluster.configuration()).unwrap();
    std::fs::write(cluster.configuration(), managed.replacen("cluster:\n", "cluster:\n  manage: false\n", 1))
        .unwrap();
    cluster.run_client("reload -y");
    std::fs::write(cluster.configuration(), managed).unwrap();

    let advice = format!("ctool job cancel {command}");
    assert!(cluster.run_client("reload --dry-run").contains(&advice));
    cluster.run_client(&format!("command {command} cancel"));
    assert!(outcome(&mut cluster, command).is_err());
    assert!(!cluster.run_client("reload --dry-run").contains(&advice));
}

#[test]
fn show_prints_the_nids_in_effect_after_a_cancelled_change() {
    let (mut cluster, _) = created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let site = cluster.site().clone();
    let file = cluster.directory().join("ha.d/fs.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("10.0.0.", "10.9.9.")).unwrap();
    let command = begin(&cluster, "file-systems/fs/nids");
    wait_nid_request(&cluster, command, "h0", "10.9.9.1@tcp");
    cluster.run_client(&format!("command {command} cancel"));
    assert!(outcome(&mut cluster, command).is_err());
    let assert_shown = |source: &str, cause: &str| {
        let output = cluster.client(&["fs", "show", "fs"]);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(printed.contains(&format!("clients mount: {source}\n")), "{printed}");
        assert!(printed.contains(&format!("are not in effect: {cause}")), "{printed}");
    };
    let old = "10.0.0.1@tcp:10.0.0.2@tcp:/fs";
    assert_shown(old, "h0 has the NIDs 10.0.0.1@tcp");

    let renumber = |network: &str| {
        site.set_host("h0", &[&format!("{network}.1@tcp")]);
        site.set_host("h1", &[&format!("{network}.2@tcp")]);
    };
    renumber("10.9.9");
    assert_shown("-", &format!("command {command} has not rewritten"));
    renumber("10.0.0");
    cluster.run_client("fs start fs --no-hsm");
    assert_shown(old, "fs-OST0000 uses the MGS at 10.0.0.1@tcp");
}

#[test]
fn mount_options_are_used_at_the_first_mount_and_after_a_move() {
    let (cluster, _) = planned(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]);
    let file = cluster.directory().join("ha.d/fs.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("name: OST0000,", "name: OST0000, mount_options: [noscrub],"))
        .unwrap();
    let has_option = |host| {
        let mounts = std::fs::read_to_string(cluster.site().root(host).join("proc/self/mountinfo")).unwrap();
        mounts.lines().any(|line| line.contains("svname=fs-OST0000") && line.contains(",noscrub"))
    };
    cluster.run_client("fs create fs --yes");
    assert!(has_option("h1"));
    cluster.run_client("move fs-OST0000 --to h0");
    wait_mounted(&cluster, "fs-OST0000", "h0");
    assert!(has_option("h0"));
}

#[test]
fn an_ost_is_emptied_and_removed() {
    let (cluster, [mdt, old, other]) =
        created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1), ("OST0001", ON_H1)]);
    let site = cluster.site();
    // Lustre 2.15 cannot delete an OST from the configuration logs.
    for host in ["h0", "h1"] {
        site.set_version(host, "2.17.0");
    }
    cluster.mount_client("fs");
    site.run(CLIENT, "lfs setstripe -i 0 /mnt/fs/old");
    let printed = refused(&cluster, "fs retire-ost fs-OST0001 --remove --yes --mount /");
    assert!(printed.contains("fs-OST0001: new objects may still be created"), "{printed}");
    let long = cluster.client(&["fs", "retire-ost", "fs-OST0000", "--reason", &"x".repeat(1001)]);
    assert_eq!(long.status.code(), Some(1), "{long:?}");
    let printed = cluster.run_client("fs retire-ost fs-OST0000");
    assert!(
        printed.contains("lfs find MOUNT --ost fs-OST0000_UUID -type f -print0 | lfs migrate -0"),
        "{printed}"
    );

    // The retired OST gets no new objects, even after the MDT moves.
    site.run(CLIENT, "lfs setstripe -i 0 /mnt/fs/new");
    cluster.run_client("move fs-MDT0000 --to h1");
    wait_mounted(&cluster, "fs-MDT0000", "h1");
    site.run(CLIENT, "lfs setstripe -i 0 /mnt/fs/newer");
    assert_eq!(site.run(CLIENT, "lfs find /mnt/fs --ost fs-OST0000_UUID"), "/mnt/fs/old\n");

    let remove = || {
        let point = site.root(CLIENT).join("mnt/fs");
        let mut command =
            cluster.client_command(&["fs", "retire-ost", "fs-OST0000", "--remove", "--yes", "--mount"]);
        command.arg(point).env("PATH", site.root(CLIENT).join("bin")).stderr(std::process::Stdio::piped());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (removed, printed) = remove();
    assert!(
        !removed && printed.contains("fs-OST0000: it still holds files, such as /mnt/fs/old"),
        "{printed}"
    );
    site.run(CLIENT, "lfs migrate /mnt/fs/old");
    assert_eq!(remove(), (true, String::new()));
    assert!(!site.mounted().contains_key("fs-OST0000"));
    assert!(!site.run("h1", "lctl --device MGS llog_print fs-client").contains("OST0000"));

    cluster.run_client("fs stop fs --no-hsm --yes --force");
    cluster.run_client("fs start fs --no-hsm");
    assert_eq!(site.count("mounted", &old.serial), 1);
    cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0001", &other)]);
    cluster.run_client("reload --yes");
    site.run(CLIENT, "lfs df");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0001"]);
}

#[test]
fn the_site_is_shut_down_and_started() {
    let (mut cluster, _) = created(fast_detection(), FOUR_TARGETS);
    let run = |what| {
        move |cluster: &mut _| {
            let command = begin(cluster, what);
            finish(cluster, command);
        }
    };
    assert_eq!(order_of(&mut cluster, "unmounted", run("site/shutdown")), STOP_ORDER);
    assert!(cluster.is_off("h0") && cluster.is_off("h1"));
    // A site-wide power outage also restarts the manager.
    cluster.crash_manager();
    assert_eq!(order_of(&mut cluster, "mounted", run("site/start")), START_ORDER);
    let mut fenced = cluster.fenced();
    fenced.sort();
    assert_eq!(fenced, ["h0 on", "h1 on"]);
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "MDT0001", "OST0000"]);
}
