//! The daemon reads the MDTs' HSM lists from real observers over TLS.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinatool_tls::pki::authority::Request as CertificateRequest;
use coordinatool_tls::pki::{Authority, Role};
use harness::{FSNAME, FileSet, MoverSettings, Process, Request, Settings, Testbed};
use serde_json::Value;

use crate::adoption::{start_archives, start_predecessor, start_successor};

const FILES: [&str; 7] = [
    "hsm_control",
    "hsm/max_requests",
    "hsm/active_request_timeout",
    "hsm/loop_period",
    "hsm/active_requests",
    "hsm/actions",
    "hsm/agents",
];

/// An observer on a simulated metadata server.
pub(crate) struct Server {
    process: Process,
    address: String,
    /// The directory in which the server's MDTs appear.
    mdts: PathBuf,
}

impl Server {
    fn start(bed: &Testbed, name: &str) -> Self {
        let ip = bed.address().ip();
        let request =
            CertificateRequest { addresses: vec![ip], ..CertificateRequest::new(name, Role::Agent) };
        let certificate =
            Authority::open(&bed.directory().join("tls")).unwrap().issue(&request).unwrap().certificate;
        let root = bed.directory().join(name);
        let mdts = root.join("sys/fs/lustre/mdt");
        std::fs::create_dir_all(&mdts).unwrap();
        let mut command = Command::new(bed.programs().path("coordinatool-observer"));
        command
            .args(["--listen", &format!("{ip}:0"), "--period", "3600"])
            .arg("--certificate")
            .arg(certificate);
        command.arg("--root").arg(&root).arg("--plugins").arg(root.join("plugins")).env("PATH", &root);
        command.arg("--address-file").arg(root.join("address"));
        let process = Process::spawn(name, command, &bed.log_path(name));
        let address = || std::fs::read_to_string(root.join("address")).ok().filter(|text| !text.is_empty());
        Self { process, address: bed.wait_for("the observer listens", address), mdts }
    }

    fn mount(&self, bed: &Testbed, mdt: usize) {
        std::os::unix::fs::symlink(directory_of(bed, mdt), self.mdts.join(mdt_name(mdt))).unwrap();
    }

    fn unmount(&self, mdt: usize) {
        std::fs::remove_file(self.mdts.join(mdt_name(mdt))).unwrap();
    }
}

fn mdt_name(mdt: usize) -> String {
    format!("{FSNAME}-MDT{mdt:04x}")
}

fn directory_of(bed: &Testbed, mdt: usize) -> PathBuf {
    bed.directory().join("parameters").join(mdt_name(mdt))
}

/// Copies the parameters of the embedded MDTs into files.
fn copy_parameters(bed: &Testbed) {
    for mdt in 0..bed.mdts() {
        let directory = directory_of(bed, mdt);
        std::fs::create_dir_all(directory.join("hsm")).unwrap();
        for name in FILES {
            let value = bed.lustre().parameter(mdt, &name.replace('/', "."));
            let lines: String = value.trim().lines().flat_map(|line| [line, "\n"]).collect();
            std::fs::write(directory.join("draft"), lines).unwrap();
            std::fs::rename(directory.join("draft"), directory.join(name)).unwrap();
        }
    }
}

/// Keeps the parameter files up to date while `test` runs.
pub(crate) fn with_live_parameters(bed: &Testbed, test: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                copy_parameters(bed);
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        test();
    });
}

/// Starts two servers with one MDT each. Returns them and the settings of a daemon that uses them.
pub(crate) fn start_site(bed: &Testbed) -> ([Server; 2], Settings) {
    let tls = bed.directory().join("tls");
    let paths = Authority::create(&tls, "lustre")
        .unwrap()
        .issue(&CertificateRequest::new("hsm", Role::Server))
        .unwrap();
    let servers = ["mds1", "mds2"].map(|name| Server::start(bed, name));
    copy_parameters(bed);
    servers.iter().enumerate().for_each(|(mdt, server)| server.mount(bed, mdt));
    let line = |key: &str, path: &Path| format!("{key} {}", path.display());
    let settings = Settings::new()
        .line(line("tls_ca", &paths.authority))
        .line(line("tls_cert", &paths.certificate))
        .line(line("tls_key", &paths.key))
        .line(format!("observers {} {}", servers[0].address, servers[1].address));
    (servers, settings)
}

