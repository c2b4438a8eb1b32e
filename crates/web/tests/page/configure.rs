//! File systems are made and changed in the page, on the servers of a stand-in site.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::ha::{Cluster, Disk, Shape};
use harness::{Daemon, FSNAME, FileSet, Gate, MoverSettings, Settings, Testbed};

use crate::support::browser::{Browser, Input};
use crate::support::page::Page;
use crate::{between, has};

const PLUGIN: &str = r#"#!/bin/sh
read -r request
case $request in
*'"list"'*) echo '{"components": [{"id": "tray/1", "kind": "disk", "actions": ["locate"]}]}';;
*'"plan"'*) echo '{"plan": ["A light blinks."]}';;
*) printf '<i>\n%s\n' "$request";;
esac
"#;

/// Two servers that share three blank disks.
struct Pair {
    page: Page,
    cluster: Cluster,
    disks: [Disk; 3],
    /// The address of the manager's API.
    at: String,
}

impl Pair {
    /// The page is not started yet.
    fn new() -> Self {
        // Patient: a browser takes the processors for seconds.
        let settings =
            [("web", "administer"), ("detection_time", "6s"), ("fresh_time", "4s"), ("proof_age", "5s")];
        let shape = settings.into_iter().fold(Shape::hosts(2), |shape, (key, value)| shape.set(key, value));
        let page = Page::new();
        let mut cluster = Cluster::with_site(shape);
        let tls = page.directory.join("ca");
        let at = format!("{}:5126", cluster.address());
        let authority = Authority::create(&tls, "test").unwrap();
        let addresses = vec![cluster.address().parse().unwrap()];
        authority.issue(&Request::new("web", Role::Web)).unwrap();
        authority.issue(&Request { addresses, ..Request::new("api", Role::Server) }).unwrap();
        let plugins = page.directory.subdirectory("plugins");
        fs::set_permissions(&plugins, fs::Permissions::from_mode(0o755)).unwrap();
        harness::write_program(&plugins.join("array"), PLUGIN);
        cluster.reshape(|shape| {
            shape
                .manager_arguments
                .extend([format!("--api-listen={at}"), format!("--tls-dir={}", tls.display())]);
            shape.agent_arguments.push(format!("--plugins={}", plugins.display()));
        });
        let disks = [(1, ["h0", "h1"]), (8, ["h1", "h0"]), (8, ["h0", "h1"])]
            .map(|(size, hosts)| cluster.add_disk(size, &hosts));
        cluster.start_agents();
        cluster.start_manager();
        cluster.wait_connected();
        Self { page, cluster, disks, at }
    }

    fn start_page(&mut self, more: &str) {
        self.page.start(&format!("ha: {}\ncertificate: ca/web.crt\n{more}", self.at));
        self.page.shows("/ha", "2 of 2 hosts are connected");
    }

    /// With the first so many disks.
    fn write_draft(&self, count: usize) {
        let targets: Vec<_> =
            ["MDT0000", "OST0000", "OST0001"].into_iter().zip(&self.disks).take(count).collect();
        self.cluster.write_file_system("fs", &targets);
    }

    fn order(&self, rest: &str) -> String {
        format!("/order?at={}&{rest}", self.at)
    }

