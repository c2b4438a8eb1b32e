//! Tests the responses of the manager's API.

use harness::ha::{Cluster, Shape};
use harness::json;

use crate::problems::{AlertKind, Alerts};

#[test]
fn responses_have_the_right_status_codes() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    for (method, path, body, code) in [
        ("GET", "/api/v1/ha/status", "", 200),
        ("GET", "/api/v1/ha/events", "", 200),
        ("GET", "/api/v1/ha/events?limit=1&object=g0", "", 200),
        ("GET", "/api/v1/ha/events?limit=x", "", 400),
        ("GET", "/api/v1/ha/events?bogus=1", "", 400),
        ("GET", "/api/v1/ha/commands/999", "", 404),
        ("GET", "/api/v1/ha/commands/x", "", 400),
        ("GET", "/api/v1/nothing", "", 404),
        ("GET", "/", "", 404),
        ("DELETE", "/api/v1/ha/status", "", 405),
        ("POST", "/api/v1/ha/groups/none/manage", "{}", 404),
        ("POST", "/api/v1/ha/groups/g0c/unmanage", "{}", 404),
        ("POST", "/api/v1/ha/groups/g0/explode", "{}", 404),
        ("POST", "/api/v1/ha/hosts/h9/fence", "{}", 404),
        ("POST", "/api/v1/ha/hosts/h0/power", "{}", 400),
        ("POST", "/api/v1/ha/hosts/h0/power", r#"{"action":"explode"}"#, 422),
        ("POST", "/api/v1/ha/hosts/h0/reset", "{}", 409),
        ("POST", "/api/v1/ha/groups/g0/maintenance", "{}", 400),
        ("POST", "/api/v1/ha/groups/g0/move", r#"{"to":"h9"}"#, 404),
        ("POST", "/api/v1/ha/groups/g0/move", r#"{"typo":"h1"}"#, 422),
        ("POST", "/api/v1/ha/groups/g0/move", "nonsense", 422),
        ("POST", "/api/v1/ha/groups/g0/move", r#"{"to":"h1","dry_run":true}"#, 200),
        ("POST", "/api/v1/ha/start", "{}", 400),
        ("POST", "/api/v1/ha/start", r#"{"target":"none"}"#, 404),
        ("POST", "/api/v1/ha/maintenance", r#"{"seconds":99999999999}"#, 422),
        ("POST", "/api/v1/ha/reload", r#"{"dry_run":true}"#, 200),
        ("POST", "/api/v1/ha/groups/g0/unmanage", r#"{"reason":"a test"}"#, 202),
    ] {
        let answer = cluster.ask(method, path, body);
        assert_eq!(answer.code, code, "{method} {path} {body}: {}", answer.body);
        if path.starts_with("/api")
            && code != 405
            && !(code == 400 && path.contains("?"))
            && !path.ends_with("/x")
        {
            let json = answer.json();
            assert_eq!(json["success"], code < 300, "{path}: {json}");
            assert_eq!(json["errors"].as_array().unwrap().is_empty(), code < 300, "{path}: {json}");
        }
    }
    // Only the last request changed the cluster.
    let status = cluster.status();
    assert!(!status.group("g0").managed && status.group("g1").managed);
    assert!(status.runs_on("g0", "h0") && status.runs_on("g1", "h1"));
    let events = cluster.events();
    let unmanaged = events.iter().find(|event| event.event == "unmanage").unwrap();
    assert!(unmanaged.by.contains("uid "), "{unmanaged:?}");
    assert!(unmanaged.comment.as_deref().unwrap_or_default().contains("a test"), "{unmanaged:?}");
}

#[test]
fn errors_have_a_kind() {
    let cluster = Cluster::start(Shape::pair());
    // Wait for the startup to end, because a reset is not a conflict while h0 is still being unfenced.
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    for (path, body, kind) in [
        ("/api/v1/ha/no/such/route", "{}", "unknown_path"),
        ("/api/v1/ha/groups/g0/explode", "{}", "unknown_verb"),
        ("/api/v1/ha/groups/none/manage", "{}", "not_found"),
        ("/api/v1/ha/hosts/h0/power", "{}", "invalid_request"),
        ("/api/v1/ha/maintenance", r#"{"seconds":99999999999}"#, "invalid_body"),
        ("/api/v1/ha/hosts/h0/reset", "{}", "conflict"),
    ] {
        let answer = cluster.ask("POST", path, body);
        assert_eq!(answer.json()["kind"], kind, "{path} {body}: {}", answer.body);
    }
}

#[test]
fn bodies_are_limited() {
    let cluster = Cluster::start(Shape::pair());
    let body = format!("{{\"reason\":\"{}\"}}", "x".repeat(100_000));
    assert_eq!(cluster.ask("POST", "/api/v1/ha/takeover", &body).code, 413);
    let body = format!("{{\"reason\":\"{}\"}}", "x".repeat(2000));
    assert_eq!(cluster.ask("POST", "/api/v1/ha/clear", &body).code, 422);
}

#[test]
fn every_path_of_the_openapi_document_exists() {
    let cluster = Cluster::start(Shape::pair());
    let document = cluster.ask("GET", "/api/v1/openapi.json", "").json();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 25);
    for (path, methods) in paths {
        for method in methods.as_object().unwrap().keys() {
            if path.ends_with("/stream") {
                continue;
            }
            let real = path
                .replace("{id}", if path.contains("/hosts/") { "h0" } else { "g0" })
                .replace("{root}", "g0")
                .replace("{name}", "absent");
            // Send every modifying request as a dry run. HALO's paths have no dry run, so send them an
            // invalid body.
            let body = match (method.as_str(), path.starts_with("/api")) {
                ("get", _) => String::new(),
                (_, true) => {
                    json!({"dry_run": true, "seconds": 1, "action": "status", "target": "g0"}).to_string()
                }
                (_, false) => "{}".to_owned(),
            };
            let answer = cluster.ask(&method.to_uppercase(), &real, &body);
            // HALO's routes and the metrics return plain text, which has no kind.
            let body: harness::Value = serde_json::from_str(&answer.body).unwrap_or_default();
            let is_routed = !matches!(answer.code, 405 | 500)
                && !matches!(body["kind"].as_str(), Some("unknown_path" | "unknown_verb"));
            assert!(is_routed, "{method} {path}: {} {}", answer.code, answer.body);
        }
    }
}

#[test]
fn a_client_that_hangs_up_changes_nothing() {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    for half in
        ["", "GET", "POST /api/v1/ha/groups/g0/stop HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\n{"]
    {
        let mut stream = UnixStream::connect(cluster.socket()).unwrap();
        stream.write_all(half.as_bytes()).unwrap();
    }
    // A complete request is executed even if the client does not read the response.
    let mut stream = UnixStream::connect(cluster.socket()).unwrap();
    let request = "POST /api/v1/ha/groups/g1/stop HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{}";
    stream.write_all(request.as_bytes()).unwrap();
    cluster.wait("g1 is stopped", |status| status.group("g1").phase == "stopped");
    drop(stream);
    assert!(cluster.status().runs_on("g0", "h0"));
}

#[test]
fn events_come_as_a_stream() {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::UnixStream;

    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let mut stream = UnixStream::connect(cluster.socket()).unwrap();
    stream.set_read_timeout(Some(harness::wait_limit())).unwrap();
    stream.write_all(b"GET /api/v1/ha/events/stream?object=g0 HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut next = |wanted: &str| {
        loop {
            let line = lines.next().unwrap().unwrap();
            if line.starts_with("data: ") && line.contains(wanted) {
                return;
            }
        }
    };
    next("\"running\"");
    cluster.command("groups/g0/unmanage").unwrap();
    next("\"unmanage\"");
}

#[test]
fn a_generated_client_reads_the_manager() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);

    // Empty lists match any schema, so have a command, an alert and the events of a failover.
    let command = cluster.order("groups/g0/clear", &json!({})).unwrap();
    cluster.wait_command(command).unwrap();
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.wait("an alert reports the fencing", |status| status.has_alert("h1", AlertKind::HostFenced));

    let paths = [
        "/api/v1/ha/status",
        "/api/v1/ha/events",
        "/api/v1/ha/file-systems",
        &format!("/api/v1/ha/commands/{command}"),
        &format!("/api/v1/ha/commands/{command}/jobs"),
    ];
    harness::openapi::check_generated_client(&paths, |path| cluster.ask("GET", path, "").json());
}
