//! Tests how `ctool fs stop` and `fs start` handle HSM requests. The daemon and a mover run on an embedded
//! Lustre with the same file system name.

use harness::ha::Cluster;
use harness::{Daemon, FSNAME, FileSet, Gate, MoverSettings, Request, Settings, Signal, Testbed};

use super::support::*;

#[test]
fn running_requests_finish_before_a_stop_and_queued_ones_resume_after_the_start() {
    let mut cluster = Cluster::with_site(slow_detection());
    let disks = [cluster.add_disk(1, ON_H0), cluster.add_disk(1, ON_H1)];
    cluster.write_file_system(FSNAME, &[("MDT0000", &disks[0]), ("OST0000", &disks[1])]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.run_client(&format!("fs create {FSNAME} --yes"));

    let bed = Testbed::start("fs-stop");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "all");
    let mover = MoverSettings::new(&bed, "m1", 1).own_archive(&bed).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 1..6);
    files.archive(&Request::default());
    bed.wait("three archive requests are running", || daemon.status()["running_archive"] == 3);

    let line = |verb: &str| format!("fs {verb} {FSNAME} --hsm-socket {}", bed.api_socket().display());
    let printed = cluster.run_client(&(line("stop") + " --dry-run"));
    assert!(printed.contains("3 running requests") && daemon.status()["locked"] != 1, "{printed}");
    let is_locked = || daemon.status()["locked"] == 1;
    let begin_stop = || {
        let stop = line("stop") + " --yes";
        let stop = cluster.client_command(&stop.split(' ').collect::<Vec<_>>()).spawn().unwrap();
        bed.wait("the daemon is locked", is_locked);
        stop
    };

    // Interrupting the stop unlocks the daemon again.
    let mut stop = begin_stop();
    rustix::process::kill_process(rustix::process::Pid::from_child(&stop), Signal::INT).unwrap();
    assert_eq!((stop.wait().unwrap().code(), is_locked()), (Some(130), false));

    let mut stop = begin_stop();
    cluster.settle();
    assert_eq!(cluster.site().mounted().len(), 2);
    gate.open();
    assert!(stop.wait().unwrap().success());
    assert_eq!((cluster.site().mounted().len(), mover.copies()), (0, 3));

    let start = line("start") + " --no-wait";
    let begun = cluster.client(&start.split(' ').collect::<Vec<_>>());
    assert!(String::from_utf8_lossy(&begun.stderr).contains("stays locked") && is_locked(), "{begun:?}");
    let printed = String::from_utf8(begun.stdout).unwrap();
    cluster.run_client(&format!("wait {}", printed.split_whitespace().next_back().unwrap()));
    cluster.run_client(&line("start"));
    files.wait_archived();
}