    /// Gives an order as a script, and waits until it is done. Returns the address of its command.
    #[track_caller]
    fn carry_out(&self, rest: &str, typed: &str) -> String {
        let answer = self.page.post(&self.order(rest), &format!("typed={typed}"));
        let command = format!("/command?id={}", between(&answer, "\"command\":", ","));
        self.page.shows(&command, r#"<p role="status"><span class="badge well">done"#);
        command
    }
}

#[test]
fn a_deliberate_stop_raises_no_alert_and_is_no_failover() {
    let mut pair = Pair::new();
    pair.write_draft(2);
    pair.cluster.run_client("fs create fs --yes");
    pair.cluster.run_client("move fs-OST0000 --to h0");
    let targets = ["fs-MDT0000", "fs-OST0000", "other-OST0000"]
        .map(|name| pair.page.directory.subdirectory(format!("sys/fs/lustre/osd-ldiskfs/{name}")));
    let (_observer, address) = pair.page.observe_own_directory();
    pair.start_page(&format!("observe: h0={address}"));
    pair.page.shows("/fs?name=fs", "1 MDT, 1 OST");

    pair.cluster.run_client("fs stop fs --no-hsm --yes");
    pair.page.shows("/ha", "0 of 2 groups run");
    targets.iter().for_each(|target| fs::remove_dir(target).unwrap());
    // No manager has stopped the third target.
    let alerts = pair.page.shows("/alerts", "is not mounted");
    assert!(alerts.contains("other-OST0000") && !alerts.contains("name=fs-"), "{alerts}");
    pair.page.shows("/target?name=fs-OST0000", r#"<span class="badge plain">stopped"#);

    // The OST starts on its home h1.
    pair.cluster.run_client("fs start fs --no-hsm");
    let status = pair.page.shows("/ha", "2 of 2 groups run");
    assert!(status.contains("h1 → h0") && !status.contains("h0 → h1"), "{status}");
}

#[test]
fn from_empty_disks_to_a_file_system() {
    let mut pair = Pair::new();
    let foreign = pair.cluster.add_disk(2, &["h1"]);
    pair.cluster.site().sign(&foreign.serial, "xfs", "<b>home");
    pair.start_page("");
    let site = pair.cluster.site();
    let [mdt, ost, _] = &pair.disks;
    let browser = Browser::start(&pair.page, Input::Mouse);
    let confirm = |name: &str| {
        browser.fill("typed", name);
        browser.press("Confirm");
    };
    browser.log_in("administrator", "/configure");
    browser.press("Volumes");
    browser.sees("#free", "3 of 4 volumes are free");
    browser.sees("#volumes", &format!("free 1 GiB h0, h1 {}", mdt.path));
    browser.sees("#volumes", &format!("holds data 2 GiB h1 {} <b>home (xfs)", foreign.path));
    browser.fill("name", "fs");
    browser.press("Show a draft");
    browser.sees("#draft", &ost.serial);
    assert!(!browser.text("#draft").contains(['␊']) && !pair.cluster.directory().join("ha.d").exists());

    pair.write_draft(2);
    site.hold(&mdt.serial, "after-label");
    site.fail_at(&ost.serial, "before-registration");
    browser.press("File systems");
    browser.sees("#systems", "fs draft");
    browser.press("Create fs");
    browser.sees("#consequences", "fs-OST0000: format");
    confirm("fs");
    let command = browser.address();
    let cluster = "lustre";
    let id = command.split_once("&id=").unwrap().1;
    browser.sees("#steps", &format!("{} running h0", mdt.path));
    browser.press(&format!("Cancel {id}"));
    confirm(cluster);
    browser.sees("#command", "failed");
    browser.press(&format!("Retry {id}"));
    confirm(cluster);
    browser.sees("#steps", &format!("{} running h0", mdt.path));
    browser.press("Log out");

    browser.log_in("operator", &command);
    assert_eq!(browser.text("#command .button"), "Pause…");
    browser.press(&format!("Pause {id}"));
    browser.press("Confirm");
    browser.sees("#command", "paused");
    site.release(&mdt.serial, "after-label");
    browser.sees("#steps", &format!("{} done h0 0", mdt.path));
    assert!(site.mounted().is_empty());
    browser.press(&format!("Resume {id}"));
    browser.press("Confirm");
    browser.sees("#steps", "fs-OST0000 format, register and keep running failed");
    browser.sees("#steps", "h1 5");
    browser.press("Log out");

    browser.log_in("reader", &command);
    assert_eq!(browser.text("#command .button"), "");
    browser.press("Output");
    browser.sees("#output", "Permanent disk data");
    site.release(&ost.serial, "before-registration");
    pair.page.post(&pair.order(&format!("on=command&name={id}&do=retry")), &format!("typed={cluster}"));
    browser.sees("dl", "2 of 2");
    browser.press("Log out");

    site.run("h0", "lctl set_param mdt.fs-MDT0000.hsm.max_requests=77");
    browser.log_in("administrator", "/configure/fs?name=fs");
    browser.sees("#system", "running Clients mount 10.0.0.1@tcp:10.0.0.2@tcp:/fs");
    browser.sees("#targets", &format!("fs-OST0000 running h1 h0 {} {}", ost.path, ost.serial));
    browser.press("Parameters");
    browser.sees("#parameters tbody tr:first-child", "differs");
    browser.press("Edit mdt.fs-*.hsm.max_requests");
    browser.fill("value", "0");
    browser.press("Set…");
    confirm("fs");
    browser.sees("#command", "done");
    assert_eq!(site.run("h0", "lctl get_param -n mdt.fs-MDT0000.hsm.max_requests").trim(), "770");

    browser.screen(380, 800, "dark");
    for (path, text) in [
        (&*command, "mkfs.lustre"),
        ("/configure/fs?name=fs", "fs-OST0000"),
        ("/configure/mgts", "fs-MDT0000 running h0 h1"),
        ("/configure/volumes", "1 of 4 volumes are free"),
        ("/configure/servers", "h1 connected 10.0.0.2@tcp 2."),
        ("/configure/parameters?name=fs", "1 set, 0 with differences"),
        ("/configure/parameter?name=fs&part=mdt.fs-*.hsm.max_requests", "77 770 administrator (through web)"),
    ] {
        browser.open(path);
        browser.sees("main", text);
        assert_eq!(
            browser.eval("document.documentElement.scrollWidth <= 380", ""),
            true,
            "{path} fits a phone"
        );
    }
    assert_eq!(browser.complaints(), Vec::<harness::Value>::new());
}

#[test]
fn every_order_to_a_file_system_is_understood() {
    let mut pair = Pair::new();
    let (_observer, observer) = pair.page.observe_own_directory();
    pair.start_page(&format!("observe: h0={observer}"));
    let page = &pair.page;
    let site = pair.cluster.site();
    pair.write_draft(2);
    let create = "on=filesystem&name=fs&do=create";
    let operator = page.user("add other --token --role operator");
    has(&page.ask(&pair.order(create), &["--oauth2-bearer", &operator, "-d", "typed=fs"]), &["HTTP/2 403"]);
    has(&page.post(&pair.order(create), "typed=other"), &["confirmed by typing fs"]);
    assert!(site.ledger().is_empty());
    pair.carry_out(create, "fs");

    pair.write_draft(3);
    has(&page.shows("/configure", "1 new"), &["Extend fs"]);
    pair.carry_out("on=filesystem&name=fs&do=extend", "fs");
    pair.carry_out("on=target&name=fs-OST0001&do=retire", "fs-OST0001");
    has(
        &page.shows("/configure/fs?name=fs", "retiring"),
        &["lfs find MOUNT --ost fs-OST0001_UUID", "fs retire-ost fs-OST0001 --remove --mount MOUNT"],
    );

    let parameter = "on=parameter&name=fs&part=mdt.hsm.max_requests";
    has(&page.get(&pair.order(&format!("{parameter}&do=set&value=soon"))), &["HTTP/2 409", "not `soon`"]);
    has(&page.get(&pair.order(&format!("{parameter}&do=set&value=soon&force=yes"))), &["HTTP/2 200"]);
    pair.carry_out(&format!("{parameter}&do=set&value=99"), "fs");
    has(
        &page.shows("/configure/parameters?name=fs", "Unset mdt.fs-*.hsm.max_requests"),
        &["for osp.fs-OST0001-osc-MDT*.max_create_count"],
    );
    pair.carry_out(&format!("{parameter}&do=unset"), "fs");
    assert!(!site.run("h0", "lctl --device MGS llog_print params").contains("99"));

    pair.cluster.mount_client("fs");
    for order in [
        "on=filesystem&name=fs&do=stop",
        "on=filesystem&name=fs&do=nids&value=writeconf",
        "on=site&do=shutdown",
    ] {
        has(&page.get(&pair.order(order)), &["HTTP/2 409", "10.0.0.200@tcp"]);
        has(&page.get(&pair.order(&format!("{order}&force=yes"))), &["HTTP/2 200"]);
    }
    has(&page.get(&pair.order("on=site&do=start")), &["HTTP/2 200"]);
    pair.carry_out("on=filesystem&name=fs&do=stop&force=yes", "fs");
    page.shows("/configure/fs?name=fs", "Check fs-OST0000");
    assert!(!page.shows("/configure/parameters?name=fs", ">not known<").contains(">not set<"));
    has(
        &page.get(&pair.carry_out("on=target&name=fs-OST0000&do=check&value=repair", "fs-OST0000")),
        &["e2fsck -f -p"],
    );
    pair.carry_out("on=filesystem&name=fs&do=start", "fs");
    assert_eq!(pair.cluster.seen_by_client("fs").len(), 3);

    let locate = "on=component&name=h0&do=storage&part=array%2Ftray%2F1&value=locate";
    page.shows("/storage", &locate.replace('&', "&amp;"));
    has(&page.get(&pair.order(locate)), &["A light blinks."]);
    let output = page.shows(&format!("{}&step=1", pair.carry_out(locate, "h0")), "&lt;i&gt;<br>");
    has(&output, &["&quot;component&quot;:&quot;tray/1&quot;"]);
    has(&page.get("/command?id=999"), &["there is no command 999"]);
}

#[test]
fn hsm_work_ends_before_a_stop_and_goes_on_after_the_start() {
    let mut pair = Pair::new();
    let bed = Testbed::start("web-stop");
    let tls = pair.page.directory.join("ca");
    let hsm = format!("{}:5125", pair.cluster.address());
    let tls = tls.display();
    let settings = Settings::three_at_a_time().line(format!(
        "api_listen {hsm}\nweb administer\ntls_ca {tls}/ca.crt\ntls_cert {tls}/api.crt\ntls_key {tls}/api.key"
    ));
    let mut daemon = Daemon::start(&bed, &settings);
    let gate = Gate::closed_for_all(&bed, "all");
    let mover = MoverSettings::new(&bed, "m1", 1).own_archive(&bed).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 1..6);
    files.archive(&harness::Request::default());
    pair.start_page(&format!("hsm: {hsm}"));
    pair.cluster.write_file_system(FSNAME, &[("MDT0000", &pair.disks[0]), ("OST0000", &pair.disks[1])]);
    let to = |verb: &str| format!("on=filesystem&name={FSNAME}&do={verb}");
    pair.carry_out(&to("create"), FSNAME);
    let page = &pair.page;
    let site = pair.cluster.site();
    let typed = format!("typed={FSNAME}");
    let stop = to("stop&force=yes");
    let is_locked = || daemon.status()["locked"] == 1;

    pair.cluster.mount_client(FSNAME);
    for order in [&stop, "on=site&do=shutdown&force=yes"] {
        page.shows(&pair.order(order), "testfs0 is locked first; requests that run: 3");
    }
    has(&page.post(&pair.order(&to("stop")), &typed), &["Nothing was done", "is mounted by 1 client"]);
    assert!(!is_locked(), "for an order that is refused");
    has(&page.post(&pair.order(&stop), &typed), &["HTTP/2 409", "Nothing is stopped yet"]);
    page.shows("/alerts", "the coordinator is locked");
    gate.open();
    page.shows(&pair.order(&stop), "is locked already; requests that run: 0");
    assert_eq!(site.mounted().len(), 2, "nothing is stopped behind anybody's back");
    pair.carry_out(&stop, FSNAME);
    assert_eq!((site.mounted().len(), mover.copies()), (0, 3));

    has(&page.get(&pair.order(&to("start"))), &["is unlocked when the command is done"]);
    pair.carry_out(&to("start"), FSNAME);
    files.wait_archived();
    page.shows("/events", "unlocked after a start");

    daemon.kill();
    has(&page.post(&pair.order(&stop), &typed), &["Nothing is stopped yet", "cannot be drained"]);
    pair.carry_out(&format!("{stop}&urgent=yes"), FSNAME);
}

#[test]
fn what_is_only_mounted_is_offered_for_import() {
    let mut pair = Pair::new();
    pair.start_page("");
    let site = pair.cluster.site();
    let disk = &pair.disks[0];
    site.run("h0", &format!("mkfs.lustre --mgs --mdt --fsname=old --index=0 {}", disk.path));
    site.make_directory("h0", "/mnt/mdt");
    site.run("h0", &format!("mount -t lustre {} /mnt/mdt", disk.path));
    let listed = pair.page.shows("/configure", "only found");
    let import =
        between(between(&listed, "<td class=\"orders\">", "</td>"), "href=\"", "\"").replace("&amp;", "&");
    has(&pair.page.get(&import), &["coordinatool-client fs import old", &disk.serial, "/mnt/mdt"]);
    let reader = pair.page.user("add other --token --role reader");
    has(&pair.page.ask(&import, &["--oauth2-bearer", &reader]), &["HTTP/2 403"]);
}
