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
        &["To: root\n", "critical: a-OST0000: space usage is 99 %", "open https://web.example/"],
    );
    let firing = payload("firing");
    assert_eq!(firing["alerts"].as_array().unwrap().len(), 1, "both full OSTs are one incident");
    assert_eq!(firing["alerts"][0]["labels"]["alertname"], "LustreIncident");
    targets.iter().for_each(|target| write(target.join("kbytesavail"), 900));
    page.wait_for_text("/", "cannot deliver a notification: /bin/false failed");
    assert_eq!(payload("resolved")["alerts"][0]["labels"]["severity"], "critical");
}
