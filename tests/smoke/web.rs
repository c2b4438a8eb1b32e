//! The web UI shows what each of the other services reports.

use std::fs;
use std::io::{Read, Write};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use coordinatool_tls::pki::authority::Request as CertificateRequest;
use coordinatool_tls::pki::{Authority, Role};
use harness::ha::{Cluster, Shape};
use harness::policy::{ARCHIVE, Engine};
use harness::{
    Daemon, FileSet, Process, Request, Settings, TestDirectory, Testbed, Value, poll, program, wait_limit,
};

/// A web UI that is reached as a reverse proxy would reach it, which needs no TLS client.
struct WebUi {
    process: Option<Process>,
    directory: TestDirectory,
}

impl WebUi {
    /// Issues the certificates of the web UI, and of a service at this address.
    fn new(service: IpAddr) -> Self {
        let web = Self { process: None, directory: TestDirectory::new("smoke-web") };
        let authority = Authority::create(&web.tls(), "smoke").unwrap();
        authority.issue(&CertificateRequest::new("web", Role::Web)).unwrap();
        let api =
            CertificateRequest { addresses: vec![service], ..CertificateRequest::new("api", Role::Server) };
        authority.issue(&api).unwrap();
        web
    }

    fn tls(&self) -> PathBuf {
        self.directory.join("tls")
    }

    /// Returns the lines that give a service its certificate. `separator` follows each key.
    fn service_settings(&self, address: &str, separator: &str) -> String {
        let tls = self.tls();
        let tls = tls.display();
        format!(
            "api_listen{separator} {address}\ntls_ca{separator} {tls}/ca.crt\n\
             tls_cert{separator} {tls}/api.crt\ntls_key{separator} {tls}/api.key\n"
        )
    }

    fn start(&mut self, service_line: &str) {
        let config = self.directory.join("web.conf");
        let lines =
            format!("proxy_socket: socket\nproxy_role: viewer\ncertificate: tls/web.crt\n{service_line}\n");
        fs::write(&config, lines).unwrap();

        let mut command = Command::new(program("coordinatool-web"));
        command.arg("--config").arg(config).arg("--state-dir").arg(self.directory.join("state"));
        self.process = Some(Process::spawn("web", command, &self.directory.join("web.log")));
    }

    /// Returns the state of the site, or `None` if the web UI does not answer yet.
    fn site(&self) -> Option<Value> {
        let mut stream = UnixStream::connect(self.directory.join("socket")).ok()?;
        stream.write_all(b"GET /api/v1/site HTTP/1.0\r\nhost: test\r\nremote-user: anna\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;

        let mut envelope: Value = answer.split_once("\r\n\r\n")?.1.parse().ok()?;
        Some(envelope["response"].take())
    }

    /// Waits until an entry in a list of the site's state has this word in a field. The `key` of an alert has
    /// the kind that its service has reported.
    #[track_caller]
    fn wait_for(&self, list: &str, field: &str, word: &str) {
        let has_word =
            |entry: &&Value| entry[field].as_str().is_some_and(|text| text.split(' ').any(|own| own == word));
        let found = poll(wait_limit(), || self.site()?[list].as_array()?.iter().find(has_word).cloned());
        assert!(found.is_some(), "no entry of {list} has {word} in its {field}: {:?}", self.site());
    }
}

#[test]
fn an_alert_of_the_hsm_daemon_is_shown() {
    let bed = Testbed::start("smoke-web-hsm");
    let mut web = WebUi::new(bed.address().ip());
    let address = format!("{}:5125", bed.address().ip());
    let _daemon = Daemon::start(&bed, &Settings::new().line(web.service_settings(&address, "")));
    web.start(&format!("hsm: {address}"));

    FileSet::create(&bed, 0..1).archive(&Request::default());
    web.wait_for("alerts", "kind", "no_mover");
}

#[test]
fn an_alert_of_the_policy_engine_is_shown() {
    let bed = Testbed::start("smoke-web-policy");
    let mut web = WebUi::new(bed.address().ip());
    let address = format!("{}:5128", bed.address().ip());
    let mut engine = Engine::start(&bed, &(web.service_settings(&address, ":") + ARCHIVE));
    web.start(&format!("policy: {address}"));

    engine.reload("misspelled: key");
    web.wait_for("alerts", "key", "reload_failed");
}

#[test]
fn a_host_that_the_ha_manager_has_fenced_is_shown() {
    let mut cluster = Cluster::new(Shape::pair());
    let mut web = WebUi::new(cluster.address().parse().unwrap());
    let address = format!("{}:5126", cluster.address());
    let arguments = [format!("--api-listen={address}"), format!("--tls-dir={}", web.tls().display())];
    cluster.reshape(|shape| shape.manager_arguments.extend(arguments));
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    web.start(&format!("ha: {address}"));

    cluster.kill_agent("h1");
    web.wait_for("alerts", "key", "host_fenced");
}

#[test]
fn a_target_that_an_observer_reports_is_shown() {
    let mut web = WebUi::new([127, 0, 0, 1].into());
    let root = web.directory.subdirectory("server");
    write_ost(&root, "scratch-OST0007");

    let address_file = root.join("address");
    let mut command = Command::new(program("coordinatool-observer"));
    command.args(["--listen=127.0.0.1:0", "--period=1", "--root"]).arg(&root).env("PATH", &root);
    command.arg("--plugins").arg(root.join("plugins")).arg("--address-file").arg(&address_file);
    let _observer = Process::spawn("observer", command, &root.join("observer.log"));
    let address =
        poll(wait_limit(), || fs::read_to_string(&address_file).ok().filter(|text| !text.is_empty()));

    web.start(&format!("observe: oss1={}", address.expect("the observer does not listen").trim()));
    web.wait_for("targets", "name", "scratch-OST0007");
}

/// Writes the parameter files of a mounted OST.
fn write_ost(root: &Path, name: &str) {
    let lustre = root.join("sys/fs/lustre");
    fs::create_dir_all(lustre.join("obdfilter").join(name)).unwrap();

    let osd = lustre.join("osd-ldiskfs").join(name);
    fs::create_dir_all(&osd).unwrap();
    for (parameter, value) in [("kbytestotal", "1000\n"), ("kbytesfree", "600\n"), ("kbytesavail", "500\n")] {
        fs::write(osd.join(parameter), value).unwrap();
    }
}