/// Sends `POST /api/v1/hsm/reconcile/run` and returns the status code.
pub(crate) fn request_run(bed: &Testbed) -> u16 {
    let mut stream = UnixStream::connect(bed.api_socket()).unwrap();
    write!(stream, "POST /api/v1/hsm/reconcile/run HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

fn text(bed: &Testbed, arguments: &[&str]) -> String {
    let output = bed.client(arguments, "");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn observers_recover_a_takeover_and_explain_waiting_requests() {
    let bed = Testbed::start("observers-takeover");
    let mut predecessor = start_predecessor(&bed);
    let lost = FileSet::create(&bed, 0..6);
    start_archives(&bed, &lost, 1);
    predecessor.kill();
    let (_servers, settings) = start_site(&bed);
    with_live_parameters(&bed, || {
        let _daemon = start_successor(&bed, settings);
        let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
        lost.wait_archived();
        lost.wait_ended();
        lost.check_each_done_once("ARCHIVE");

        bed.lustre().set_parameter("hsm_control", "disabled");
        let waiting = FileSet::create(&bed, 6..7);
        waiting.archive(&Request::archive(1));
        bed.wait("status counts the waiting request", || {
            assert_eq!(request_run(&bed), 202);
            !bed.alerts("waiting_at_mdts").is_empty()
        });
        let status = text(&bed, &["status"]);
        assert!(status.contains("1 request waiting at the MDTs"), "{status}");
        let why = text(&bed, &["explain", &waiting.fids()[0]]);
        assert!(why.contains("the HSM coordinator of testfs0-MDT0000 is disabled"), "{why}");
    });
}

#[test]
fn archive_requests_that_both_the_daemon_and_the_mdt_have_lost_are_resubmitted() {
    let bed = Testbed::start("observers-power-cut");
    let mut predecessor = start_predecessor(&bed);
    let lost = FileSet::create(&bed, 0..6);
    start_archives(&bed, &lost, 1);
    predecessor.kill();
    (0..bed.mdts()).for_each(|mdt| bed.lustre().restart_mdt(mdt));

    let (_servers, settings) = start_site(&bed);
    with_live_parameters(&bed, || {
        let _daemon = start_successor(&bed, settings);
        let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
        lost.wait_archived();
    });
}

#[test]
fn the_daemon_follows_an_mdt_and_rejects_a_truncated_list() {
    let bed = Testbed::start("observers-move");
    bed.lustre().set_parameter("hsm_control", "disabled");
    FileSet::create(&bed, 0..4).archive(&Request::archive(1));
    let ([first, mut second], settings) = start_site(&bed);
    second.process.kill();
    second.unmount(1);
    let _daemon = start_successor(&bed, settings);
    let reconcile = || serde_json::from_str::<Value>(&text(&bed, &["hsm", "reconcile", "--json"])).unwrap();
    assert_eq!((&reconcile()["source"], &reconcile()["waiting"]), (&"observers".into(), &2.into()));
    let alert = bed.wait_alert("mdt_not_observed")["text"].to_string();
    assert!(
        alert.contains("MDT0001") && alert.contains(&format!("{}: cannot connect", second.address)),
        "{alert}"
    );

    first.mount(&bed, 1);
    assert_eq!(reconcile()["waiting"], 4);
    assert_eq!(bed.alerts("mdt_not_observed"), [""; 0]);

    // The read fails after the observer has sent thousands of complete lines.
    let actions = directory_of(&bed, 1).join("hsm/actions");
    let long = std::fs::read_to_string(&actions).unwrap().repeat(2000);
    std::fs::write(&actions, long.trim_end()).unwrap();
    let error = text(&bed, &["hsm", "reconcile"]);
    assert!(error.contains("the list actions is cut off"), "{error}");
    assert_eq!(bed.alerts("reconcile_failed").len(), 1);
    std::fs::remove_file(&actions).unwrap();
    let error = text(&bed, &["hsm", "reconcile"]);
    assert!(error.contains("debugfs is not mounted"), "{error}");
    std::fs::write(&actions, long).unwrap();
    assert_eq!(reconcile()["waiting"], 4002);
    assert_eq!(bed.alerts("reconcile_failed"), [""; 0]);
}

#[test]
fn a_request_log_that_keeps_blocking_is_critical() {
    let bed = Testbed::start("observers-blocked");
    let ([_first, second], settings) = start_site(&bed);
    let daemon = start_successor(&bed, settings.line("reconcile_timeout_sec 12"));
    text(&bed, &["hsm", "reconcile"]);

    // The observer's read blocks for as long as this FIFO has a writer.
    let actions = directory_of(&bed, 1).join("hsm/actions");
    std::fs::remove_file(&actions).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, &actions, rustix::fs::Mode::RWXU).unwrap();
    let writer = std::fs::File::options().read(true).write(true).open(&actions).unwrap();

    // The next reconciliation is an hour away, so a search for forgotten requests has to notice the stall.
    bed.wait("a search fails", || !harness::log::events(&daemon.log(), "search_failed").is_empty());
    assert_eq!(bed.wait_alert("reconcile_failed")["severity"], "warning");
    text(&bed, &["hsm", "reconcile"]);
    let alert = bed.wait_alert("reconcile_failed");
    assert_eq!(alert["severity"], "critical");
    assert!(alert["text"].to_string().contains(&second.address), "{alert}");

    copy_parameters(&bed);
    drop(writer);
    text(&bed, &["hsm", "reconcile"]);
    assert_eq!(bed.alerts("reconcile_failed"), [""; 0]);
}
