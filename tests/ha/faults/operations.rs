//! Resource agents that fail or hang.

use harness::ha::{Cluster, GroupShape, Shape};
use serde_json::json;

use super::{NO_HOSTS, assert_fails_with_alert, at_home, root_only, starts_and_stops};

/// Sets the timeout of all operations to one second.
const SHORT_TIMEOUTS: &str =
    "operations: {start: {timeout: 1s}, stop: {timeout: 1s}, monitor: {timeout: 1s}}";

/// Returns a cluster with one single-resource group `cCODE` on h0 for each exit code. Code 0 stands for death
/// by a signal.
fn group_per_exit_code(codes: &[u32]) -> Shape {
    codes
        .iter()
        .fold(Shape::hosts(2), |shape, code| shape.group(root_only(&format!("c{code}"), "h0", &["h1"])))
}

/// Returns the control words that make an action fail once with `code`.
fn fail_once(code: u32) -> [String; 2] {
    ["once".to_owned(), if code == 0 { "die".to_owned() } else { format!("code {code}") }]
}

fn behave(cluster: &Cluster, what: &str, code: u32) {
    let words = fail_once(code);
    cluster.behave(what, &[&words[0], &words[1]]);
}

/// The hanging monitor is killed and the resource recovers in place. The agent's other operations continue
/// meanwhile.
#[test]
fn a_monitor_hangs() {
    let shape = Shape::hosts(2)
        .group(root_only("hung", "h0", &["h1"]).resource_key(SHORT_TIMEOUTS))
        .group(GroupShape::new("g0", "h0", &["h1"]));
    let cluster = Cluster::start_at_home(shape);
    cluster.behave("hung.monitor", &["hang", "stubborn", "once"]);
    cluster.wait_until("the monitor hangs", |cluster| {
        !cluster.directory().join("control/hung.monitor").exists()
    });
    cluster.stop_by_hand("g0c");
    cluster.wait_until("another resource is restarted", |cluster| cluster.count("start", "g0c", "h0") >= 2);
    cluster.wait("the monitor times out", |status| !status.resource("hung").failures.is_empty());
    let status = cluster.wait_placed(&[("hung", "h0"), ("g0", "h0")]);
    let failure = &status.resource("hung").failures[0];
    assert_eq!((failure.action.as_str(), failure.what.as_str()), ("monitor", "timed out"));
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// The start is killed. When no retries are left, the group starts on the other host.
#[test]
fn a_start_hangs() {
    let group =
        root_only("hung", "h0", &["h1"]).resource_key(SHORT_TIMEOUTS).resource_key("failures: {retries: 0}");
    let mut cluster = Cluster::new(Shape::hosts(2).group(group));
    cluster.behave("hung.start.h0", &["hang", "stubborn"]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("hung", "h1")]);
    assert_eq!((cluster.count("start", "hung", "h0"), cluster.fenced()), (1, vec![]));
}

