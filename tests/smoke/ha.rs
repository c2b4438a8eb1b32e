//! A target is never mounted twice: the manager with agents, resource agents, a fence agent and the command
//! line. Every cluster checks for double starts when it is dropped.

use std::process::Stdio;

use harness::ha::{Cluster, Shape};
use harness::{Signal, json};

/// The host's kernel accepts connections but its agent does not respond, and a resource dies meanwhile.
#[test]
fn a_frozen_agent_is_noticed() {
    let mut cluster = Cluster::start_at_home(Shape::pair());
    cluster.pause_agent("h1");
    cluster.stop_by_hand("g1c");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
    assert_eq!(cluster.count("start", "g0", "h0"), 1, "g0 must not be restarted");
}

/// After a reset and a manager restart, there is no proof that h1 is off, so the manager queries its fence
/// device.
#[test]
fn a_restart_while_failed_over_forgets_nothing() {
    let mut cluster = Cluster::start_at_home(Shape::pair());
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.command("hosts/h1/reset").unwrap();
    cluster.crash_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.power_off("h0");
    cluster.wait_host("h0", "lost");
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
}

/// Without an operator, the restarted manager waits for the timeout of the orphaned call, queries the device,
/// and fences again.
#[test]
fn fencing_is_repeated_after_a_manager_crash() {
    let mut cluster = Cluster::start_at_home(Shape::pair());
    cluster.behave("fence.off.h1", &["hang"]);
    cluster.kill_agent("h1");
    cluster.wait_until("h1 is being fenced", |cluster| !cluster.fenced().is_empty());
    cluster.behave("fence.off.h1", &[]);
    cluster.crash_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off", "h1 off"]);
}

/// The agent stores which resources it has started, so even a restarted manager does not trust the false "not
/// running".
#[test]
fn an_active_resource_reports_not_running_to_a_new_manager() {
    let mut cluster = Cluster::start_at_home(Shape::pair());
    cluster.command_with("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    cluster.kill_manager();
    for member in ["g0", "g0c"] {
        for action in ["monitor", "probe"] {
            cluster.behave(&format!("{member}.{action}.h1"), &["code 7"]);
        }
    }
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.count("stop", "g0", "h1"), cluster.count("start", "g0", "h1"));
}

/// If only a child is active, its host is the group's location, so the root is started there.
#[test]
fn a_child_is_active_on_the_partner() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_by_hand("g0c", "h1");
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.count("start", "g0c", "h0"), 0);
}

/// An accepted command continues after its client exits.
#[test]
fn the_client_is_interrupted_while_it_fences() {
    for arguments in [&["fence", "h1"][..], &["fence", "h1", "--reason", "test"]] {
        let mut cluster = Cluster::start_at_home(Shape::pair());
        cluster.behave("fence.off.h1", &["delay 1"]);
        let mut command = if arguments.len() == 2 {
            cluster.halo_command(arguments)
        } else {
            cluster.client_command(arguments)
        };
        let mut client = command.stderr(Stdio::null()).spawn().unwrap();
        cluster.wait_until("the fence agent is called", |cluster| !cluster.fenced().is_empty());
        harness::send(&client, Signal::INT);
        client.wait().unwrap();
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
        assert!(cluster.manager_ended().is_none());
        assert_eq!(cluster.fenced(), ["h1 off"]);
    }
}

#[test]
fn operator_commands_survive_a_manager_crash() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.command_with("groups/g0/unmanage", &json!({"reason": "mending"})).unwrap();
    cluster.order("hosts/h1/deactivate", &json!({})).unwrap();
    cluster.kill_manager();
    cluster.start_manager();
    let status = cluster.status();
    assert!(!status.group("g0").managed && status.group("g1").managed);
    assert!(!status.host("h1").active && status.host("h0").active);
    // The restarted manager completes the deactivation.
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert!(cluster.happened("unmanage", "g0") == 1);
}

#[test]
fn halos_paths_answer_as_halo_does() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let status = cluster.ask("GET", "/status", "").json();
    let g0 = status["resources"].as_array().unwrap().iter().find(|one| one["id"] == "g0").unwrap();
    assert_eq!(g0["status"]["h0"]["status"], "Running");
    assert_eq!(g0["status"]["h1"]["status"], "Stopped");
    assert_eq!(
        (&g0["managed"], &g0["home_host"], &g0["failover_host"]),
        (&json!(true), &json!("h0"), &json!("h1"))
    );
    assert_eq!(g0["dependents"], json!(["g0c"]));
    assert_eq!(status["hosts"][0], json!({"id": "h0", "active": true, "connected": true, "fenced": false}));
    for (method, path, body, code, text) in [
        ("PATCH", "/resources/g0", r#"{"managed":false,"comment":"why"}"#, 200, ""),
        ("PATCH", "/resources/g0", r#"{"managed":true,"comment":null}"#, 200, ""),
        ("PATCH", "/resources/g0c", r#"{"managed":true,"comment":null}"#, 404, "Specify root resource ID."),
        ("PATCH", "/resources/none", r#"{"managed":true,"comment":null}"#, 404, "Resource group not found."),
        ("POST", "/hosts/h0", r#"{"command":"explode"}"#, 400, "Unsupported command."),
        ("POST", "/hosts/h0", r#"{"command":"reset"}"#, 409, "Host has not been fenced."),
        ("POST", "/hosts/h0", r#"{"command":"deactivate","comment":"x"}"#, 200, ""),
        ("POST", "/hosts/h0", r#"{"command":"activate"}"#, 200, ""),
        ("POST", "/clear_events", "", 200, ""),
    ] {
        let answer = cluster.ask(method, path, body);
        assert_eq!(answer.code, code, "{method} {path} {body}: {}", answer.body);
        assert!(answer.body.contains(text), "{method} {path} {body}: {}", answer.body);
    }
    // HALO's API returns all events, and its client shows those after the last `clear` event. Groups are
    // still moving, so more events may follow it.
    let all = cluster.ask("GET", "/status", "").json()["events"].take();
    let all = all.as_array().unwrap();
    let cleared =
        all.iter().rposition(|event| event["event"] == "clear" && event["obj_id"] == "events").unwrap();
    assert!(cleared > 0, "{all:?}");
    let shown = cluster.ask("GET", "/api/v1/ha/events", "").json()["response"].take();
    let old = |event: &harness::Value| event["event"] == "unmanage" || event["event"] == "deactivate";
    assert!(all[..cleared].iter().any(old), "{all:?}");
    assert!(
        !shown.as_array().unwrap().iter().any(old),
        "/api/v1/ha/events must omit cleared events: {shown}"
    );
}
