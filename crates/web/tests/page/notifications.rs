//! Tests notifications on a site that has only an observer.

use std::fs;

use harness::{Value, write_program};

use crate::assert_contains;
use crate::support::lustre_files::write;
use crate::support::page::WebUi;
use crate::support::wait;

#[test]
fn an_incident_is_sent_when_it_begins_and_ends_and_a_failed_delivery_raises_an_alert() {
    let mut page = WebUi::new();
    let targets =
        ["a-OST0000", "a-OST0001"].map(|name| page.directory.join("sys/fs/lustre/osd-zfs").join(name));
    for target in &targets {
        write(target.join("kbytestotal"), 1000);
        write(target.join("kbytesavail"), 10);
    }
    let [sendmail, pager] = ["sendmail", "pager"].map(|name| page.directory.join(name));
    for program in [&sendmail, &pager] {
        write_program(program, "#!/bin/sh\ncat >\"$0.new\" && mv \"$0.new\" \"$0.input\"\n");
    }
    let receivers = format!(
        "notify:\n- {{mail: root, sendmail: {sendmail:?}, severity: critical}}\n\
         - {{program: {pager:?}, severity: critical}}\n- program: /bin/false"
    );
    write(page.directory.join("notify.yaml"), receivers);
    let (_observer, address) = page.observe_own_directory();
    page.start(&format!("observe: oss={address}\nnotify: notify.yaml\npublic_url: https://web.example/"));
    let payload = |status: &str| {
        wait(status, || {
            let payload: Value =
                serde_json::from_slice(&fs::read(pager.with_extension("input")).ok()?).unwrap();
            (payload["status"] == status).then_some(payload)
        })
    };

    let mail = wait("a mail", || fs::read_to_string(sendmail.with_extension("input")).ok());
    assert_contains(
        &mail,
        &["To: root\n", "critical: a-OST0000: space usage is 99 %", "https://web.example/incident?id="],
    );
    let firing = payload("firing");
    assert_eq!(firing["alerts"].as_array().unwrap().len(), 1, "both full OSTs are one incident");
    assert_eq!(firing["alerts"][0]["labels"]["alertname"], "LustreIncident");
    assert_eq!(firing["alerts"][0]["labels"]["kind"], "target_full");
    assert_eq!(firing["alerts"][0]["labels"]["file_system"], "a");
    let link = firing["alerts"][0]["generatorURL"].as_str().unwrap();
    assert_contains(&page.get(link.strip_prefix("https://web.example").unwrap()), &["a-OST0000"]);

    targets.iter().for_each(|target| write(target.join("kbytesavail"), 900));
    assert_contains(
        &page.wait_for_text("/", "/bin/false"),
        &["cannot deliver a notification: /bin/false failed"],
    );
    assert_eq!(payload("resolved")["alerts"][0]["labels"], firing["alerts"][0]["labels"]);
}

#[test]
fn scheduled_work_survives_a_restart_and_notifies_only_when_it_ends() {
    let mut page = WebUi::new();
    let [planned, unplanned] = ["a-OST0000", "b-OST0000"]
        .map(|name| page.directory.join("sys/fs/lustre/osd-zfs").join(name).join("kbytesavail"));
    for available in [&planned, &unplanned] {
        write(available.with_file_name("kbytestotal"), 1000);
        write(available.clone(), 900);
    }
    let pager = page.directory.join("pager");
    write_program(&pager, "#!/bin/sh\ncat >>\"$0.input\"\n");
    write(
        page.directory.join("notify.yaml"),
        format!("notify:\n- {{program: {pager:?}, severity: critical}}"),
    );
    let (_observer, address) = page.observe_own_directory();
    let config = format!("observe: oss={address}\nnotify: notify.yaml");
    page.start(&config);
    page.wait_for_text("/api/v1/site", "b-OST0000");

    let viewer = page.user("add watcher --token --role viewer");
    let form = "objects=a&duration=1h&note=%3Cb%3Edisks";
    assert_contains(&page.request("/planned", &["--oauth2-bearer", &viewer, "-d", form]), &["HTTP/2 403"]);
    assert_contains(&page.post("/planned", "objects=typo&duration=1h"), &["HTTP/2 400"]);
    assert_contains(&page.post("/planned", form), &["HTTP/2 303"]);

    // The planned fault is the older one, so it would be sent no later than the unplanned fault.
    write(planned, 10);
    page.start(&config);
    page.wait_for_text("/api/v1/site", "\"planned\":true");
    page.wait_for_text("/", "&lt;b&gt;disks");
    write(unplanned, 10);
    let sent_with = |target: &str| {
        wait(target, || {
            fs::read_to_string(pager.with_extension("input")).ok().filter(|sent| sent.contains(target))
        })
    };
    assert!(!sent_with("b-OST0000").contains("a-OST0000"));

    page.post("/planned", "do=end&id=1");
    assert_contains(&sent_with("a-OST0000"), &[&format!("{}/incident?id=", page.url)]);
}
