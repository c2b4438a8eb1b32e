//! Tests the mock Lustre programs: their output matches recordings of the real programs, they fail as
//! Lustre's source code does, and the ledger detects double use of a disk.

use std::process::Stdio;

use harness::TestDirectory;
use harness::ha::Site;

const SESSION: &str = include_str!("../../data/lustre/mkfs-mount-params.txt");
const EDGE_CASES: &str = include_str!("../../data/lustre/server-edge-cases.txt");
const EDGE_CASES_2_15: &str = include_str!("../../data/lustre/server-2.15.txt");
const PARTNERS: &str = "--servicenode=192.168.77.1@tcp --servicenode=192.168.77.2@tcp";
const OST: &str = "mkfs.lustre --ost --fsname=testfs0 --mgsnode=192.168.77.1@tcp";

/// Returns the site as it was before [`SESSION`] began, plus a blank disk `spare`.
fn real_site() -> (Site, TestDirectory) {
    let directory = TestDirectory::new("site");
    let site = Site::new(directory.join("site"));
    site.set_host("a", &["192.168.77.1@tcp"]);
    site.set_host("b", &["192.168.77.2@tcp"]);
    for host in ["a", "b"] {
        site.set_version(host, "2.17.57");
    }
    site.add_disk("loop", 500, &["a:loop0"]);
    site.add_disk("spare", 500, &["a:sdx", "b:sdy"]);
    for (host, disk, mkfs) in [
        ("a", "vdb", "mkfs.lustre --mgs --mdt --fsname=testfs0 --index=0".to_owned()),
        ("a", "vdc", "mkfs.lustre --mdt --fsname=testfs0 --index=1 --mgsnode=192.168.77.1@tcp".to_owned()),
        ("a", "vdd", format!("{OST} --index=0 {PARTNERS}")),
        ("b", "vde", format!("{OST} --index=1 {PARTNERS}")),
    ] {
        site.add_disk(disk, 1000, &[&format!("a:{disk}"), &format!("b:{disk}")]);
        site.make_directory(host, &format!("/mnt/{disk}"));
        site.run(host, &format!("{mkfs} /dev/{disk}"));
        site.run(host, &format!("mount -t lustre /dev/{disk} /mnt/{disk}"));
    }
    for (host, point) in [("a", "/mnt/n"), ("b", "/mnt/n"), ("a", "/mnt/lustre")] {
        site.make_directory(host, point);
    }
    site.run("a", "mount -t lustre 192.168.77.1@tcp:/testfs0 /mnt/lustre");
    site.run(
        "a",
        "lctl set_param -P mdt.*.hsm_control=enabled mdt.*.hsm.max_requests=1000 mdt.*.hsm.loop_period=1",
    );
    (site, directory)
}

/// Runs a command and returns its standard error, standard output and exit code in the format of [`SESSION`].
fn run_line(site: &Site, host: &str, line: &str) -> String {
    let output = site.try_run(host, line);
    let printed = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    format!("{printed}[exit {}]\n", output.status.code().unwrap())
}

/// Runs a script of lines `HOST: COMMAND => EXPECTED`. The output must contain `EXPECTED`. Without `=>`, the
/// command must succeed.
fn run_script(site: &Site, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (host, rest) = line.split_once(": ").unwrap();
        let (command, expected) = rest.split_once(" => ").unwrap_or((rest, "[exit 0]"));
        let answer = run_line(site, host, command);
        assert!(answer.replace('\n', " ").contains(expected), "{line}\n{answer}");
    }
}

#[test]
fn a_recorded_session_replays_identically() {
    let (site, _directory) = real_site();
    let mut count = 0;
    for step in format!("\n{SESSION}").split("\n$ ").skip(1) {
        let (line, real) = step.split_once('\n').unwrap();
        let comparable = |text: &str| {
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            if line.ends_with("llog_catlist") {
                // The order of directory entries is undefined.
                lines.sort();
            } else if line.starts_with("lfs df") {
                // The mock disks have different sizes, so ignore the numbers.
                let figures = |(at, it): (usize, char)| if (20..60).contains(&at) { ' ' } else { it };
                lines.iter_mut().skip(1).for_each(|line| *line = line.char_indices().map(figures).collect());
            }
            lines
        };
        let ours = run_line(&site, "a", line);
        if line == "lctl get_param osc.*.max_dirty_mb" {
            // The real site had more clients, and they had not received the new value yet.
            assert!(
                ours.starts_with("osc.testfs0-OST0000-osc-ffff8881") && ours.contains(".max_dirty_mb=128\n")
            );
        } else {
            assert_eq!(comparable(&ours), comparable(real), "{line}");
        }
        count += 1;
    }
    assert_eq!((count, site.violations()), (SESSION.matches("\n[exit ").count(), vec![]));
}

