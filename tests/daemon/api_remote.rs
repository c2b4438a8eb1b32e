//! Remote access to the HSM and HA APIs over TLS, from the command line and from curl.

use std::net::IpAddr;
use std::process::Command;

use harness::ha::{Cluster, Shape};
use harness::{Daemon, FileSet, MoverSettings, Request, Settings, TestDirectory, Testbed, Value};

/// A certificate authority with one client certificate per role, and a server certificate for one address.
struct Site {
    files: TestDirectory,
    server: String,
}

/// Runs the client. Returns whether it succeeded, and its stdout followed by its stderr.
fn client(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(harness::program("coordinatool-client")).args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

impl Site {
    fn new(address: IpAddr, port: u16) -> Self {
        let site = Self { files: TestDirectory::new("remote"), server: format!("{address}:{port}") };
        let server = format!("issue api --role server --also {address}");
        for arguments in [
            "init --name test",
            &server,
            "issue alice --role admin",
            "issue mon --role read_only",
            "issue page --role web",
            "issue m0 --role mover",
        ] {
            let line = format!("ca {arguments} --dir {}", site.file(""));
            let (succeeded, printed) = client(&line.split(' ').collect::<Vec<_>>());
            assert!(succeeded, "{printed}");
        }
        site
    }

    fn file(&self, name: &str) -> String {
        self.files.join("ca").join(name).display().to_string()
    }

    #[track_caller]
    fn expect(&self, identity: &str, arguments: &str, succeeds: bool, expected: &str) {
        let line = format!("--server {} --certificate {}.crt {arguments}", self.server, self.file(identity));
        let (succeeded, printed) = client(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(succeeded, succeeds, "{identity} {arguments}: {printed}");
        assert!(printed.contains(expected), "{identity} {arguments}: {printed}");
    }

    /// Calls the API with curl, using the web UI's certificate, and returns the JSON response.
    fn curl(&self, path: &str, more: &[&str]) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--cacert", &self.file("ca.crt")]);
        curl.args(["--cert", &self.file("page.crt"), "--key", &self.file("page.key")]);
        let output = curl.args(more).arg(format!("https://{}/api/v1/{path}", self.server)).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    /// Posts to `path` as the web UI on behalf of the user anna, with `typed` as her confirmation. Returns
    /// whether the call succeeded.
    fn web_ui_may(&self, path: &str, typed: &str) -> bool {
        let confirm = format!("Coordinatool-Confirm: {typed}");
        let answer = self.curl(path, &["-X", "POST", "-H", "Coordinatool-User: anna", "-H", &confirm]);
        answer["success"] == true
    }

    /// Long-polls for a status with a different revision than `status`, for at most `seconds`.
    fn status_after(&self, role: &str, status: &Value, seconds: u32) -> Value {
        let revision = status["revision"].as_u64().unwrap_or(0);
        self.curl(&format!("{role}/status?revision={revision}&wait={seconds}"), &[])["response"].take()
    }

    /// Returns the status if its revision stays the same for one second.
    fn stable_status(&self, role: &str) -> Option<Value> {
        let status = self.status_after(role, &Value::Null, 0);
        (self.status_after(role, &status, 1)["revision"].as_u64()? == status["revision"]).then_some(status)
    }
}

fn manager() -> (Cluster, Site) {
    let mut cluster = Cluster::new(Shape::pair());
    let site = Site::new(cluster.address().parse().unwrap(), 5126);
    let arguments = ["--api-listen", &site.server, "--tls-dir", &site.file("")].map(str::to_owned);
    cluster.reshape(|shape| shape.manager_arguments.extend(arguments));
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    (cluster, site)
}

fn set(cluster: &mut Cluster, key: &str, value: &str) {
    cluster.reshape(|shape| drop(shape.settings.insert(key.to_owned(), value.to_owned())));
    cluster.command("reload").unwrap();
}

#[test]
fn manager_is_controlled_from_another_host() {
    let (mut cluster, site) = manager();
    site.expect("mon", "ha status", true, "g0");
    site.expect("mon", "ha move g0", false, "is limited to the role viewer");
    site.expect("m0", "ha status", false, "none of the roles");
    site.expect("nobody", "ha status", false, "nobody.crt");
    site.expect("alice", "ha move g0", true, "");
    assert!(cluster.is_placed("g0", "h1"));
    site.expect("mon", "ha history g0", true, "alice (certificate)");
    set(&mut cluster, "barred", "[Alice]");
    site.expect("alice", "ha status", false, "alice is barred");

    // Neither side trusts a certificate from another authority.
    let other = Site::new(cluster.address().parse().unwrap(), 5126);
    other.expect("mon", "ha status", false, "TLS certificate verification failed");
    std::fs::copy(site.file("ca.crt"), other.file("ca.crt")).unwrap();
    other.expect("mon", "ha status", false, "");
    // The client also rejects a server certificate that was issued for another host.
    assert!(client(&["ca", "issue", "elsewhere", "--role", "server", "--dir", &site.file("")]).0);
    for kind in ["crt", "key"] {
        std::fs::rename(site.file(&format!("elsewhere.{kind}")), site.file(&format!("api.{kind}"))).unwrap();
    }
    site.expect("mon", "ha status", false, "the certificate is for elsewhere");
}

#[test]
fn web_ui_certificate_is_limited_by_the_web_setting() {
    let (mut cluster, site) = manager();
    assert!(!site.web_ui_may("ha/groups/g0/move", ""));
    set(&mut cluster, "web", "operate");
    cluster
        .wait_until("monitor operations do not change the revision", |_| site.stable_status("ha").is_some());
    let before = site.status_after("ha", &Value::Null, 0);
    assert!(site.web_ui_may("ha/groups/g0/move", ""));
    cluster.wait_placed(&[("g0", "h1")]);
    assert_ne!(site.status_after("ha", &before, 60)["revision"], before["revision"]);
    site.expect("mon", "ha history g0", true, "anna (through page)");
    assert!(!site.web_ui_may("ha/hosts/h0/fence", "h0"));
    set(&mut cluster, "web", "administer");
    assert!(!site.web_ui_may("ha/hosts/h0/fence", "h1"));
    assert_eq!(cluster.fenced(), [""; 0]);
    assert!(site.web_ui_may("ha/hosts/h0/fence", "h0"));
    cluster.wait_until("h0 is powered off", |cluster| cluster.is_off("h0"));
}

#[test]
fn daemon_is_controlled_from_another_host() {
    let bed = Testbed::start("api-remote");
    let site = Site::new(bed.address().ip(), 5125);
    let mut settings = Settings::new().line(format!("api_listen {}", site.server)).line("web operate");
    for (key, file) in [("tls_ca", "ca.crt"), ("tls_cert", "api.crt"), ("tls_key", "api.key")] {
        settings = settings.line(format!("{key} {}", site.file(file)));
    }
    let _daemon = Daemon::start(&bed, &settings);
    let _mover = MoverSettings::new(&bed, "m0", 1).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.part(0..1).archive(&Request::default());
    files.part(0..1).wait_archived();
    site.expect("mon", "status", true, "testfs0");
    site.expect("mon", "drain m0", false, "is limited to the role viewer");
    site.expect("m0", "requests", false, "none of the roles");
    site.expect("alice", "drain m0", true, "mover m0 is drain");
    site.expect("alice", "history --since 1d", false, "on the daemon's host");
    files.part(1..2).archive(&Request::default());
    let waiting = || site.stable_status("hsm").filter(|status| status["queued"]["archive"] == 1);
    let before = bed.wait_for("the revision stays the same while the daemon is idle", waiting);
    assert!(!site.web_ui_may("hsm/reconcile", "testfs0"));
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| site.status_after("hsm", &before, 60));
        assert!(site.web_ui_may("hsm/movers/m0/undrain", ""));
        assert_ne!(waiter.join().unwrap()["revision"], before["revision"]);
    });
    files.wait_archived();
}
