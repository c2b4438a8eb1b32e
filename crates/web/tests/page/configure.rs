//! Tests creating and changing file systems through the web UI, on the servers of a mock site.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::ha::{Cluster, Disk, Etcd, Shape};
use harness::{Daemon, FSNAME, FileSet, Gate, MoverSettings, Settings, Testbed};

use crate::support::browser::{Browser, Input};
use crate::support::page::WebUi;
use crate::support::wait;
use crate::{assert_contains, between};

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
    page: WebUi,
    cluster: Cluster,
    disks: [Disk; 3],
    /// The address of the manager's API.
    at: String,
}

impl Pair {
    /// Starts the cluster but not the web UI.
    fn new() -> Self {
        let mut pair = Self::without_manager();
        pair.cluster.start_manager();
        pair.cluster.wait_connected();
        pair
    }

    fn without_manager() -> Self {
        // Use long timeouts, because a browser can occupy the CPUs for several seconds.
        let settings =
            [("web", "administer"), ("detection_time", "6s"), ("fresh_time", "4s"), ("proof_age", "5s")];
        let shape = settings.into_iter().fold(Shape::hosts(2), |shape, (key, value)| shape.set(key, value));
        let page = WebUi::new();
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
        Self { page, cluster, disks, at }
    }

    fn start_page(&mut self, more: &str) {
        self.page.start(&format!("ha: {}\ncertificate: ca/web.crt\n{more}", self.at));
        self.page.wait_for_ha_states("hosts", "connected", 2);
    }

    /// Writes a file system draft that uses the first `count` disks.
    fn write_draft(&self, count: usize) {
        let targets: Vec<_> =
            ["MDT0000", "OST0000", "OST0001"].into_iter().zip(&self.disks).take(count).collect();
        self.cluster.write_file_system("fs", &targets);
    }

    fn action(&self, rest: &str) -> String {
        format!("/order?at={}&{rest}", self.at)
    }

