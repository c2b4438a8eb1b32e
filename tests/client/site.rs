//! Tests `ctool` on a management node, which reaches real services of every kind through `services.conf`.

#[path = "../../crates/observer/tests/printed/mod.rs"]
mod printed;

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::policy::Engine;
use harness::{FailoverGroup, MoverSettings, Process, Redis, Settings, Testbed};
use serde_json::{Value, json};

use crate::ha_support::{RunResult, program, run, script};
use crate::monitoring::used_metrics;

const DAY: Duration = Duration::from_secs(86_400);
const POLICY: &str = "rules: [{name: archive, action: archive, quiet: 1h}]";

/// The directory with the certificates and `services.conf`.
struct Node<'bed> {
    bed: &'bed Testbed,
    directory: PathBuf,
}

impl Node<'_> {
    fn path(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn ctool(&self, line: &str) -> RunResult {
        let mut command = program("ctool");
        command.args(line.split(' ')).env("COORDINATOOL_SERVICES", self.path("services.conf"));
        command.env("COORDINATOOL_CERTIFICATE", self.path("admin.crt")).env("COORDINATOOL_CONF", "/dev/null");
        run(command)
    }

    /// Returns `SERVICE HOST STATE` for each service in the status.
    fn services(&self) -> Vec<String> {
        let status: Value = serde_json::from_str(&self.ctool("status --json").out).unwrap();
        let fields =
            |row: &Value| ["service", "host", "state"].map(|name| row[name].as_str().unwrap()).join(" ");
        status["services"].as_array().unwrap().iter().map(fields).collect()
    }

    /// Returns the statuses of the doctor's findings for one check.
    fn findings(&self, check: &str) -> BTreeSet<String> {
        let report: Value = serde_json::from_str(&self.ctool("doctor --json").out).unwrap();
        let findings = report["findings"].as_array().unwrap().iter().filter(|one| one["check"] == check);
        findings.map(|one| one["status"].as_str().unwrap().to_owned()).collect()
    }

    fn spawn(&self, name: &str, arguments: &str) -> Process {
        let mut command = Command::new(self.bed.programs().path(name));
        command.args(arguments.split(' ')).current_dir(&self.directory);
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin")));
        Process::spawn(
            name,
            command,
            &self.bed.log_path(arguments.split(' ').next().unwrap().trim_matches('-')),
        )
    }

    /// Returns the names of the metric families at `address`.
    fn metrics(&self, address: &str, options: &[&str]) -> Vec<String> {
        let mut curl = program("curl");
        curl.args([
            "-sS",
            "--noproxy",
            "*",
            "--cacert",
            "ca.crt",
            "--cert",
            "./admin.crt",
            "--key",
            "admin.key",
        ]);
        curl.args(options).arg(format!("https://{address}/metrics")).current_dir(&self.directory);
        let text = run(curl).out;
        text.lines()
            .filter_map(|line| Some(line.strip_prefix("# TYPE ")?.split(' ').next()?.to_owned()))
            .collect()
    }

    /// Starts a manager with one host, whose agent is at `agent` and never responds.
    fn start_manager(&self, address: IpAddr, agent: &TcpListener) -> Process {
        let port = agent.local_addr().unwrap().port();
        self.write("ha.yaml", &format!("hosts: [{{hostname: mds1, address: '{address}', port: {port}}}]\n"));
        let files =
            format!("--config {} --socket ha.sock --state-dir ha --statefile none", self.path("ha.yaml"));
        self.spawn("coordinatool", &format!("ha-manager {files} --tls-dir . --api-listen {address}:5126"))
    }

    /// Starts an observer with the files of a real server, a storage plugin, and an MDT to probe.
    fn start_observer(&self, address: IpAddr) -> Process {
        for (name, text) in printed::parameters() {
            let directory = if name.contains("stats") { "kernel/debug" } else { "fs" };
            // Add a read counter, because no client read from an OST during the capture.
            let text =
                text.replace("\nwrite_bytes ", "\nread_bytes 1 samples [bytes] 9 9 9 81\nwrite_bytes ");
            self.write(&format!("root/sys/{directory}/lustre/{}", printed::path(&name).display()), &text);
        }
        for (name, text) in [
            ("mdc/a-MDT0000-mdc-ff/mds_server_uuid", "a-MDT0000_UUID\tFULL\n"),
            ("mdc/a-MDT0000-mdc-ff/kbytesavail", "1\n"),
            ("mdt/testfs0-MDT0000/hsm_control", "disabled\n"),
            ("mdt/testfs0-MDT0000/hsm/agents", ""),
            ("mdt/testfs0-MDT0001/hsm_control", "disabled\n"),
            ("mdt/testfs0-MDT0001/hsm/agents", ""),
        ] {
            self.write(&format!("root/sys/fs/lustre/{name}"), text);
        }

        let mount = self.path("client");
        self.write("root/proc/self/mounts", &format!("1@tcp:/a {mount} lustre rw 0 0\n"));
        for name in ["client", "bin", "plugins"] {
            fs::DirBuilder::new().mode(0o700).create(self.path(name)).unwrap();
        }
        script(Path::new(&self.path("bin")), "lfs", r#"exec mkdir "$6""#);
        let disk = json!({"components": [{"id": "d1", "kind": "disk", "state": "ok"}]});
        script(Path::new(&self.path("plugins")), "array", &format!("echo '{disk}'"));

        let files =
            format!("--root {} --plugins {} --probe {mount}", self.path("root"), self.path("plugins"));
        let tls = "--certificate ./mds1.crt";
        self.spawn("coordinatool-observer", &format!("--listen {address}:32221 {tls} {files} --period=2"))
    }

    /// Starts a web UI with a certificate of its own authority. Also returns a token.
    fn start_web_ui(&self, address: IpAddr) -> (Process, String) {
        self.write(
            "web.conf",
            &format!("observe: mds1={address}\nobserve_tls: yes\nlisten: {address}:8043\n"),
        );
        let options = "--config ./web.conf --state-dir web";
        let mut command = Command::new(self.bed.programs().path("coordinatool-web"));
        command
            .args(format!("{options} user add prometheus --token").split(' '))
            .current_dir(&self.directory);
        let token = run(command).out.trim().to_owned();
        (self.spawn("coordinatool-web", options), token)
    }
}

fn set(statuses: &[&str]) -> BTreeSet<String> {
    statuses.iter().map(ToString::to_string).collect()
}

#[test]
fn a_management_node_shows_checks_and_controls_the_whole_site() {
    let bed = Testbed::start("client-site");
    let node = Node { bed: &bed, directory: bed.directory().join("node") };
    let redis = Redis::start(&bed);
    let mut daemons = FailoverGroup::local(&bed, 2);
    let [first, second] = [0, 1].map(|index| daemons.address(index).ip());

    let authority = Authority::create(&node.directory, "test").unwrap();
    for (name, role) in [
        ("api", Role::Server),
        ("admin", Role::Admin),
        ("manager", Role::Manager),
        ("mds1", Role::Agent),
        ("web", Role::Web),
    ] {
        authority.issue(&Request { addresses: vec![first, second], ..Request::new(name, role) }).unwrap();
    }
    let tls = |separator: &str| {
        let files = [("tls_ca", "ca.crt"), ("tls_cert", "api.crt"), ("tls_key", "api.key")];
        files.map(|(key, name)| format!("{key}{separator}{}\n", node.path(name))).concat()
    };

    let settings = Settings::new().line(format!("redis_host {}", redis.host()));
    daemons.configure(&settings);
    for (index, address) in [first, second].iter().enumerate() {
        daemons.configure_daemon(
            index,
            &settings.clone().line(format!("api_listen {address}:5125\n{}", tls(" "))),
        );
    }
    daemons.start();
    let _mover = MoverSettings::new(&bed, "m1", 3).start(&bed);
    let addresses = format!("hsm_daemon: ['{first}:5125', '{second}:5125']\napi_listen: {first}:5128");
    let mut engine = Engine::start(&bed, &format!("{addresses}\n{}{POLICY}", tls(": ")));
    let agent = TcpListener::bind((first, 0)).unwrap();
    let _manager = node.start_manager(first, &agent);
    let mut observer = node.start_observer(first);
    let (_web_ui, token) = node.start_web_ui(first);

    // Every service appears with its role, although the standby is listed first.
    let list = format!(
        "hsm: {second}+{first}\npolicy: {first}\nha: {first}\nobserve: mds1={first}\nobserve_tls: yes\n\
         web: {first}\n"
    );
    node.write("services.conf", &list);
    let expected = [
        format!("hsm_daemon {second} standby"),
        format!("hsm_daemon {first} active"),
        "mover m1 idle".to_owned(),
        format!("policy_engine {first} active"),
        format!("ha_manager {first} active"),
        "observer mds1 running".to_owned(),
        format!("web_ui {first} running"),
    ];
    bed.wait("all services respond", || {
        let services = node.services();
        expected.iter().all(|row| services.contains(row))
            && services.iter().any(|row| row.starts_with("agent mds1"))
    });
    let status = node.ctool("status");
    let sections = ["== Site ==", "== HSM ==", "== Policies ==", "== HA =="];
    assert!(status.code == Some(0) && sections.iter().all(|title| status.out.contains(title)), "{status:?}");
    for check in ["services", "observers", "web_ui", "certificates", "daemon", "policy_engine"] {
        assert_eq!(node.findings(check), set(&["ok"]), "{check}");
    }
    assert_eq!(node.findings("hsm_control"), set(&["failed"]), "the observer shows a disabled coordinator");

    // The other commands find their services too.
    for line in ["mover list", "ha status", "policy pause", "policy resume"] {
        assert_eq!(node.ctool(line).code, Some(0), "{line}: {:?}", node.ctool(line));
    }
    let archive = node.path("bundle.tar.gz");
    let bundle = node.ctool(&format!("support-bundle {archive}"));
    let mut tar = program("tar");
    tar.args(["--list", "--file", &archive]);
    let files = run(tar).out;
    for name in ["hsm/top.txt", "ha/configuration-in-force.yaml", "logs/servers/mds1.txt"] {
        assert!(files.contains(name), "{name}: {files}{bundle:?}");
    }

    // The alert rules and the dashboard use only metrics that exist.
    let authorization = format!("Authorization: Bearer {token}");
    let web_options = ["--cacert", "web/tls/ca.crt", "--header", &authorization];
    let mut missing = used_metrics();
    harness::poll(harness::wait_limit(), || {
        let mut exported = node.metrics(&format!("{first}:8043"), &web_options);
        exported.extend(
            [5125, 5126, 5128, 32221].iter().flat_map(|port| node.metrics(&format!("{first}:{port}"), &[])),
        );
        missing.retain(|name| !exported.iter().any(|other| other == name));
        missing.is_empty().then_some(())
    });
    assert_eq!(missing, BTreeSet::new());

    // A monitoring system watches the engine and the observer, which have no alerts of their own here.
    node.write("services.conf", &format!("policy: {first}\nobserve: mds1={first}\nobserve_tls: yes\n"));
    let exit_codes = || ["status --nagios", "status"].map(|line| node.ctool(line).code.unwrap());
    bed.wait("the site is healthy", || exit_codes() == [0, 0]);

    for (expiry, codes) in [(SystemTime::now() + 10 * DAY, [1, 0]), (SystemTime::now() - DAY, [2, 0])] {
        let expires = expiry.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        let issued = json!([{"host": "m1", "path": "/m1.crt", "expires": expires, "is_authority": false}]);
        node.write("certificates.json", &issued.to_string());
        assert_eq!(exit_codes(), codes);
    }
    node.write("certificates.json", "[]");

    // The observer presents a certificate that expires soon.
    let renewal =
        Request { addresses: vec![first], valid: 10 * DAY, renew: true, ..Request::new("mds1", Role::Agent) };
    authority.issue(&renewal).unwrap();
    bed.wait("the expiry is reported", || node.findings("certificates") == set(&["warning"]));

    observer.kill();
    assert_eq!((exit_codes(), node.findings("observers")), ([1, 0], set(&["warning"])));
    engine.stop();
    assert_eq!((exit_codes(), node.findings("policy_engine")), ([2, 1], set(&["failed"])));
    assert_eq!(node.ctool("doctor --nagios").code, Some(2));

    // A standby that is down is only a warning.
    node.write("services.conf", &format!("hsm: {first}+{second}\n"));
    daemons.process(1).kill();
    assert_eq!((node.ctool("status").code, node.findings("services")), (Some(0), set(&["ok", "warning"])));
}

#[test]
fn a_monitoring_system_gets_unknown_if_nothing_can_be_checked() {
    let directory = tempfile::tempdir().unwrap();
    let services = directory.path().join("services.conf");
    for (list, options) in [("hms: a", ""), ("hsm: 127.0.0.1", ""), ("", "--bad")] {
        fs::write(&services, list).unwrap();
        for verb in ["status", "doctor"] {
            let mut command = program("ctool");
            command.args([verb, "--nagios"]).args(options.split_whitespace());
            command.env("COORDINATOOL_SERVICES", &services).env("COORDINATOOL_CONF", "/dev/null");
            command.env("COORDINATOOL_CERTIFICATE", "/no/such.crt");
            let result = run(command);
            assert!(
                result.code == Some(3) && result.out.starts_with("UNKNOWN: "),
                "{verb} {list}: {result:?}"
            );
        }
    }
}

#[test]
fn a_command_for_one_of_several_file_systems_is_not_sent_to_any() {
    let directory = tempfile::tempdir().unwrap();
    let services = directory.path().join("services.conf");
    fs::write(&services, "hsm: 127.0.0.1:1 127.0.0.1:2").unwrap();
    let mut command = program("ctool");
    command
        .args(["hsm", "lock"])
        .env("COORDINATOOL_SERVICES", &services)
        .env("COORDINATOOL_CONF", "/dev/null");
    let result = run(command);
    assert!(result.code == Some(2) && result.err.contains("--server 127.0.0.1:2"), "{result:?}");
}