/// Returns three hosts as in [`EDGE_CASES`]: the MGS, an MDT and an OST on s1, an MDT and a blank disk on s2,
/// and the client c2.
fn site_of_edge_cases() -> (Site, TestDirectory) {
    let directory = TestDirectory::new("site");
    let site = Site::new(directory.join("site"));
    for (host, nid) in [("s1", "192.168.77.1@tcp"), ("s2", "192.168.77.2@tcp"), ("c2", "192.168.77.4@tcp")] {
        site.set_host(host, &[nid]);
        site.set_version(host, "2.17.57_62_gc881f8e_dirty");
    }
    let target = |role: &str| format!("{role} --fsname=testfs --mgsnode=192.168.77.1@tcp");
    for (host, disk, options) in [
        ("s1", "vdb", "--mgs".to_owned()),
        ("s1", "vde", target("--mdt --index=0")),
        ("s2", "vde", target("--mdt --index=1")),
        ("s1", "vdf", target("--ost --index=0")),
    ] {
        site.add_disk(&format!("{host}{disk}"), 1000, &[&format!("{host}:{disk}")]);
        site.make_directory(host, &format!("/srv/{disk}"));
        site.run(host, &format!("mkfs.lustre {options} /dev/{disk}"));
        site.run(host, &format!("mount -t lustre /dev/{disk} /srv/{disk}"));
    }
    site.add_disk("blank", 2048, &["s2:vdb"]);
    site.make_directory("c2", "/mnt/lustre");
    site.run("c2", "mount -t lustre 192.168.77.1@tcp:/testfs /mnt/lustre");
    (site, directory)
}

#[test]
fn failures_and_empty_results_match_a_real_lustre() {
    let (site, _directory) = site_of_edge_cases();
    assert_replays(&site, EDGE_CASES);
}

#[test]
fn failures_match_a_real_lustre_2_15() {
    let (site, _directory) = site_of_edge_cases();
    site.set_version("s1", "2.15.8");
    site.add_disk("ost1", 1000, &["s1:vdg"]);
    site.make_directory("s1", "/srv/vdg");
    site.run("s1", "mkfs.lustre --ost --index=1 --fsname=testfs --mgsnode=192.168.77.1@tcp /dev/vdg");
    site.run("s1", "mount -t lustre /dev/vdg /srv/vdg");

    run_script(&site, "s1: lctl --device MGS llog_print params => [exit 2]");
    assert_replays(&site, EDGE_CASES_2_15);
}

