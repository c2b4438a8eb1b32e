//! The cluster init feature (`cltab` entries run by level), with real managers, agents and processes.

use std::collections::BTreeSet;
use std::fs;

use harness::ha::{Cluster, GroupShape, Shape};

/// Expands to the current host's name in a cltab command.
const HOST: &str = "$OCF_RESKEY_CRM_meta_on_node";

fn client_ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.client(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the lines that the cltab commands have written to the file `out`, joined by commas.
fn out(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.directory().join("out"))
        .unwrap_or_default()
        .lines()
        .collect::<Vec<_>>()
        .join(", ")
}

fn wait_out(cluster: &Cluster, expected: &str) {
    harness::poll(harness::wait_limit(), || (out(cluster).len() >= expected.len()).then_some(()));
    assert_eq!(out(cluster), expected);
    fs::remove_file(cluster.directory().join("out")).unwrap();
}

fn shape(hosts: usize) -> Shape {
    Shape::hosts(hosts).set("detection_time", "5s").set("monitor_interval", "1s").set("agent_grace", "30s")
}

/// Imports the groups from a cltab and a hactl file into the configuration.
fn import(cluster: &mut Cluster, cltab: &str, hactl: &str) {
    let directory = cluster.directory().display().to_string();
    let [table, control] = ["cltab", "hactl"].map(|name| format!("{directory}/{name}"));
    fs::write(&table, cltab.replace("OUT", &format!(">>{directory}/out")).replace("HOST", HOST)).unwrap();
    fs::write(&control, hactl).unwrap();
    let imported = client_ok(cluster, &["import", &table, &control, "--hosts", "h[0-2]"]);
    cluster.reshape(|shape| shape.more = imported.split_once("resource_groups:\n").unwrap().1.to_owned());
}

#[test]
fn a_cltab_is_run_level_by_level() {
    const CLTAB: &str = "\
:::log:/var/log/clinit
web:w1:plan:wait:echo plan HOST OUT
web:w2:test:test:echo no disk here; test HOST != h0
web:w3:start,2:wait:sleep 0.2; echo wait HOST OUT; exit 1
web:w4:start:respawn:trap 'echo int OUT; exit' INT; echo respawn OUT; sleep 1000
web:w5:12:once:echo once OUT
web:w6:start:off:echo off OUT
web:w7:stop:wait:echo stop HOST OUT
idle:i1:start:wait:echo idle OUT
";
    let mut cluster = Cluster::new(shape(3));
    import(&mut cluster, CLTAB, "web start\n#idle start\n");
    cluster.start_agents();
    cluster.start_manager();
    wait_out(&cluster, "plan h0, stop h0, plan h1, wait h1, respawn");
    cluster.wait_phase(&["web"], "running");
    let status = client_ok(&cluster, &["status"]);
    assert!(status.contains("test fails on h0: `echo") && status.contains("`: no disk here"), "{status}");
    assert_eq!(
        client_ok(&cluster, &["hastat"]),
        "{\n  web => { h1 => { level => \"start\", state => \"DONE\" } },\n}\n"
    );

    cluster.kill_agent("h1");
    cluster.start_agent("h1");
    import(&mut cluster, CLTAB, "web 2\n");
    cluster.crash_manager();
    wait_out(&cluster, "int, once");

    import(&mut cluster, &CLTAB.replace("echo once", "echo changed"), "web 2\n");
    client_ok(&cluster, &["reload", "-y"]);
    wait_out(&cluster, "changed");

    client_ok(&cluster, &["leave", "h1"]);
    wait_out(&cluster, "stop h1, plan h0, stop h0, plan h2, wait h2, changed");
    client_ok(&cluster, &["activate", "h1"]);
    cluster.shut_down("h2");
    wait_out(&cluster, "stop h2, plan h1, wait h1, changed");

    import(&mut cluster, "idle:i1:start:wait:true", "");
    client_ok(&cluster, &["reload", "-y"]);
    wait_out(&cluster, "stop h1");
    assert_eq!((client_ok(&cluster, &["hastat"]), cluster.fenced()), ("{}\n".to_owned(), vec![]));
}

