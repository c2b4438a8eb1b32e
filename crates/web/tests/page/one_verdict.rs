//! Compares the three places where an administrator looks: the web UI, `ctool status`, and a real Prometheus with
//! the shipped rules.

use std::path::Path;
use std::process::Output;

use coordinatool_tls::pki::Role;
use coordinatool_tls::pki::authority::{Authority, Request};
use coordinatool_web::time::now;
use harness::Value;

use crate::PLAN;
use crate::support::incidents::{SUPPORTED_OSTS, put_on_degraded_raid};
use crate::support::journal::{self, INFO, WARNING};
use crate::support::lustre_files::{Target, write};
use crate::support::page::WebUi;
use crate::support::prometheus::Prometheus;
use crate::support::site::{HOSTS, Plan, Site};
use crate::support::{program, wait};

/// The severity, the kind and the subject of an alert.
type Alert = [String; 3];

pub struct Monitors<'a, 's> {
    site: &'a Site<'s>,
    prometheus: Prometheus,
}

/// The alerts that count, in each place.
#[derive(Debug)]
struct Verdicts {
    web_ui: Vec<Alert>,
    prometheus: Vec<Alert>,
    ctool: Vec<Value>,
    nagios_code: Option<i32>,
}

impl<'a, 's> Monitors<'a, 's> {
    pub fn start(site: &'a Site<'s>) -> Self {
        let page = site.page;
        let directory = page.directory.path();
        let web_address = page.url.trim_start_matches("https://");
        Authority::open(&directory.join("ca"))
            .unwrap()
            .issue(&Request::new("nagios", Role::ReadOnly))
            .unwrap();

        // `ctool` accepts the web UI's file as its list of services.
        let services = std::fs::read_to_string(directory.join("web.conf")).unwrap();
        std::fs::write(directory.join("services.conf"), format!("{services}web: {web_address}\n")).unwrap();

        Self { site, prometheus: Prometheus::start(page, None) }
    }

    fn ctool(&self, line: &str) -> Output {
        let directory = &self.site.page.directory;
        let mut command = program("ctool");
        command.env("COORDINATOOL_SERVICES", directory.join("services.conf"));
        command.env("COORDINATOOL_CERTIFICATE", directory.join("ca/nagios.crt"));
        command.env("COORDINATOOL_CONF", "/dev/null").args(line.split(' ')).output().unwrap()
    }

    fn ctool_json(&self, line: &str) -> Value {
        let output = self.ctool(line);
        let Ok(value) = serde_json::from_slice(&output.stdout) else { panic!("{line}: {output:?}") };
        value
    }

