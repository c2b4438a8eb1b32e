//! Tests notifications and metrics.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::mpsc;

use harness::ha::{Cluster, Shape};
use harness::wait_limit;
use serde_json::Value;

fn script(path: &Path, text: &str) {
    fs::write(path, format!("#!/bin/sh\n{text}")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Starts a web server. Returns its port and a channel with the head and body of each request.
fn web_server() -> (u16, mpsc::Receiver<(String, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut bytes = Vec::new();
            let (head, length) = loop {
                let mut part = [0; 4096];
                let read = stream.read(&mut part).unwrap();
                bytes.extend_from_slice(&part[..read]);
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let Some((head, _)) = text.split_once("\r\n\r\n") else { continue };
                let length = head
                    .lines()
                    .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                if head.contains("Expect: 100-continue") && bytes.len() == head.len() + 4 {
                    stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").unwrap();
                }
                break (head.to_owned(), length.unwrap_or(0));
            };
            while bytes.len() < head.len() + 4 + length {
                let mut part = [0; 4096];
                let read = stream.read(&mut part).unwrap();
                bytes.extend_from_slice(&part[..read]);
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").unwrap();
            let body = String::from_utf8(bytes.split_off(head.len() + 4)).unwrap();
            if sender.send((head, body)).is_err() {
                return;
            }
        }
    });
    (port, received)
}

/// Writes a program that appends its arguments and its standard input to `NAME.out`. Each call is added at
/// once, and ends with a newline.
fn recorder(cluster: &Cluster, name: &str) {
    let path = cluster.directory().join(name);
    let text =
        r#"{ cat "$0.out" 2>/dev/null; echo "ARGS $*"; cat; echo; } > "$0.new" && mv "$0.new" "$0.out""#;
    script(&path, text);
}

fn recorded(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.directory().join(format!("{name}.out"))).unwrap_or_default()
}

/// Returns whether a webhook payload has an alert with these labels.
fn reports(payload: &Value, alertname: &str, object: &str) -> bool {
    let mut labels = payload["alerts"].as_array().unwrap().iter().map(|alert| &alert["labels"]);
    labels.any(|labels| labels["alertname"] == alertname && labels["object"] == object)
}

/// Returns whether the [`recorder`] `name` has received an alert with these labels.
fn was_notified(cluster: &Cluster, name: &str, alertname: &str, object: &str) -> bool {
    let calls = recorded(cluster, name);
    let mut payloads = calls.lines().filter(|line| line.starts_with('{'));
    payloads.any(|payload| reports(&serde_json::from_str(payload).unwrap(), alertname, object))
}

fn wait_notified(cluster: &Cluster, name: &str, alertname: &str, object: &str) {
    cluster.wait_until(&format!("{name} is notified of {alertname} for {object}"), |cluster| {
        was_notified(cluster, name, alertname, object)
    });
}

fn wait_mail(cluster: &Cluster, sendmail: &str) -> String {
    cluster.wait_until(&format!("{sendmail} is called"), |cluster| !recorded(cluster, sendmail).is_empty());
    recorded(cluster, sendmail)
}

/// Returns a cluster that has not started, with two groups on h0 and h1, and the idle hosts h2 and h3.
fn with_receivers(receivers: &[&str]) -> Cluster {
    let mut shape = Shape::hosts(4);
    shape.groups = Shape::pair().groups;
    shape.more = format!("notify:\n- {}\n", receivers.join("\n- "));
    Cluster::new(shape)
}

fn start_at_home(cluster: &mut Cluster) {
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
}

