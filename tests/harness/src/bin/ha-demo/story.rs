//! The main job, told and proved: a server dies, another hangs, one comes back, the manager is killed. What was done is read
//! in the end from what the resource agents wrote down themselves.

use std::process::{ExitCode, Stdio};

use harness::demo::{self, Step};
use harness::ha::{Cluster, Etcd, Record};

/// Does all of it, and lists starts and stops at the end if `verbose`.
pub fn tell(verbose: bool) -> ExitCode {
    let step = Step::begin("four servers boot", 1);
    let (mut cluster, etcd) = super::start(Etcd::is_installed());
    step.end("Four servers in two pairs: each runs its own target, and could run its partner's");
    show(&cluster, &["status"]);
    run(&mut cluster);
    if etcd.is_some() {
        kill_the_leader(&mut cluster);
    } else {
        restart_the_manager(&mut cluster);
    }
    summary(&cluster, verbose)
}

/// Shows what an administrator sees.
fn show(cluster: &Cluster, arguments: &[&str]) {
    let mut command = cluster.client_command(arguments);
    command.stdout(Stdio::inherit());
    demo::show(&format!("coordinatool-client ha {}", arguments.join(" ")), &mut command);
}

fn run(cluster: &mut Cluster) {
    let step = Step::begin("oss2 dies", 1);
    cluster.kill_agent("oss2");
    cluster.wait_placed(&[("pool-ost0", "oss1"), ("pool-ost1", "oss1")]);
    step.end("oss2 died, and oss1 runs both targets: users waited so long, and nobody was called");
    show(cluster, &["events", "-n", "8"]);

    let step = Step::begin("mds1 hangs", 1);
    cluster.pause_agent("mds1");
    cluster.wait_placed(&[("pool-mdt0", "mds2"), ("pool-mdt1", "mds2")]);
    step.end("mds1 hung, and might still have written: it was powered off before mds2 took over");
    show(cluster, &["status"]);

    let step = Step::begin("oss2 boots", 1);
    cluster.start_agent("oss2");
    cluster.wait_host("oss2", "connected");
    step.end("oss2 boots, and waits: its target moves back when you say so");
    show(cluster, &["failback", "--onto", "oss2"]);
}

fn kill_the_leader(cluster: &mut Cluster) {
    let step = Step::begin("the leading manager and oss1 die together", 1);
    cluster.manager("mgmt1").kill();
    cluster.power_off("oss1");
    cluster.wait_placed(&[("pool-ost0", "oss2"), ("pool-ost1", "oss2")]);
    step.end("The leading manager was killed along with oss1: a standby took over, and failed it over");
    show(cluster, &["status"]);
}

fn restart_the_manager(cluster: &mut Cluster) {
    let step = Step::begin("the manager is killed", 1);
    let before = count(cluster, "start");
    cluster.crash_manager();
    cluster.wait_placed(&[
        ("pool-mdt0", "mds2"),
        ("pool-mdt1", "mds2"),
        ("pool-ost0", "oss1"),
        ("pool-ost1", "oss2"),
    ]);
    assert_eq!(count(cluster, "start"), before, "a restart of the manager starts nothing");
    step.end("The manager was killed and started again, and nothing moved: upgrade it at any time");
    println!("With etcd and etcdctl installed, this shows three managers, and kills the one that leads.");
}

/// How often something was done to a resource.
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
            "\nAll right: in {} starts and {} stops no target was ever on two servers, by the\nresource agents' own record.\n\nTry it yourself: tests/demo_ha.sh --shell",
            count(cluster, "start"),
            count(cluster, "stop"),
        );
        ExitCode::SUCCESS
    } else {
        println!("\nStarted twice: {doubles:?}; see {}", cluster.directory().display());
        ExitCode::FAILURE
    }
}
