//! Measures the downtime of a resource group when its host fails, with two hosts, real agents and the real
//! manager.
//!
//! Times come from the marker files that the resource agents write, not from the manager's status.

use std::fs;
use std::time::{Duration, SystemTime};

use harness::ha::{Cluster, GroupShape, Shape};

use crate::metrics::Metric;

/// How the host fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// The agent and its resources are gone, the kernel refuses connections, and the fence device immediately
    /// reports off.
    Off,
    /// The agent is killed but its resources keep running, so the host must be powered off.
    AgentKilled,
    /// The agent is paused by SIGSTOP. The kernel accepts connections but nothing responds, so the host must
    /// be powered off.
    Silent,
}

/// One failover scenario.
struct Case {
    name: &'static str,
    failure: Failure,
    settings: &'static [(&'static str, &'static str)],
    /// Number of targets that depend on the root resource, which is a pool.
    targets: usize,
    /// Duration of each start.
    start: Duration,
}

const NO_TIME: Duration = Duration::ZERO;
/// Declares a host lost as soon as its agent disconnects, like HALO's --fence-on-connection-close.
const NO_GRACE: (&str, &str) = ("agent_grace", "0");
/// Shortens the fence delay. The manager waits one heartbeat interval before fencing, to see whether other
/// hosts are lost too.
const SHORT_HEARTBEAT: (&str, &str) = ("heartbeat_interval", "100ms");
const HALO_CYCLE: (&str, &str) = ("monitor_interval", "5s");
const HALO_TEST_CYCLE: (&str, &str) = ("monitor_interval", "500ms");

/// Measures the failover of a host that is declared lost as soon as its agent disconnects.
pub fn declared_dead(runs: usize, quick: bool) -> (Vec<Metric>, Vec<String>) {
    let mut cases = vec![Case {
        name: "host off, agent gone, 5 s cycle",
        failure: Failure::Off,
        settings: &[NO_GRACE, HALO_CYCLE],
        targets: 1,
        start: NO_TIME,
    }];
    if !quick {
        cases.push(Case {
            name: "host on, agent gone, powered off, 5 s cycle",
            failure: Failure::AgentKilled,
            ..case(&cases[0])
        });
        cases.push(Case {
            name: "host off, agent gone, 0.5 s cycle",
            settings: &[NO_GRACE, HALO_TEST_CYCLE],
            ..case(&cases[0])
        });
        cases.push(Case {
            name: "host off, agent gone, 0.5 s cycle, heartbeat 0.1 s",
            settings: &[NO_GRACE, HALO_TEST_CYCLE, SHORT_HEARTBEAT],
            ..case(&cases[0])
        });
    }
    measure(&cases, runs)
}

/// Measures the failover with default settings, which give a disconnected agent 30 s to return.
pub fn with_grace(runs: usize) -> (Vec<Metric>, Vec<String>) {
    let case = Case {
        name: "host off, agent gone, default settings (30 s grace)",
        failure: Failure::Off,
        settings: &[],
        targets: 1,
        start: NO_TIME,
    };
    measure(&[case], runs)
}

/// Measures the failover of an unresponsive host with default settings.
pub fn silent(runs: usize) -> (Vec<Metric>, Vec<String>) {
    let case = Case {
        name: "unresponsive host, default settings",
        failure: Failure::Silent,
        settings: &[],
        targets: 1,
        start: NO_TIME,
    };
    measure(&[case], runs)
}

/// Measures the failover of a pool with eight targets that each take one second to start.
pub fn parallel_starts(runs: usize, quick: bool) -> (Vec<Metric>, Vec<String>) {
    let mut cases = vec![Case {
        name: "pool and 8 OSTs of 1 s each, host off, heartbeat 0.1 s",
        failure: Failure::Off,
        settings: &[NO_GRACE, HALO_TEST_CYCLE, SHORT_HEARTBEAT],
        targets: 8,
        start: Duration::from_secs(1),
    }];
    if !quick {
        cases.push(Case {
            name: "pool and 8 OSTs of 1 s each, host off",
            settings: &[NO_GRACE],
            ..case(&cases[0])
        });
    }
    measure(&cases, runs)
}