#[test]
fn a_failover_is_sent_by_mail_webhook_and_program_despite_a_hanging_notifier() {
    let (port, posted) = web_server();
    let mut cluster = with_receivers(&[
        "{program: [%d/hangs]}",
        "{mail: [admins@localhost], sendmail: %d/fencing-mail, about: [fencing]}",
        "{mail: [admins@localhost], sendmail: %d/failover-mail, about: [failovers]}",
        &format!("{{webhook: 'http://127.0.0.1:{port}/ha', secrets: {{authorization: %d/token}}}}"),
        "{program: [%d/page, storage]}",
    ]);
    script(&cluster.directory().join("hangs"), "exec sleep 1000\n");
    for name in ["fencing-mail", "failover-mail", "page"] {
        recorder(&cluster, name);
    }
    let token = cluster.directory().join("token");
    fs::write(&token, "Bearer s3cr3t-token\n").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();
    start_at_home(&mut cluster);

    // Once this mail arrives, the notifier has also seen the initial placement of the groups.
    cluster.command("hosts/h3/fence").unwrap();
    let mail = wait_mail(&cluster, "fencing-mail");
    assert!(mail.contains("h3 powered off: "), "{mail}");
    cluster.power_off("h0");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);

    let mail = wait_mail(&cluster, "failover-mail");
    assert!(mail.starts_with("ARGS -t -i\nTo: admins@localhost\nSubject: [lustre] "), "{mail}");
    assert!(mail.contains("g0 moved from h0 to h1"), "{mail}");

    wait_notified(&cluster, "page", "Failover", "g0");
    let pages = recorded(&cluster, "page");
    assert!(pages.starts_with("ARGS storage\n{") && pages.contains("moved from h0"), "{pages}");

    loop {
        let (head, body) = posted.recv_timeout(wait_limit()).expect("the webhook should be called");
        assert!(
            head.starts_with("POST /ha ") && head.contains("Authorization: Bearer s3cr3t-token"),
            "{head}"
        );
        let payload: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(payload["version"], "4", "{body}");
        if reports(&payload, "Failover", "g0") {
            break;
        }
    }
    let log = fs::read_to_string(cluster.manager_log()).unwrap();
    assert!(!log.contains("s3cr3t-token"), "{log}");
}

#[test]
fn a_planned_move_is_sent_only_to_a_receiver_that_asks_for_failovers() {
    let mut cluster = with_receivers(&[
        "{program: [%d/default]}",
        "{program: [%d/explicit], about: [alerts, failovers, fencing]}",
    ]);
    recorder(&cluster, "default");
    recorder(&cluster, "explicit");
    start_at_home(&mut cluster);

    // Once this fencing is reported, the notifier has also seen the initial placement of the groups.
    cluster.command("hosts/h3/fence").unwrap();
    wait_notified(&cluster, "explicit", "Fencing", "h3");
    cluster.command("groups/g0/move").unwrap();
    wait_notified(&cluster, "explicit", "Failover", "g0");

    // Events are sent in order, so a notification about the move would arrive no later than the one about
    // this fencing.
    cluster.command("hosts/h2/fence").unwrap();
    wait_notified(&cluster, "default", "Fencing", "h2");
    assert!(!was_notified(&cluster, "default", "Failover", "g0"), "{}", recorded(&cluster, "default"));
}

#[test]
fn metrics_show_where_groups_run() {
    let mut shape = Shape::pair();
    shape.manager_arguments.extend(["--metrics-listen".to_owned(), "127.0.0.1:0".to_owned()]);
    let cluster = Cluster::start(shape);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let answer = cluster.ask("GET", "/metrics", "");
    assert_eq!(answer.code, 200);
    for line in [
        "lustre_ha_managed 1\n",
        "lustre_ha_host_connected{host=\"h0\"} 1\n",
        "lustre_ha_group_running{group=\"g0\",host=\"h0\"} 1\n",
        "lustre_ha_group_at_home{group=\"g1\"} 1\n",
        "lustre_ha_resource_failures{resource=\"g0c\"} 0\n",
        "lustre_ha_events_total{event=\"running\"} 2\n",
    ] {
        assert!(answer.body.contains(line), "{line}: {}", answer.body);
    }
}
