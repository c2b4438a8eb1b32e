//! Tests `ctool fs param`, and checks the results with `lctl` on the servers.

use std::fs::File;
use std::io::Write;

use harness::ha::{CLIENT, Cluster};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::support::{ON_H0, ON_H1, created, refused, slow_detection, wait_mounted};

const PATH: &str = "/api/v1/ha/file-systems/fs/parameters";

/// Creates a file system with the MGS and the MDT on h0 and an OST on h1.
fn running() -> Cluster {
    created(slow_detection(), [("MDT0000", ON_H0), ("OST0000", ON_H1)]).0
}

fn live(cluster: &Cluster, host: &str, name: &str) -> String {
    cluster.site().run(host, &format!("lctl get_param -n {name}")).trim().to_owned()
}

fn log(cluster: &Cluster, name: &str) -> String {
    cluster.site().run("h0", &format!("lctl --device MGS llog_print {name}"))
}

#[track_caller]
fn assert_contains(printed: &str, words: &[&str]) {
    assert!(words.iter().all(|words| printed.contains(words)), "expected {words:?} in:\n{printed}");
}

/// Runs the client with a terminal as standard input, and types `keys`.
fn type_in(cluster: &Cluster, arguments: &[&str], keys: &str) {
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&keyboard).and_then(|()| unlockpt(&keyboard)).unwrap();
    let terminal = File::open(ptsname(&keyboard, Vec::new()).unwrap().to_str().unwrap()).unwrap();
    let mut keyboard = File::from(keyboard);
    keyboard.write_all(keys.as_bytes()).unwrap();
    let output = cluster.client_command(arguments).stdin(terminal).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_parameter_is_set_edited_and_unset() {
    let mut cluster = running();
    cluster.mount_client("fs");
    assert_contains(&cluster.run_client("param list"), &["no parameters are set"]);
    assert_contains(
        &cluster.run_client("param list --all"),
        &["lod.fs-*.qos_threshold_rr", "17%", "round-robin"],
    );
    assert_contains(&refused(&cluster, "param set max_dirty_mb=9999"), &["0 to 2047"]);
    assert_contains(&refused(&cluster, "param set max_drity_mb=1"), &["did you mean `max_dirty_mb`?"]);
    assert_contains(&refused(&cluster, "param get at_max --fs sf"), &["no file system sf"]);
    assert_contains(
        &cluster.run_client("param set max_dirty_mb=64 --dry-run"),
        &["set_param -P osc.fs-*.max_dirty_mb=64"],
    );
    // The log does not exist until something is written to it.
    let printed = cluster.site().try_run("h0", "lctl --device MGS llog_print params");
    assert_eq!(printed.status.code(), Some(libc::ENOENT));

    cluster.run_client("param set max_dirty_mb=1G");
    assert_eq!(live(&cluster, CLIENT, "osc.*.max_dirty_mb"), "1024");
    assert_contains(&cluster.run_client("param unset max_dirty_mb"), &["clients keep the current value"]);

    cluster.run_client("param set brw_size=8 --reason streams");
    cluster.run_client("param set brw_size-=5");
    type_in(&cluster, &["param", "set", "brw_size"], "2\n");
    assert_eq!(live(&cluster, "h1", "obdfilter.*.brw_size"), "32");
    cluster.kill_manager();
    cluster.start_manager();
    wait_mounted(&cluster, "fs-MDT0000", "h0");
    wait_mounted(&cluster, "fs-OST0000", "h1");
    let shown = cluster.run_client("param get brw_size");
    assert_contains(
        &shown,
        &[
            "1 to 64 (MiB)",
            "obdfilter.fs-OST0000.brw_size=32 on h1",
            "set obdfilter.fs-*.brw_size=8: streams",
        ],
    );
    assert_contains(&cluster.run_client("param list"), &["obdfilter.fs-*.brw_size  32"]);

    // The catalog has no default for this parameter, so it returns to its value before the first of the three
    // changes.
    cluster.run_client("param unset brw_size");
    assert_eq!(
        (live(&cluster, "h1", "obdfilter.*.brw_size"), log(&cluster, "params")),
        ("4".to_owned(), String::new())
    );
    assert_contains(&refused(&cluster, "param unset brw_size"), &["is not set"]);
    cluster.run_client("param set osc.not_yet_known=1 --force");
    assert_contains(&log(&cluster, "params"), &["osc.fs-*.not_yet_known, value: 1"]);
}