#[test]
fn a_host_is_deactivated_while_a_start_hangs_there() {
    let mut cluster =
        Cluster::new(Shape::hosts(2).group(root_only("hung", "h0", &["h1"]).resource_key(SHORT_TIMEOUTS)));
    cluster.behave("hung.start.h0", &["hang"]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_until("the start hangs", |cluster| cluster.count("start", "hung", "h0") >= 1);
    cluster.command("hosts/h0/deactivate").unwrap();
    cluster.wait_placed(&[("hung", "h1")]);
}

#[test]
fn a_stop_hangs_once() {
    let cluster = Cluster::start_at_home(
        Shape::hosts(2).group(root_only("hung", "h0", &["h1"]).resource_key(SHORT_TIMEOUTS)),
    );
    cluster.behave("hung.stop", &["hang", "once"]);
    cluster.command_with("groups/hung/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_placed(&[("hung", "h1")]);
    assert_eq!(cluster.fenced(), NO_HOSTS, "the second stop attempt must succeed without fencing");
}

/// If a resource cannot be stopped, its host is fenced, and the other groups keep running.
#[test]
fn a_stop_always_fails() {
    let cluster = Cluster::start_at_home(Shape::pair());
    cluster.behave("g0.stop", &["code 1", "reason it is busy"]);
    cluster.order("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), ["h0 off"]);
    assert!(cluster.happened("must_fence", "h0") > 0);
}

/// After an error code, the resource is restarted in place. After "not running" or "not installed", it is
/// probed before a start; the probe finds it active, so no start is needed. No group ends up failed.
#[test]
fn exit_codes_of_monitor() {
    let broken = [1, 2, 3, 4, 6, 9, 137, 0];
    let absent = [5, 7];
    let healthy = [8, 190];
    let codes: Vec<u32> = broken.iter().chain(&absent).chain(&healthy).copied().collect();
    let cluster = Cluster::start_at_home(group_per_exit_code(&codes));
    for code in &codes {
        behave(&cluster, &format!("c{code}.monitor.h0"), *code);
    }
    for code in codes {
        let name = format!("c{code}");
        cluster.wait_until(&format!("the monitor has returned {code}"), |cluster| {
            !cluster.directory().join(format!("control/{name}.monitor.h0")).exists()
        });
        let wait_for_counts = |started: usize, stopped: usize| {
            cluster.wait_until(&format!("the manager has reacted to exit code {code}"), |cluster| {
                cluster.count("start", &name, "h0") == started
                    && cluster.count("stop", &name, "h0") == stopped
            });
        };
        if broken.contains(&code) {
            wait_for_counts(2, 1)
        } else {
            wait_for_counts(1, 0)
        }
        if !healthy.contains(&code) {
            cluster.wait("the failure is recorded", |status| !status.resource(&name).failures.is_empty());
        }
        cluster.wait_placed(&[(&name, "h0")]);
    }
    cluster.settle();
    let status = cluster.status();
    assert!(healthy.iter().all(|code| status.resource(&format!("c{code}")).failures.is_empty()));
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// A soft error is retried on the same host, and a hard error moves the group to the other host. After a
/// configuration error, the group is not started anywhere until the failure is cleared.
#[test]
fn exit_codes_of_start() {
    let soft = [1, 7, 8, 9, 137, 190, 0];
    let hard = [2, 3, 4, 5];
    let fatal = [6];
    let codes: Vec<u32> = soft.iter().chain(&hard).chain(&fatal).copied().collect();
    let mut cluster = Cluster::new(group_per_exit_code(&codes));
    for code in &codes {
        behave(&cluster, &format!("c{code}.start.h0"), *code);
    }
    cluster.start_agents();
    cluster.start_manager();
    for (codes, host) in [(&soft[..], "h0"), (&hard, "h1")] {
        for code in codes {
            let name = format!("c{code}");
            cluster.wait_placed(&[(&name, host)]);
            assert_eq!(cluster.status().resource(&name).failures.len(), 1, "{code}");
        }
    }
    assert_fails_with_alert(&cluster, "c6", "ctool ha clear c6");
    assert_eq!(cluster.count("start", "c6", "h1"), 0);
    cluster.command("groups/c6/clear").unwrap();
    cluster.wait_placed(&[("c6", "h0")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// A failed stop is retried for every exit code. All groups leave the host, and one failure does not cause
/// fencing.
#[test]
fn exit_codes_of_stop() {
    let codes = [1, 2, 3, 4, 5, 6, 7, 8, 9, 137, 190, 0];
    let cluster = Cluster::start_at_home(group_per_exit_code(&codes));
    for code in codes {
        behave(&cluster, &format!("c{code}.stop"), code);
    }
    // Delay this probe, so that all other groups have left before the manager learns that c1 is still active.
    cluster.behave("c1.probe.h0", &["delay 2", "once"]);
    cluster.command("hosts/h0/deactivate").unwrap();
    let left: Vec<_> = cluster.active().into_iter().filter(|(_, host)| host == "h0").collect();
    assert_eq!(left, [], "the command must not finish while resources are active on h0");
    let names: Vec<String> = codes.iter().map(|code| format!("c{code}")).collect();
    let placed: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "h1")).collect();
    cluster.wait_placed(&placed);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// Tests the child first, then the root.
#[test]
fn a_resource_that_dies_is_started_again_in_place() {
    let cluster = at_home();
    for (number, member) in ["g0c", "g0"].into_iter().enumerate() {
        cluster.stop_by_hand(member);
        cluster.wait_until("the resource is restarted", |cluster| cluster.count("start", member, "h0") >= 2);
        cluster.wait_placed(&[("g0", "h0")]);
        assert_eq!(cluster.events().iter().filter(|event| event.event == "failed").count(), number + 1);
    }
    assert_eq!(cluster.count("start", "g0", "h1"), 0);
}

/// The resource is restarted in place until no retries are left, then moved to the other host.
#[test]
fn a_resource_that_flaps_on_one_host_is_moved() {
    let cluster = Cluster::start_at_home(Shape::hosts(2).group(
        GroupShape::new("g0", "h0", &["h1"]).resource_key("failures: {retries: 1, threshold: 9, window: 1h}"),
    ));
    cluster.behave("g0c.monitor.h0", &["code 1"]);
    cluster.wait_placed(&[("g0", "h1")]);
    assert_eq!(cluster.count("start", "g0c", "h0"), 2);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// At the failure threshold, the manager stops retrying and raises an alert with the command that clears it.
#[test]
fn a_resource_that_flaps_everywhere_fails_with_an_alert() {
    let cluster = Cluster::start_at_home(Shape::hosts(2).group(
        root_only("g0", "h0", &["h1"]).resource_key("failures: {retries: 1, threshold: 3, window: 1h}"),
    ));
    cluster.behave("g0.monitor", &["code 1"]);
    assert_fails_with_alert(&cluster, "g0", "ctool ha clear g0");
    let starts = cluster.count("start", "g0", "h0") + cluster.count("start", "g0", "h1");
    assert_eq!(starts, 3, "there must be one start for each failure");
    cluster.behave("g0.monitor", &[]);
    cluster.command("groups/g0/clear").unwrap();
    cluster.wait("g0 runs again", |status| status.group("g0").phase == "running");
}

/// Groups with earlier failures also fail over when their host dies.
#[test]
fn a_host_dies_after_a_failure() {
    let three = |mut group: GroupShape| {
        group.children.push(format!("{}d", group.root));
        group
    };
    let shape = Shape::hosts(2).group(three(GroupShape::new("g0", "h0", &["h1"]))).group(root_only(
        "g1",
        "h0",
        &["h1"],
    ));
    let mut cluster = Cluster::new(shape);
    cluster.behave("g1.start.h0", &["code 1", "once"]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.behave("g0c.monitor.h0", &["code 1", "once"]);
    cluster.wait("the failure of g0c is recorded", |status| !status.resource("g0c").failures.is_empty());
    cluster.stop_by_hand("g0d");
    cluster.wait("the failure of g0d is recorded", |status| !status.resource("g0d").failures.is_empty());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.kill_agent("h0");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), ["h0 off"]);
}

/// Services normally leave a process behind, so this is not a failure.
#[test]
fn a_start_leaves_a_process_behind() {
    let mut cluster = Cluster::new(Shape::hosts(2).group(root_only("g0", "h0", &["h1"])));
    cluster.behave("g0.start.h0", &["fork"]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0")]);
    cluster.settle();
    cluster.wait_placed(&[("g0", "h0")]);
    assert_eq!((cluster.count("start", "g0", "h0"), cluster.fenced()), (1, vec![]));
}

/// A process that survives a successful stop is killed before the group starts elsewhere.
#[test]
fn a_stop_leaves_a_process_behind() {
    let cluster = Cluster::start_at_home(Shape::pair());
    cluster.behave("g0.stop.h0", &["fork"]);
    cluster.order("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    cluster.wait_until("no resource agent process is left on h0", |cluster| cluster.operations_on("h0") == 0);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// The restarted agent finds the running operation, so the start is not repeated.
#[test]
fn an_agent_is_killed_while_it_starts_a_resource() {
    let mut cluster =
        Cluster::new(Shape::hosts(2).group(root_only("g0", "h0", &["h1"])).set("agent_grace", "30s"));
    cluster.behave("g0.start.h0", &["delay 2"]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_until("g0 is being started", |cluster| cluster.count("start", "g0", "h0") >= 1);
    cluster.kill_agent("h0");
    cluster.start_agent("h0");
    cluster.wait_placed(&[("g0", "h0")]);
    cluster.settle();
    assert_eq!((cluster.count("start", "g0", "h0"), cluster.count("start", "g0", "h1")), (1, 0));
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// `heartbeat/ZFS` reports "not running" for a pool that is imported but faulted. Such a resource must be
/// stopped before it starts anywhere.
#[test]
fn an_active_resource_reports_not_running() {
    let cluster = at_home();
    for action in ["monitor", "probe"] {
        cluster.behave(&format!("g1.{action}.h1"), &["code 7"]);
    }
    let status = cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(status.resource("g1").failures[0].what, "not running (7)");
    assert_eq!(cluster.count("start", "g1", "h1"), cluster.count("stop", "g1", "h1"));
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// Targets behave like this without their MGS. The start is retried, an alert gives the reason, and the group
/// runs once the start succeeds.
#[test]
fn a_start_fails_everywhere_until_its_dependency_runs() {
    let mut cluster = Cluster::new(Shape::hosts(2).group(root_only("g1", "h1", &["h0"])));
    cluster.behave("g1.start", &["code 1", "reason Is the MGS running?"]);
    cluster.start_agents();
    cluster.start_manager();
    assert_fails_with_alert(&cluster, "g1", "Is the MGS running?");
    let tried = cluster.count("start", "g1", "h0") + cluster.count("start", "g1", "h1");
    cluster.wait_until("the start is retried", |cluster| {
        cluster.count("start", "g1", "h0") + cluster.count("start", "g1", "h1") > tried
    });
    cluster.behave("g1.start", &[]);
    cluster.wait("g1 runs", |status| status.group("g1").phase == "running");
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// With `failures: 2`, a single failed monitor of a healthy resource causes no restart.
#[test]
fn one_failed_monitor_stops_nothing() {
    let cluster = Cluster::start_at_home(Shape::pair().set("monitor", "{failures: 2}"));
    let before = starts_and_stops(&cluster);
    for code in ["code 1", "code 7"] {
        cluster.behave("g0.monitor", &[code, "once"]);
        cluster.wait_until("the monitor has run", |cluster| {
            !cluster.directory().join("control/g0.monitor").exists()
        });
        cluster.wait_event("doubted", "g0");
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    }
    cluster.settle();
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
    cluster.behave("g0c.monitor", &["code 1"]);
    cluster.wait_until("the second failure stops g0c", |cluster| cluster.count("stop", "g0c", "h0") > 0);
    cluster.behave("g0c.monitor", &[]);
}

/// A group with `after` starts only when the other group runs.
#[test]
fn a_group_starts_after_another_one() {
    let mut second = root_only("g1", "h1", &["h0"]);
    second.keys.push("after: [g0]".to_owned());
    let mut cluster = Cluster::new(Shape::hosts(2).group(root_only("g0", "h0", &["h1"])).group(second));
    cluster.behave("g0.start", &["delay 2", "once"]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let history = cluster.history();
    let at = |resource: &str, code: &str| {
        history.iter().position(|one| one.what == "start" && one.resource == resource && one.code == code)
    };
    assert!(at("g0", "0") < at("g1", "begin"), "{history:?}");
}