/// Runs the commands of a recorded session, and compares their output with the recording.
fn assert_replays(site: &Site, recording: &str) {
    // `lfs find` repeats its error for each directory entry, and `mkfs.lustre` parses its options twice.
    let without_repeats = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.dedup();
        lines
    };
    let session = format!("\n{recording}");
    let steps: Vec<&str> = session.split("\n$ ").skip(1).collect();
    assert_eq!(steps.len(), recording.matches("\n[exit ").count());
    let mut differences = Vec::new();
    for step in steps {
        let (line, real) = step.split_once('\n').unwrap();
        let (host, command) = line.split_once(": ").unwrap();
        let mock = run_line(site, host, command);
        if without_repeats(&mock) != without_repeats(real) {
            differences.push(format!("$ {line}\n-- real:\n{real}\n-- mock:\n{mock}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn a_power_cut_leaves_partially_written_disks() {
    let (site, _directory) = real_site();
    let mkfs = format!("{OST} --reformat --index=7 {PARTNERS} /dev/sdy");
    let mount = "mount -t lustre /dev/sdy /mnt/n";
    site.sign("spare", "xfs", "my data");
    for (program, point, then) in [
        (&*mkfs, "before-format", "b: blkid -p -o export /dev/sdy => LABEL=my\\ data TYPE=xfs"),
        (&mkfs, "after-wipe", "b: blkid -p -o export /dev/sdy => [exit 2]"),
        (
            &mkfs,
            "after-label",
            "b: e2label /dev/sdy => testfs0:OST0007\nb: tunefs.lustre -n /dev/sdy => [exit 19]",
        ),
        (&mkfs, "after-mountdata", "a: tunefs.lustre -n /dev/disk/by-id/wwn-0xspare => first_time update"),
        (mount, "before-registration", "a: lctl --device MGS llog_print testfs0-OST0007 => [exit 2]"),
        (
            mount,
            "after-registration",
            "b: e2label /dev/sdy => :OST0007\nb: mount.lustre /dev/sdy /mnt/n => [exit 98]",
        ),
    ] {
        site.hold("spare", point);
        let mut held = site.command("b", program).stdout(Stdio::null()).spawn().unwrap();
        assert_eq!(site.wait_held("spare", point), "b");
        site.power_off("b");
        assert_eq!(held.wait().unwrap().code(), None);
        site.release("spare", point);
        run_script(&site, then);
    }
    run_script(
        &site,
        "b: mount -t lustre -o writeconf /dev/sdy /mnt/n\nb: e2label /dev/sdy => testfs0-OST0007",
    );
    run_script(&site, "a: lfs df => testfs0-OST0001_UUID: Input/output error\na: lfs df => [OST:7]");
    assert_eq!((site.count("format-begun", "spare"), site.count("formatted", "spare")), (3, 1));
    assert_eq!(site.violations(), []);
}

#[test]
fn a_real_raw_log_is_reduced_to_the_records_that_lctl_prints() {
    let raw = include_str!("../../data/lustre/llog_print.raw.txt");
    let active = coordinatool_ha_model::file_system::llog::active_records(raw);
    assert_eq!(active, include_str!("../../data/lustre/llog_print.not-raw.txt"));
}

#[test]
fn the_ledger_sees_disks_that_are_used_twice() {
    let (site, _directory) = real_site();
    site.hold("spare", "after-label");
    let mut held =
        site.command("b", &format!("{OST} --index=7 /dev/sdy")).stdout(Stdio::null()).spawn().unwrap();
    site.wait_held("spare", "after-label");
    run_script(&site, "a: e2fsck -f -n /dev/sdx\na: mount -t lustre /dev/vde /mnt/n => [exit 16]");
    site.release("spare", "after-label");
    assert!(held.wait().unwrap().success());
    let before = site.content("vde");
    run_script(&site, &format!("a: {OST} --index=8 --reformat /dev/vde"));
    assert!(site.content("vde") != before);
    let seen: Vec<_> = site.violations().into_iter().map(|entry| entry.detail).collect();
    let expected = [
        "e2fsck while another program uses it",
        "mount.lustre while it is mounted on b",
        "mkfs.lustre while it is mounted on b",
    ];
    assert_eq!(seen, expected);
}

#[test]
fn nids_change_only_through_replace_nids_or_writeconf() {
    let (site, _directory) = real_site();
    site.set_host("b", &["10.0.0.9@o2ib1"]);
    let script = format!(
        "a: lfs df => testfs0-OST0001_UUID: Input/output error
         a: lctl replace_nids testfs0-OST0001 10.0.0.9@o2ib1 => [exit 115]
         b: lctl replace_nids testfs0-OST0001 10.0.0.9@o2ib1 => must be run on the MGS
         b: umount /mnt/vde
         a: umount /mnt/lustre /mnt/vdd /mnt/vdc /mnt/vdb
         b: {OST} --index=7 /dev/sdy
         b: mount -t lustre /dev/sdy /mnt/n => Is the MGS running? [exit 5]
         a: mount -t lustre -o nosvc /dev/vdb /mnt/vdb
         a: lctl replace_nids testfs0-OST0001 10.0.0.9@o2ib1
         a: lctl llog_print testfs0-MDT0001 => nid: 10.0.0.9@o2ib1(0x500010a000009)
         a: umount /mnt/vdb
         a: tunefs.lustre --writeconf /dev/vdb
         a: e2label /dev/vdb => testfs0=MDT0000
         a: mount -t lustre /dev/vdb /mnt/vdb
         a: lctl llog_catlist => config_log: testfs0-MDT0000 config_log: testfs0-client [exit 0]
         b: mount -t lustre /dev/vde /mnt/vde => [exit 2]
         b: tunefs.lustre --erase-param failover.node --servicenode=10.0.0.9@o2ib1 --writeconf /dev/vde
         b: mount -t lustre /dev/vde /mnt/vde
         a: mount -t lustre 192.168.77.1@tcp:/testfs0 /mnt/lustre
         a: lfs df /mnt/lustre => [OST:1]"
    );
    run_script(&site, &script);
}

#[test]
fn parameters_are_per_host_and_permanent_ones_come_back() {
    let (site, _directory) = real_site();
    run_script(
        &site,
        "a: lctl set_param -P obdfilter.*.brw_size=16
         b: lctl set_param obdfilter.*.brw_size=8 obdfilter.*.sync_journal=1
         b: lctl set_param obdfilter.*.brw_size=much => [exit 22]
         a: lctl get_param obdfilter.*.{brw_size,sync_journal} => brw_size=16 obdfilter.testfs0-OST0000.sync_journal=0
         b: umount /mnt/vde
         b: lctl get_param obdfilter.*.brw_size => param_path 'obdfilter/*/brw_size': No such file or directory [exit 2]
         b: mount -t lustre /dev/vde /mnt/vde
         b: lctl get_param -n obdfilter.*.{brw_size,sync_journal} => 16 0 [exit 0]
         a: lctl conf_param testfs0.sys.at_max=400
         b: lctl get_param at_max => at_max=400
         a: lctl get_param mdt.*0.exports.192.168.77.2@tcp.uuid => uuid=testfs0-MDT0000-lwp-OST0001_UUID
         a: lfs setstripe -i 1 /mnt/lustre/old
         a: lctl set_param osp.testfs0-OST0001*.max_create_count=0
         a: lfs setstripe -i 1 /mnt/lustre/new
         a: lfs find /mnt/lustre --ost 0 => /mnt/lustre/new [exit 0]
         a: lfs migrate /mnt/lustre/old
         a: lfs find /mnt/lustre --ost testfs0-OST0000 => /mnt/lustre/new /mnt/lustre/old
         a: lctl del_ost --target testfs0-OST0001 => del_ost: cancelled 5 catalog entries
         a: lctl list_param osp.testfs0-OST0001* => [exit 2]",
    );
}