    /// Submits an action with the script's token and waits until it succeeds. Returns the URL of its command.
    #[track_caller]
    fn run_action(&self, rest: &str, typed: &str) -> String {
        let answer = self.page.post(&self.action(rest), &format!("typed={typed}"));
        let command = format!("/command?id={}", between(&answer, "\"command\":", ","));
        self.page.wait_for_text(&command, r#"<p role="status"><span class="badge ok">done"#);
        command
    }
}

#[test]
fn a_deliberate_stop_raises_no_alert_and_is_not_a_failover() {
    let mut pair = Pair::new();
    pair.write_draft(2);
    pair.cluster.run_client("fs create fs --yes");
    pair.cluster.run_client("move fs-OST0000 --to h0");
    let targets = ["fs-MDT0000", "fs-OST0000", "other-OST0000"]
        .map(|name| pair.page.directory.subdirectory(format!("sys/fs/lustre/osd-ldiskfs/{name}")));
    let (_observer, address) = pair.page.observe_own_directory();
    pair.start_page(&format!("observe: h0={address}"));
    pair.page.wait_for_text("/fs?name=fs", "1 MDT, 1 OST");

    pair.cluster.run_client("fs stop fs --no-hsm --yes");
    let status = pair.page.wait_for_ha_states("groups", "stopped", 2);
    assert_contains(&status, &["0 of 2 groups are running", "2 of 2 hosts are connected"]);
    targets.iter().for_each(|target| fs::remove_dir(target).unwrap());
    // The manager did not stop the third target, so only that one raises an alert.
    pair.page.wait_for_alert("target_down", "other-OST0000");
    let alerts = pair.page.get("/alerts");
    assert_contains(&alerts, &["is not mounted; it was last mounted"]);
    assert!(alerts.contains("other-OST0000") && !alerts.contains("name=fs-"), "{alerts}");
    pair.page.wait_for_text("/target?name=fs-OST0000", r#"<span class="badge plain">stopped"#);
    pair.page.wait_for_text("/", "2 of 2 targets stopped");

    // The OST starts on its home host, h1.
    pair.cluster.run_client("fs start fs --no-hsm");
    let status = pair.page.wait_for_ha_states("groups", "running", 2);
    assert!(status.contains("h1 → h0") && !status.contains("h0 → h1"), "{status}");
}

#[test]
fn a_file_system_is_created_from_empty_disks() {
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
    browser.log_in("admin", "/configure");
    browser.press("Volumes");
    browser.wait_for_text("#volumes", &format!("free 1 GiB h0, h1 {}", mdt.path));
    browser.wait_for_text("#volumes", &format!("contains data 2 GiB h1 {} <b>home (xfs)", foreign.path));
    browser.assert_text("#free", "3 of 4 volumes are free");
    browser.fill("name", "fs");
    browser.press("Generate draft");
    browser.wait_for_text("#draft", &ost.serial);
    assert!(!browser.text("#draft").contains(['␊']) && !pair.cluster.directory().join("ha.d").exists());

    pair.write_draft(2);
    site.hold(&mdt.serial, "after-label");
    site.fail_at(&ost.serial, "before-registration");
    browser.press("File systems");
    browser.wait_for_text("#systems", "fs draft");
    browser.press("Create fs");
    browser.assert_text("#consequences", "fs-OST0000: format");
    confirm("fs");
    let command = browser.address();
    let cluster = "lustre";
    let id = command.split_once("&id=").unwrap().1;
    browser.wait_for_text("#steps", &format!("{} running h0", mdt.path));
    browser.press(&format!("Cancel {id}"));
    confirm(cluster);
    browser.wait_for_text("#command", "failed");
    browser.press(&format!("Retry {id}"));
    confirm(cluster);
    browser.wait_for_text("#steps", &format!("{} running h0", mdt.path));
    browser.press("Log out");

    browser.log_in("operator", &command);
    browser.wait_for_text("#command .button", "Pause…");
    assert_eq!(browser.text("#command .button"), "Pause…");
    browser.press(&format!("Pause {id}"));
    browser.press("Confirm");
    browser.wait_for_text("#command", "paused");
    site.release(&mdt.serial, "after-label");
    browser.wait_for_text("#steps", &format!("{} done h0 0", mdt.path));
    assert!(site.mounted().is_empty());
    browser.press(&format!("Resume {id}"));
    browser.press("Confirm");
    browser.wait_for_element(r#"//*[@id="steps"]//tr[.//b="fs-OST0000"]//*[@class="badge failed"]"#);
    browser.assert_text("#steps", "fs-OST0000 format, register and keep running failed");
    browser.wait_for_text("#steps", "h1 5");
    browser.press("Log out");

    browser.log_in("viewer", &command);
    assert_eq!(browser.text("#command .button"), "");
    browser.press("Output");
    browser.wait_for_text("#output", "Permanent disk data");
    site.release(&ost.serial, "before-registration");
    pair.page.post(&pair.action(&format!("on=command&name={id}&do=retry")), &format!("typed={cluster}"));
    browser.wait_for_text("dl", "2 of 2");
    browser.press("Log out");

    site.run("h0", "lctl set_param mdt.fs-MDT0000.hsm.max_requests=77");
    browser.log_in("admin", "/configure/fs?name=fs");
    browser.wait_for_element(r#"//*[@id="system"]//dd[normalize-space()="running"]"#);
    browser.assert_text("#system", "running Client mount source 10.0.0.1@tcp:10.0.0.2@tcp:/fs");
    browser.wait_for_text("#targets", &format!("fs-OST0000 running h1 h0 {} {}", ost.path, ost.serial));
    browser.press("Parameters");
    browser.wait_for_text("#parameters tbody tr:first-child", "differs");
    browser.press("Edit mdt.fs-*.hsm.max_requests");
    browser.fill("value", "0");
    browser.press("Set…");
    confirm("fs");
    browser.wait_for_text("#command .badge.ok", "done");
    assert_eq!(site.run("h0", "lctl get_param -n mdt.fs-MDT0000.hsm.max_requests").trim(), "770");

    for (path, text) in [
        (&*command, "mkfs.lustre"),
        ("/configure/fs?name=fs", "fs-OST0000"),
        ("/configure/mgts", "fs-MDT0000 running h0 h1"),
        ("/configure/volumes", "1 of 4 volumes are free"),
        ("/configure/servers", "h1 connected 10.0.0.2@tcp 2."),
        ("/configure/parameters?name=fs", "1 set, 0 with differences"),
        ("/configure/parameter?name=fs&part=mdt.fs-*.hsm.max_requests", "77 770 admin (through web)"),
    ] {
        browser.open(path);
        browser.wait_for_text("main", text);
        assert_eq!(browser.accessibility_problems(), Vec::<String>::new());
    }
    assert_eq!(browser.console_errors(), Vec::<harness::Value>::new());
}

#[test]
fn the_manager_accepts_every_file_system_action() {
    let mut pair = Pair::new();
    let (_observer, observer) = pair.page.observe_own_directory();
    pair.start_page(&format!("observe: h0={observer}"));
    let page = &pair.page;
    let site = pair.cluster.site();
    pair.write_draft(2);
    let create = "on=filesystem&name=fs&do=create";
    let operator = page.user("add other --token --role operator");
    assert_contains(
        &page.request(&pair.action(create), &["--oauth2-bearer", &operator, "-d", "typed=fs"]),
        &["HTTP/2 403"],
    );
    assert_contains(&page.post(&pair.action(create), "typed=other"), &["Type fs to confirm"]);
    assert!(site.ledger().is_empty());
    pair.run_action(create, "fs");

    pair.write_draft(3);
    page.wait_for_all("/configure", &["1 new", "Extend fs"]);
    pair.run_action("on=filesystem&name=fs&do=extend", "fs");
    pair.run_action("on=target&name=fs-OST0001&do=retire", "fs-OST0001");
    page.wait_for_all(
        "/configure/fs?name=fs",
        &[
            "retiring",
            &"lfs find MOUNT --ost fs-OST0001_UUID".replace(' ', "</span> <span>"),
            &"fs retire-ost fs-OST0001 --remove --mount MOUNT".replace(' ', "</span> <span>"),
        ],
    );

    let parameter = "on=parameter&name=fs&part=mdt.hsm.max_requests";
    assert_contains(
        &page.get(&pair.action(&format!("{parameter}&do=set&value=soon"))),
        &["HTTP/2 409", "not `soon`"],
    );
    assert_contains(
        &page.get(&pair.action(&format!("{parameter}&do=set&value=soon&force=yes"))),
        &["HTTP/2 200"],
    );
    pair.run_action(&format!("{parameter}&do=set&value=99"), "fs");
    page.wait_for_all(
        "/configure/parameters?name=fs",
        &["Unset mdt.fs-*.hsm.max_requests", "for osp.fs-OST0001-osc-MDT*.max_create_count"],
    );
    pair.run_action(&format!("{parameter}&do=unset"), "fs");
    assert!(!site.run("h0", "lctl --device MGS llog_print params").contains("99"));

    pair.cluster.mount_client("fs");
    for action in [
        "on=filesystem&name=fs&do=stop",
        "on=filesystem&name=fs&do=nids&value=writeconf",
        "on=site&do=shutdown",
    ] {
        assert_contains(&page.get(&pair.action(action)), &["HTTP/2 409", "10.0.0.200@tcp"]);
        assert_contains(&page.get(&pair.action(&format!("{action}&force=yes"))), &["HTTP/2 200"]);
    }
    assert_contains(&page.get(&pair.action("on=site&do=start")), &["HTTP/2 200"]);
    pair.run_action("on=filesystem&name=fs&do=stop&force=yes", "fs");
    page.wait_for_text("/configure/fs?name=fs", "Check fs-OST0000");
    assert!(
        !page.wait_for_text("/configure/parameters?name=fs", "badge plain\">unknown<").contains(">not set<")
    );
    page.wait_for_text(
        &pair.run_action("on=target&name=fs-OST0000&do=check&value=repair", "fs-OST0000"),
        "e2fsck -f -p",
    );
    pair.run_action("on=filesystem&name=fs&do=start", "fs");
    assert_eq!(pair.cluster.seen_by_client("fs").len(), 3);

    let locate = "on=component&name=h0&do=storage&part=array%2Ftray%2F1&value=locate";
    page.wait_for_text("/storage", &locate.replace('&', "&amp;"));
    assert_contains(&page.get(&pair.action(locate)), &["A light blinks."]);
    let step = format!("{}&step=1", pair.run_action(locate, "h0"));
    page.wait_for_all(&step, &["&lt;i&gt;<br>", "&quot;component&quot;:&quot;tray/1&quot;"]);
    assert_contains(&page.get("/command?id=999"), &["there is no command 999"]);
}

#[test]
fn hsm_requests_drain_before_a_stop_and_resume_after_the_start() {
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
    pair.run_action(&to("create"), FSNAME);
    let page = &pair.page;
    let site = pair.cluster.site();
    let typed = format!("typed={FSNAME}");
    let stop = to("stop&force=yes");
    let is_locked = || daemon.status()["locked"] == 1;

    pair.cluster.mount_client(FSNAME);
    bed.wait("three requests are running", || daemon.status()["running_archive"] == 3);
    for action in [&stop, "on=site&do=shutdown&force=yes"] {
        let preview = page.wait_for_text(&pair.action(action), "HTTP/2 200");
        assert_contains(&preview, &["testfs0 will be held first; running requests: 3"]);
    }
    assert_contains(
        &page.post(&pair.action(&to("stop")), &typed),
        &["No changes were made", "is mounted by 1 client"],
    );
    assert!(!is_locked(), "a rejected action must not lock the coordinator");
    assert_contains(
        &page.post(&pair.action(&stop), &typed),
        &["HTTP/2 409", "The file system was not stopped:"],
    );
    page.wait_for_alert("other", " held ");
    assert_contains(&page.get("/alerts"), &["suspends dispatch (file system stop)"]);
    gate.open();
    bed.wait("no request is running", || daemon.status()["running_archive"].as_u64().unwrap_or(0) == 0);
    assert_contains(&page.get(&pair.action(&stop)), &["is already held; running requests: 0"]);
    assert_eq!(site.mounted().len(), 2, "the stop must not proceed without a new confirmation");
    pair.run_action(&stop, FSNAME);
    assert_eq!((site.mounted().len(), mover.copies()), (0, 3));

    assert_contains(&page.get(&pair.action(&to("start"))), &["will resume when the command succeeds"]);
    pair.run_action(&to("start"), FSNAME);
    files.wait_archived();
    wait("the events of the hold and of its end", || {
        (page.get("/events.csv").matches(",lock,").count() >= 2).then_some(())
    });
    assert_contains(&page.get("/events"), &["HSM work resumed after a file system start"]);

    daemon.kill();
    assert_contains(
        &page.post(&pair.action(&stop), &typed),
        &["The file system was not stopped:", "cannot be drained"],
    );
    pair.run_action(&format!("{stop}&urgent=yes"), FSNAME);
}

#[test]
fn an_unmanaged_mounted_file_system_is_offered_for_import() {
    let mut pair = Pair::new();
    pair.start_page("");
    let site = pair.cluster.site();
    let disk = &pair.disks[0];
    site.run("h0", &format!("mkfs.lustre --mgs --mdt --fsname=old --index=0 {}", disk.path));
    site.make_directory("h0", "/mnt/mdt");
    site.run("h0", &format!("mount -t lustre {} /mnt/mdt", disk.path));
    let listed = pair.page.wait_for_text("/configure", "not imported");
    let rows = between(&listed, "<tbody>", "</tbody>");
    let import =
        between(between(rows, "<td class=\"actions\">", "</td>"), "href=\"", "\"").replace("&amp;", "&");
    assert_contains(&pair.page.get(&import), &["ctool fs import old", &disk.serial, "/mnt/mdt"]);
    let viewer = pair.page.user("add other --token --role viewer");
    assert_contains(&pair.page.request(&import, &["--oauth2-bearer", &viewer]), &["HTTP/2 403"]);
}

/// Returns the parameters of the action that creates `name` on these disks, each with its `ROLE+HOME`.
fn create_on(name: &str, disks: &[(&str, &Disk)]) -> String {
    let disks: Vec<_> = disks.iter().map(|(role, disk)| format!("d={role}+{}", disk.serial)).collect();
    format!("on=filesystem&name={name}&do=create&disks=chosen&{}", disks.join("&"))
}

#[test]
fn a_file_system_is_created_without_a_shell() {
    let mut pair = Pair::new();
    pair.start_page("");
    let browser = Browser::start(&pair.page, Input::Mouse);
    browser.log_in("admin", "/configure");
    browser.press_element(r#"//main//a[starts-with(@href, "/configure/new")]"#);
    browser.fill("name", "fs");
    browser.choose("d", "MDT on h1");
    browser.press("Review…");
    browser.assert_text("main", "at least one OST");
    browser.press("Back");
    browser.press_element(r#"//button[@name="rest"]"#);
    browser.press("Review…");
    browser.assert_text("#consequences", "fs-OST0001: format");
    assert!(!pair.cluster.directory().join("ha.d").exists() && pair.cluster.site().ledger().is_empty());
    browser.fill("typed", "fs");
    browser.press("Confirm");
    browser.wait_for_text("#command .badge.ok", "done");
    assert_eq!(Vec::from_iter(pair.cluster.site().mounted().into_values()), ["h1", "h0", "h1"]);

    // A second file system on the same servers shares the MGS.
    let [mgt, mdt, ost] = [1, 1, 8].map(|size| pair.cluster.add_disk(size, &["h0", "h1"]));
    let disks = [("mgt+h0", &mgt), ("mdt+h0", &mdt), ("ost+h1", &ost)];
    assert_contains(&pair.page.get(&pair.action(&create_on("two", &disks))), &["choose no MGT"]);
    pair.run_action(&create_on("two", &disks[1..]), "two");
    pair.cluster.mount_client("two");
    assert_eq!(pair.cluster.seen_by_client("two"), ["MDT0000", "OST0000"]);
}

#[test]
fn a_new_file_system_reaches_the_standby_through_etcd() {
    let mut pair = Pair::without_manager();
    let cluster = &mut pair.cluster;
    let mut etcd = Etcd::new(cluster.directory(), cluster.address(), 1);
    etcd.start();
    cluster.use_etcd(&etcd.urls());
    let tls = format!("--tls-dir={}", pair.page.directory.join("ca").display());
    cluster.join_manager("manager", &["--advertise=manager", "--api-listen", &pair.at, &tls]);
    let standby = pair.page.directory.subdirectory("standby").join("ha.yaml");
    fs::copy(cluster.configuration(), &standby).unwrap();
    cluster.join_manager("standby", &["--advertise=standby", "--config", standby.to_str().unwrap()]);
    pair.start_page("");

    let [mgt, mdt, ost] = &pair.disks;
    pair.run_action(&create_on("fs", &[("ost+h1", ost), ("mdt+h1", mdt), ("mgt+h0", mgt)]), "fs");
    assert_eq!(
        Vec::from_iter(pair.cluster.site().mounted().into_keys()),
        ["MGS", "fs-MDT0000", "fs-OST0000"]
    );
    let copy = wait("the standby's file", || fs::read_to_string(standby.with_file_name("ha.d/fs.yaml")).ok());
    assert_contains(&copy, &[&mgt.serial, &mdt.serial, &ost.serial]);
}

#[test]
fn a_refused_choice_of_disks_changes_nothing() {
    let mut pair = Pair::new();
    pair.start_page("");
    pair.write_draft(2);
    let [drafted, _, free] = &pair.disks;
    let [used, local] = [2, 2].map(|size| pair.cluster.add_disk(size, &["h1"]));
    pair.cluster.site().sign(&used.serial, "xfs", "home");
    let action = |name, second| pair.action(&create_on(name, &[("mdt+h0", free), second]));
    for (name, second, error) in [
        ("new", ("ost+h1", &used), "it contains home (xfs)"),
        ("new", ("ost+h1", drafted), "it belongs to the target fs-MDT0000"),
        ("new", ("ost+h1", free), "is chosen twice"),
        ("new", ("ost+h0", &local), "does not report it"),
        ("new", ("agent+h1", &local), "unknown variant"),
        ("fs", ("ost+h1", &local), "already exists"),
        ("a.b", ("ost+h1", &local), "cannot create"),
        ("new", ("ost+h1", &local), "the MGS of fs, which is not running"),
    ] {
        assert_contains(
            &pair.page.post(&action(name, second), &format!("typed={name}")),
            &["HTTP/2 409", error],
        );
    }
    // An empty choice must not create the draft of the same name.
    assert_contains(&pair.page.post(&pair.action(&create_on("fs", &[])), "typed=fs"), &["HTTP/2 409"]);
    let operator = pair.page.user("add other --token --role operator");
    for path in ["/configure/new", &action("new", ("ost+h1", &local))] {
        assert_contains(&pair.page.request(path, &["--oauth2-bearer", &operator]), &["HTTP/2 403"]);
    }
    assert_eq!(fs::read_dir(pair.cluster.directory().join("ha.d")).unwrap().count(), 1);
    assert!(pair.cluster.site().ledger().is_empty());
}