#[test]
fn processes_are_respawned_and_terminated_like_under_init() {
    let mut cluster = Cluster::new(shape(1));
    let cltab = "\
g:daemon:start:wait:setsid sleep 1000 & echo $! OUT.daemon
g:deaf:start:respawn:trap 'echo INT $(date +%s) OUT' INT; trap 'echo TERM $(date +%s) OUT' TERM; echo $$ OUT.deaf; while :; do sleep 1; done
g:dies:start:respawn:echo OUT.dies; exit 3
g:check:start:test:false
g:end:stop:wait:kill -0 $(cat DIR/out.daemon) && echo stop $(date +%s) OUT
";
    let directory = cluster.directory().to_owned();
    import(&mut cluster, &cltab.replace("DIR", directory.to_str().unwrap()), "g start");
    cluster.start_agents();
    cluster.start_manager();
    let status = cluster.wait("both failing entries are reported as degraded", |status| {
        ["dies", "check"].map(|name| status.seen(name, "h0")) == ["degraded"; 2]
    });
    assert!(
        status.runs_on("g", "h0")
            && client_ok(&cluster, &["status"]).contains("respawning too rapidly (exit status: 3)")
    );
    assert!(client_ok(&cluster, &["hastat"]).contains("FAILED"));
    let read = |name: &str| fs::read_to_string(directory.join(format!("out.{name}"))).unwrap();
    let proc_file =
        |name, file| fs::read_to_string(format!("/proc/{}/{file}", read(name).trim())).unwrap_or_default();
    assert!(read("dies").lines().count() >= 7);
    let lacks_cgroups = status.alerts.iter().any(|alert| alert.object == "h0" && alert.kind == "no_cgroups");
    assert!(lacks_cgroups || proc_file("daemon", "cgroup") != proc_file("deaf", "cgroup"));

    client_ok(&cluster, &["stop", "g"]);
    let written = out(&cluster);
    let (events, at): (Vec<_>, Vec<u64>) = written
        .split(", ")
        .filter_map(|line| line.split_once(' '))
        .map(|(events, at)| (events, at.parse::<u64>().unwrap()))
        .unzip();
    assert_eq!(events, ["INT", "TERM", "stop"], "the daemonized process must live until the `stop` level");
    assert!(at[1] - at[0] >= 4 && at[2] - at[1] >= 9, "{written}");
    cluster.wait_until("all processes have exited", |_| {
        proc_file("daemon", "cmdline").is_empty() && proc_file("deaf", "cmdline").is_empty()
    });
}

#[test]
fn one_dead_host_among_a_hundred_blocks_no_group() {
    let groups = (0..10).map(|number| GroupShape::new(&format!("g{number}"), "any", &[]));
    let slow = shape(100)
        .set("heartbeat_interval", "1s")
        .set("fresh_time", "4s")
        .set("proof_age", "5s")
        .set("monitor_interval", "5s");
    let mut cluster = Cluster::new(groups.fold(slow, Shape::group));
    cluster.host_names().iter().skip(1).for_each(|host| cluster.start_agent(host));
    cluster.start_manager();
    let places = |cluster: &Cluster| {
        let status = cluster.wait("all groups are running", |status| {
            status
                .groups
                .iter()
                .all(|group| group.location.as_ref().is_some_and(|host| cluster.is_placed(&group.id, host)))
        });
        status.groups.into_iter().flat_map(|group| group.location).collect::<BTreeSet<_>>()
    };
    let first = places(&cluster);
    assert_eq!(first.len(), 10, "{first:?}");

    let victim = first.first().unwrap();
    cluster.pause_agent(victim);
    cluster.wait_host(victim, "off");
    assert_eq!((places(&cluster).len(), cluster.fenced()), (10, vec![format!("{victim} off")]));
}
