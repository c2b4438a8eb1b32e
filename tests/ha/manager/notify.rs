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

#[test]
fn a_failover_is_sent_by_mail_webhook_and_program_despite_a_hanging_notifier() {
    let (port, posted) = web_server();
    let mut shape = Shape::hosts(4);
    shape.groups = Shape::pair().groups;
    shape.more = format!(
        "notify:\n- {{program: [%d/hangs]}}\n- {{mail: [admins@localhost], sendmail: %d/sendmail, about: [failovers, fencing]}}\n\
         - {{webhook: 'http://127.0.0.1:{port}/ha', secrets: {{authorization: %d/token}}}}\n- {{program: [%d/page, storage]}}\n"
    );
    let mut cluster = Cluster::new(shape);
    let directory = cluster.directory().to_owned();
    script(&directory.join("hangs"), "exec sleep 1000\n");
    let file = |name: &str| directory.join(name);
    let mails = file("mails");
    let pages = file("pages");
    script(&file("sendmail"), &format!("echo \"ARGS $*\" >> {0}; exec cat >> {0}\n", mails.display()));
    script(&file("page"), &format!("echo \"$1\" >> {0}; exec cat >> {0}\n", pages.display()));
    fs::write(file("token"), "Bearer s3cr3t-token\n").unwrap();
    fs::set_permissions(file("token"), fs::Permissions::from_mode(0o600)).unwrap();
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    // Once this mail arrives, the notifier has also seen the initial placement of the groups.
    cluster.command("hosts/h3/fence").unwrap();
    cluster.wait_until("a mail reports the fencing", |_| read(&mails).contains("h3 powered off: "));
    cluster.power_off("h0");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);

    cluster.wait_until("a mail reports the failover", |_| read(&mails).contains("g0 moved from h0 to h1"));
    let mail = read(&mails);
    assert!(mail.starts_with("ARGS -t -i\nTo: admins@localhost\nSubject: [lustre] "), "{mail}");
    cluster.wait_until("the program is notified", |_| read(&pages).contains("moved from h0"));
    assert!(read(&pages).starts_with("storage\n{"), "{}", read(&pages));
    let mut last_body = String::new();
    while !last_body.contains("moved from h0") {
        let (head, body) = posted.recv_timeout(wait_limit()).expect("the webhook should be called");
        assert!(
            head.starts_with("POST /ha ") && head.contains("Authorization: Bearer s3cr3t-token"),
            "{head}"
        );
        let value: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(value["version"], "4", "{body}");
        last_body = body;
    }
    let log = fs::read_to_string(cluster.manager_log()).unwrap();
    assert!(!log.contains("s3cr3t-token"), "{log}");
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