    fn verdicts(&self) -> Verdicts {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let counting = |status: Value| {
            let mut alerts = status["alerts"].as_array().unwrap().clone();
            alerts.retain(|alert| alert["state"] != "muted" && alert["state"] != "planned");
            alerts
        };
        let alerts = |list: Vec<Value>, severity: &str| {
            sorted(list.iter().map(|alert| [severity, "kind", "subject"].map(|key| text(&alert[key]))))
        };

        Verdicts {
            web_ui: alerts(counting(self.site.page.site_status()), "level"),
            prometheus: alerts(self.prometheus.query(r#"ALERTS{alertstate="firing"}"#), "severity"),
            ctool: counting(self.ctool_json("status --json")),
            nagios_code: self.ctool("status --nagios").status.code(),
        }
    }

    /// Waits until all three have the same alerts, and returns them. Each place lags by a few seconds.
    #[track_caller]
    pub fn wait_for_agreement(&self) -> Vec<Alert> {
        let agreed = harness::poll(harness::wait_limit(), || Some(self.verdicts()).filter(Verdicts::agree));
        let Some(verdicts) = agreed else {
            panic!("{:#?}\n{}", self.verdicts(), String::from_utf8_lossy(&self.ctool("status").stdout))
        };
        verdicts.web_ui
    }

    /// Checks that `ctool` lists the open incidents, the targets and the servers of the web UI.
    pub fn wait_for_the_same_lists(&self) {
        for (list, key) in [("incidents", "id"), ("targets", "name"), ("servers", "name")] {
            let keys = |rows: &Value| sorted(rows.as_array().unwrap().iter().map(|row| row[key].to_string()));
            wait(&format!("the same {list}"), || {
                let listed = keys(&self.ctool_json(&format!("status {list} --json")));
                (!listed.is_empty() && listed == keys(&self.site.page.site_status()[list])).then_some(())
            });
        }
    }
}

impl Verdicts {
    fn agree(&self) -> bool {
        let severities: Vec<_> = self.web_ui.iter().map(|[severity, ..]| severity.as_str()).collect();
        let nagios_code = match severities.first() {
            Some(&"critical") => 2,
            Some(_) => 1,
            None => 0,
        };
        self.prometheus == self.web_ui
            && self.ctool.iter().map(|alert| &alert["level"]).eq(&severities)
            && self.nagios_code == Some(nagios_code)
    }
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort();
    items
}

/// The events of a day follow each other without pauses, which is harder for rules that count events.
#[test]
fn the_routine_events_of_a_day_raise_nothing() {
    Plan { osts: *SUPPORTED_OSTS.end(), ..PLAN }.run(|site| {
        site.wait_for_rates();
        site.page.wait_for_alert("other", "testfs0");
        site.page.post(&format!("/order?at={}&on=failed&name=all&do=retry", site.daemon), "");
        wait("the end of the alert about the failed requests", || {
            site.page.site_status()["alerts"].as_array()?.is_empty().then_some(())
        });
        let monitors = Monitors::start(site);
        assert_eq!(monitors.wait_for_agreement(), Vec::<Alert>::new());

        for (round, command) in
            ["deactivate oss2", "activate oss2", "move OST0001 --to oss2"].into_iter().enumerate()
        {
            (0..40).for_each(|client| reboot_client(site, 40 * round + client));
            // The simulated servers need the lock to follow the targets.
            let mut ctool = site.cluster.lock().client_command(&Vec::from_iter(command.split(' ')));
            let output = ctool.output().unwrap();
            assert!(output.status.success(), "{command}: {output:?}");
            wait("all targets to serve their clients", || {
                let verdicts = monitors.verdicts();
                assert!(verdicts.ctool.is_empty() && verdicts.web_ui.is_empty(), "{command}: {verdicts:?}");
                let status = site.page.site_status();
                let active = site.cluster.lock().active();
                let mut targets = status["targets"].as_array()?.iter();
                let is_serving = |(name, host): &(String, String)| {
                    let target =
                        status["targets"].as_array().unwrap().iter().find(|one| one["name"] == *name);
                    target.is_some_and(|target| target["server"] == *host)
                };
                (active.iter().all(is_serving) && targets.all(|one| one["recovering"] == false)).then_some(())
            });
        }

        site.page.wait_for_text("/logs?text=a3e0-5b7e", "evicting");
        assert_eq!(monitors.wait_for_agreement(), Vec::<Alert>::new());
        assert_eq!(
            monitors.prometheus.query(r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#),
            Vec::<Value>::new()
        );
    });
}

/// Each target evicts a client that was switched off, and accepts it again after its boot.
fn reboot_client(site: &Site<'_>, number: usize) {
    let client = format!("6f1c02d4-91be-4c57-a3e0-5b7e{number:08x} (at 10.1.3.{number}@o2ib)");
    let servers = HOSTS.into_iter().zip(["testfs0-MDT0000", "testfs0-MDT0001"]);
    for (server, target) in servers.chain([("oss11", "scratch-OST0000"), ("oss12", "scratch-OST0001")]) {
        let root = site.page.directory.join(server);
        let eviction = format!(
            "Lustre: {target}: haven't heard from client {client} in 227 seconds. I think it's dead, and I am \
             evicting it."
        );
        journal::kernel(&root, WARNING, &eviction);
        journal::kernel(&root, INFO, &format!("Lustre: {target}: Connection restored to {client}"));
    }
}

fn mute_all(page: &WebUi) {
    for alert in page.site_status()["alerts"].as_array().unwrap() {
        let key = coordinatool_http_client::address::segment(alert["key"].as_str().unwrap());
        page.post(&format!("/alert?key={key}"), "do=3600");
    }
}

#[test]
fn a_muted_outage_of_a_service_counts_nowhere() {
    PLAN.run(|site| {
        let monitors = Monitors::start(site);
        site.wait_for_rates();
        site.cluster.lock().kill_manager();
        site.page.wait_for_alert("other", "critical lost");
        assert_eq!(monitors.wait_for_agreement()[0][0], "critical");

        mute_all(site.page);
        assert_eq!(monitors.wait_for_agreement(), Vec::<Alert>::new());
    });
}

/// Starts an observer of one MDT and two OSTs, and a web UI. Returns the observer's address too.
fn start_one_server() -> (harness::Process, String, WebUi) {
    let mut page = WebUi::new();
    for (number, name) in ["MDT0000", "OST0000", "OST0001"].into_iter().enumerate() {
        let mut target = Target::new(format!("project-{name}"), now());
        target.attach(page.directory.path(), number);
        // For a multipath device, the observer would run this machine's `dmsetup`.
        write(page.directory.join(format!("sys/block/dm-{number}/dm/uuid")), format!("LVM-{number}"));
        target.place(Some(page.directory.path().to_owned()), now());
        target.work(now(), 1.0, &[]);
    }
    journal::install(page.directory.path());
    journal::kernel(page.directory.path(), INFO, "Linux version 5.14.0");
    let (observer, address) = page.observe_own_directory();
    page.start(&format!("observe: server={address}"));
    page.wait_for_text("/api/v1/site", r#""health":"healthy""#);
    (observer, address, page)
}

fn set(root: &Path, parameter: &str, value: &str) {
    write(root.join("sys/fs/lustre").join(parameter), value);
}

#[test]
fn a_muted_alert_does_not_hide_missing_data() {
    let (_observer, _, page) = start_one_server();
    let root = page.directory.path();
    set(root, "obdfilter/project-OST0000/degraded", "1");
    page.wait_for_alert("target_avoided", "OST0000");
    mute_all(&page);
    page.wait_for_all("/metrics", &["state=\"muted\"", "coordinatool_web_unknown 0"]);

    std::fs::remove_file(root.join("sys/fs/lustre/obdfilter/project-OST0001/stats")).unwrap();
    page.wait_for_text("/metrics", "coordinatool_web_unknown 1");
}

#[test]
fn the_rules_over_raw_metrics_give_the_severity_of_the_web_ui() {
    type Fault = fn(&Path);
    let situations: [(&str, Fault, &str); 5] = [
        (
            "a redundant disk",
            |root| put_on_degraded_raid(&root.join("sys/block"), "project-ost0001"),
            "warning",
        ),
        (
            "a filling OST",
            |root| {
                set(root, "osd-ldiskfs/project-OST0000/kbytesavail", "8");
                set(root, "osd-ldiskfs/project-OST0000/kbytestotal", "100");
            },
            "warning",
        ),
        ("a full MDT", |root| set(root, "osd-ldiskfs/project-MDT0000/filesfree", "1"), "critical"),
        ("an unhealthy server", |root| set(root, "health_check", "NOT HEALTHY"), "critical"),
        (
            "a vanished OST",
            |root| {
                for directory in ["obdfilter", "osd-ldiskfs"] {
                    std::fs::remove_dir_all(root.join(format!("sys/fs/lustre/{directory}/project-OST0001")))
                        .unwrap();
                }
            },
            "critical",
        ),
    ];

    let check = |(name, fault, severity): (&str, Fault, &str)| {
        let (_observer, address, page) = start_one_server();
        let prometheus = Prometheus::start(&page, Some(&address));
        let worst = |operator| {
            let query = format!(r#"ALERTS{{alertstate="firing",alertname{operator}"LustreAlert"}}"#);
            prometheus.query(&query).iter().map(|alert| alert["severity"].as_str().unwrap().to_owned()).min()
        };
        let verdicts = || [worst("="), worst("!=")];
        assert_eq!(verdicts(), [None, None], "{name}");

        fault(page.directory.path());
        let expected = [Some(severity.to_owned()), Some(severity.to_owned())];
        harness::poll(harness::wait_limit(), || (verdicts() == expected).then_some(()));
        assert_eq!(verdicts(), expected, "{name}: {:?}", prometheus.query("ALERTS"));
    };
    std::thread::scope(|scope| situations.into_iter().for_each(|one| drop(scope.spawn(move || check(one)))));
}
