//! The scripted HA demo: a server crashes, another hangs, one returns, and the manager is killed. The result
//! is verified against the resource agents' own records.

use std::process::{Command, ExitCode, Stdio};

use harness::TEST_VARIABLE;
use harness::demo::{self, Step};
use harness::ha::{Cluster, Etcd, Record};

/// Runs the demo. With `verbose`, lists all starts and stops at the end.
pub fn run(verbose: bool) -> ExitCode {
    let step = Step::begin("starting four servers", 1);
    let (mut cluster, etcd) = super::start(Etcd::is_installed());
    step.end("Four simulated servers run in two failover pairs, each with one Lustre target");
    show(&cluster, &["status"]);
    fail_servers(&mut cluster);
    if etcd.is_some() {
        kill_the_leader(&mut cluster);
    } else {
        restart_the_manager(&mut cluster);
    }
    summary(&cluster, verbose)
}

/// Runs a `ctool ha` command and prints it with its output.
fn show(cluster: &Cluster, arguments: &[&str]) {
    let mut command = Command::new(cluster.program("ctool"));
    command.arg("ha").args(arguments).env("COORDINATOOL_HA_SOCKET", cluster.socket());
    command.env(TEST_VARIABLE, cluster.directory()).stdin(Stdio::null());
    demo::show(&format!("ctool ha {}", arguments.join(" ")), &mut command);
}

fn fail_servers(cluster: &mut Cluster) {
    let step = Step::begin("crashing oss2", 1);
    cluster.kill_agent("oss2");
    cluster.wait_placed(&[("pool-ost0", "oss1"), ("pool-ost1", "oss1")]);
    step.end("oss2 crashed. The manager fenced it and started its target on oss1");
    show(cluster, &["events", "-n", "8"]);

    let step = Step::begin("freezing mds1", 1);
    cluster.pause_agent("mds1");
    cluster.wait_placed(&[("pool-mdt0", "mds2"), ("pool-mdt1", "mds2")]);
    step.end("mds1 hung. The manager powered it off before mds2 took over: no double mount");
    show(cluster, &["status"]);

    let step = Step::begin("booting oss2", 1);
    cluster.start_agent("oss2");
    cluster.wait_host("oss2", "connected");
    step.end("oss2 is back. Its target stays on oss1 until you request the failback");
    show(cluster, &["failback", "--onto", "oss2"]);
}

fn kill_the_leader(cluster: &mut Cluster) {
    let step = Step::begin("killing the leading manager and oss1", 1);
    cluster.manager("mgmt1").kill();
    cluster.power_off("oss1");
    cluster.wait_placed(&[("pool-ost0", "oss2"), ("pool-ost1", "oss2")]);
    step.end("The leading manager and oss1 died together. A standby moved the targets to oss2");
    show(cluster, &["status"]);
}

fn restart_the_manager(cluster: &mut Cluster) {
    let step = Step::begin("killing the manager", 1);
    let before = count(cluster, "start");
    cluster.crash_manager();
    cluster.wait_placed(&[
        ("pool-mdt0", "mds2"),
        ("pool-mdt1", "mds2"),
        ("pool-ost0", "oss1"),
        ("pool-ost1", "oss2"),
    ]);
    assert_eq!(count(cluster, "start"), before, "a manager restart must not start any resource");
    step.end("The manager was killed and restarted. No target moved, so upgrades are safe");
    println!("Install etcd and etcdctl to see a standby manager take over instead.");
}

/// Returns the number of finished resource agent calls with this action.
fn count(cluster: &Cluster, what: &str) -> usize {
    cluster.history().iter().filter(|record| record.what == what && record.code != "begin").count()
}

fn summary(cluster: &Cluster, verbose: bool) -> ExitCode {
    if verbose {
        println!("\n{:<6}  {:<6}  {:<9}  exit code", "server", "action", "resource");
        let changes = |record: &&Record| ["start", "stop"].contains(&&*record.what) && record.code != "begin";
        for Record { host, what, resource, code } in cluster.history().iter().filter(changes) {
            println!("{host:<6}  {what:<6}  {resource:<9}  {code}");
        }
    }
    let doubles = cluster.doubles();
    if doubles.is_empty() {
        println!(
            "\nSuccess: {} starts and {} stops, and no target was ever active on two \
                 servers\n(verified against the resource agents' own records).\n\nTry it yourself: \
                 tests/demo_ha.sh --shell",
            count(cluster, "start"),
            count(cluster, "stop"),
        );
        ExitCode::SUCCESS
    } else {
        println!(
            "\nFAILED: a resource was started twice: {doubles:?}; see {}",
            cluster.directory().display()
        );
        ExitCode::FAILURE
    }
}