#[test]
fn diff_finds_changes_made_by_hand() {
    let mut cluster = running();
    cluster.run_client("param set at_max=400");
    assert_eq!(cluster.run_client("param diff"), "no differences\n");
    for (host, by_hand, found, remedy) in [
        ("h1", "set_param at_max=500", "at_max is 500 on h1; the MGS has 400", "set at_max=400"),
        ("h0", "set_param -P -d at_max", "at_max was removed from the MGS manually", "unset at_max"),
        (
            "h0",
            "set_param -P mdt.*.hsm.max_requests=9",
            "was set to 9 manually",
            "unset mdt.*.hsm.max_requests",
        ),
        ("h0", "conf_param fs.sys.timeout=40", "manually with conf_param fs.sys.timeout", "unset timeout"),
        (
            "h0",
            "conf_param fs-MDT0000.mdd.atime_diff=5",
            "with conf_param fs-MDT0000.mdd.atime_diff",
            "set atime_diff=5",
        ),
        (
            "h0",
            "set_param mdt.*.hsm.loop_period=1",
            "is 1 on h0; it is not set on the MGS, and its default is 10",
            "unset loop_period",
        ),
        (
            "h1",
            "set_param at_min=9",
            "at_min is 9 on h1; it is not set on the MGS, and other servers or targets have the value 5",
            "set at_min=5",
        ),
    ] {
        cluster.site().run(host, &format!("lctl {by_hand}"));
        assert_contains(&refused(&cluster, "param diff --fs fs"), &[found]);
        cluster.run_client(&format!("param {remedy} --fs fs"));
        assert_eq!(cluster.run_client("param diff --fs fs"), "no differences\n", "{by_hand}");
    }
    assert_eq!([live(&cluster, "h1", "timeout"), live(&cluster, "h1", "at_max")], ["100", "600"]);
    for name in ["fs-client", "fs-MDT0000", "fs-OST0000"] {
        assert!(!log(&cluster, name).contains("parameter:"), "{}", log(&cluster, name));
    }

    // A viewer cannot read lists or pass options to `lctl` through the parameter name.
    for (name, code) in [
        ("mdt.*.recovery_time_soft", 200),
        ("mdt.*.exports.*.uuid", 404),
        ("mgc.*.import", 404),
        ("mdt.*.*", 404),
        ("-R", 400),
        ("..%2Fetc", 400),
    ] {
        assert_eq!(cluster.ask("GET", &format!("{PATH}?name={name}"), "").code, code, "{name}");
    }
    assert_contains(&cluster.ask("POST", PATH, r#"{"name": "at_min"}"#).errors(), &["missing field `value`"]);

    cluster.kill_agent("h1");
    cluster.wait("h1 is disconnected", |status| !status.is_connected("h1"));
    cluster.site().run("h0", "lctl set_param at_history=1");
    assert_contains(&refused(&cluster, "param diff --fs fs"), &["at_history is 1 on h0", "warning: h1"]);
    cluster.kill_agent("h0");
    assert_contains(
        &refused(&cluster, "param diff --fs fs"),
        &["cannot compare the parameters", "cannot query the MGS"],
    );
    assert_contains(&refused(&cluster, "param set at_max=1 --fs fs"), &["cannot query the MGS"]);
}

#[test]
fn unset_reaches_a_server_that_has_lost_its_targets() {
    let cluster = running();
    cluster.run_client("param set at_max=400");
    cluster.run_client("move fs-OST0000 --to h0");
    wait_mounted(&cluster, "fs-OST0000", "h0");
    assert_contains(&cluster.run_client("param get at_max"), &["at_max=400 on h[0-1]"]);
    cluster.run_client("param unset at_max");
    assert_eq!(live(&cluster, "h1", "at_max"), "600");
    cluster.site().run("h1", "lctl set_param at_max=7");
    assert_contains(&refused(&cluster, "param diff"), &["at_max is 7 on h1"]);
}

#[test]
fn block_quota_reaches_mdts_and_root_squash_reaches_clients() {
    let cluster = running();
    cluster.mount_client("fs");
    cluster.site().run("h0", "lctl conf_param fs.quota.ost=u");
    cluster.site().run("h0", "lctl conf_param fs.mdt.root_squash=8:8");
    cluster.run_client("param set quota.ost=ug");
    assert_eq!(live(&cluster, "h0", "osd-*.fs-MDT0000.quota_slave_dt.enabled"), "ug");
    assert_eq!(live(&cluster, "h0", "osd-*.fs-MDT0000.quota_slave.enabled"), "none");
    assert_eq!(live(&cluster, "h1", "osd-*.fs-OST0000.quota_slave.enabled"), "ug");
    cluster.run_client("param set root_squash=99:99");
    assert_eq!(live(&cluster, "h0", "mdt.*.root_squash"), "99:99");
    assert_eq!(live(&cluster, CLIENT, "llite.*.root_squash"), "99:99");
    for name in ["fs-client", "fs-MDT0000", "fs-OST0000"] {
        assert!(!log(&cluster, name).contains("parameter:"), "{}", log(&cluster, name));
    }
    assert_eq!(cluster.run_client("param diff"), "no differences\n");
}

#[test]
fn the_logs_of_older_versions_are_read_and_changed() {
    let cluster = running();
    let site = cluster.site();
    site.set_version("h0", "2.15.3");
    let many: Vec<String> = (1..=50).map(|seconds| format!("at_history={seconds}")).collect();
    site.run("h0", &format!("lctl set_param -P {}", many.join(" ")));
    assert_eq!(log(&cluster, "params"), "", "this Lustre version stops printing at cancelled records");
    assert_contains(&refused(&cluster, "param diff"), &["at_history was set to 50 manually"]);
    cluster.run_client("param unset at_history");
    assert_eq!(cluster.run_client("param diff"), "no differences\n");

    site.set_version("h0", "2.12.9");
    site.run("h0", "lctl conf_param fs.sys.timeout=40");
    cluster.run_client("param unset timeout");
    assert!(!log(&cluster, "fs-client").contains("timeout"));
}