fn case(of: &Case) -> Case {
    Case { ..*of }
}

/// Simulates a power loss of h0: its fence device reports off immediately.
///
/// The host stops responding only after the manager has queried the device. Until then, the kernel of this
/// machine refuses connections to the agent's port, which a powered-off host would not do.
fn switch_off(cluster: &mut Cluster) {
    let directory = cluster.directory().to_owned();
    let write =
        |name: &str| fs::write(directory.join(name), "off\n").expect("cannot write the fence device's state");
    write("says/h0");
    cluster.kill_agent("h0");
    for member in cluster.members("pool") {
        cluster.stop_by_hand(&member);
    }
    cluster.wait_until("the manager queries the fence device", |_| {
        fs::read_to_string(directory.join("fencing")).is_ok_and(|asked| asked.contains("h0 "))
    });
    write("power/h0");
}

/// The two phases of a failover: from the failure to the first start on the other host, and from then until
/// the whole group is running.
struct FailoverTimes {
    noticed: Duration,
    started: Duration,
}

fn measure(cases: &[Case], runs: usize) -> (Vec<Metric>, Vec<String>) {
    let mut metrics = Vec::new();
    let mut errors = Vec::new();
    for case in cases {
        let mut all = Vec::new();
        for number in 0..runs {
            match run(case, number) {
                Ok(took) => all.push(took),
                Err(why) => errors.push(format!("{}: {why}", case.name)),
            }
        }
        let metric = |what: &str, of: &dyn Fn(&FailoverTimes) -> Duration| {
            let runs: Vec<Duration> = all.iter().map(of).collect();
            Metric::seconds(format!("{}{what}", case.name), &runs)
        };
        metrics.push(metric("", &|took| took.noticed + took.started));
        metrics.push(metric(": until the first start", &|took| took.noticed));
        metrics.push(metric(": from then until all are running", &|took| took.started));
    }
    (metrics, errors)
}

fn run(case: &Case, number: usize) -> Result<FailoverTimes, String> {
    let mut group = GroupShape::new("pool", "h0", &["h1"]);
    group.children = (0..case.targets).map(|target| format!("ost{target}")).collect();
    let mut shape = Shape::hosts(2).group(group);
    shape.settings.clear();
    for (key, value) in case.settings {
        shape = shape.set(key, value);
    }
    let mut cluster = Cluster::start(shape);
    cluster.wait_placed(&[("pool", "h0")]);
    let delay = format!("delay {}", case.start.as_secs_f64());
    for member in cluster.members("pool").into_iter().filter(|_| !case.start.is_zero()) {
        cluster.behave(&format!("{member}.start.h1"), &[&delay]);
    }
    // Fail at a different point of the monitor cycle in each run.
    std::thread::sleep(Duration::from_millis(1500 + (number as u64 * 1700) % 5000));
    let failed = SystemTime::now();
    match case.failure {
        Failure::Off => switch_off(&mut cluster),
        Failure::AgentKilled => cluster.kill_agent("h0"),
        Failure::Silent => cluster.pause_agent("h0"),
    }
    cluster.wait_until("the group runs on h1", |cluster| cluster.is_placed("pool", "h1"));
    let doubles = cluster.doubles();
    if !doubles.is_empty() {
        return Err(format!("started twice: {doubles:?}"));
    }
    // The root's marker appears only when its start ends, so `case.start` is subtracted below.
    let active = |member: &str| {
        let marker = cluster.directory().join("active").join(format!("{member}.h1"));
        let modified = fs::metadata(&marker).and_then(|file| file.modified());
        modified.map_err(|error| format!("{}: {error}", marker.display()))
    };
    let since = |from: SystemTime, to: SystemTime| to.duration_since(from).unwrap_or_default();
    let root = active("pool")?;
    let mut last = root;
    for member in cluster.members("pool") {
        last = last.max(active(&member)?);
    }
    let noticed = since(failed, root).saturating_sub(case.start);
    Ok(FailoverTimes { noticed, started: since(failed, last).saturating_sub(noticed) })
}
