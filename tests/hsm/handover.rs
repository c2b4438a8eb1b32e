//! A restart or upgrade interrupts nothing: the daemon passes its listening socket and copytool registration
//! to the service manager, and the next daemon takes them over. The test acts as the service manager and
//! stores the descriptors as systemd does (`FDSTORE=1`). Any other stop ends the registration.

use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use command_fds::{CommandFdExt, FdMapping};
use harness::ledger::Status;
use harness::{
    Daemon, FileSet, MoverSettings, Process, Request, Settings, Signal, TEST_VARIABLE, Testbed,
    TestbedSettings,
};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

use crate::adoption::{start_archives, upload};

/// A mock service manager that stores descriptors and starts daemons.
struct ServiceManager<'bed> {
    bed: &'bed Testbed,
    socket: UnixDatagram,
    store: Vec<(String, OwnedFd)>,
}

impl<'bed> ServiceManager<'bed> {
    fn new(bed: &'bed Testbed, settings: &Settings) -> Self {
        bed.configure(settings);
        let socket = UnixDatagram::bind(bed.directory().join("notify")).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        Self { bed, socket, store: Vec::new() }
    }

    /// Reads one notification from the daemon and returns its text.
    fn message(&mut self) -> Option<String> {
        let mut bytes = [0; 4096];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(8))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let mut parts = [IoSliceMut::new(&mut bytes)];
        let len = recvmsg(&self.socket, &mut parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC).ok()?.bytes;
        let text = String::from_utf8_lossy(&bytes[..len]).into_owned();
        let mut fds: Vec<OwnedFd> = Vec::new();
        for message in ancillary.drain() {
            if let RecvAncillaryMessage::ScmRights(found) = message {
                fds.extend(found);
            }
        }
        let name = text.lines().find_map(|line| line.strip_prefix("FDNAME=")).unwrap_or("stored").to_owned();
        if text.lines().any(|line| line == "FDSTORE=1") {
            self.store.extend(fds.into_iter().map(|fd| (name.clone(), fd)));
        } else if text.lines().any(|line| line == "FDSTOREREMOVE=1") {
            self.store.retain(|(stored, _)| *stored != name);
        }
        Some(text)
    }

    fn read_messages(&mut self) {
        while self.message().is_some() {}
    }

    /// Starts a daemon with the stored descriptors, and waits until it is ready.
    fn start(&mut self) -> Process {
        let process = self.spawn();
        self.wait_ready(process)
    }

    fn wait_ready(&mut self, mut process: Process) -> Process {
        let mut ready = false;
        self.bed.wait_for("the daemon is ready", || {
            ready |= self.message().is_some_and(|text| text.lines().any(|line| line == "READY=1"));
            (ready || !process.is_running()).then_some(())
        });
        assert!(ready, "the daemon exited: {}", process.log());
        self.read_messages();
        process
    }

    fn spawn(&self) -> Process {
        let mut command = Command::new("sh");
        // `LISTEN_PID` must name the process that receives the descriptors.
        command
            .args(["-c", "LISTEN_PID=$$ LD_PRELOAD=$LIBRARY exec \"$0\" \"$@\""])
            .arg(self.bed.programs().path("coordinatool"))
            .args(["-v", "-v", "--config"])
            .arg(self.bed.configuration())
            .arg(self.bed.mount(0))
            .env("LIBRARY", self.bed.liblustreapi())
            .env("NOTIFY_SOCKET", self.bed.directory().join("notify"))
            .env("COORDINATOOL_REDIS_HOST", "")
            .env(TEST_VARIABLE, self.bed.directory());
        if !self.store.is_empty() {
            let names: Vec<&str> = self.store.iter().map(|(name, _)| name.as_str()).collect();
            command.env("LISTEN_FDS", names.len().to_string()).env("LISTEN_FDNAMES", names.join(":"));
            let fds = self.store.iter().map(|(_, fd)| fd.try_clone().unwrap());
            let mappings = fds.zip(3..).map(|(parent_fd, child_fd)| FdMapping { parent_fd, child_fd });
            command.fd_mappings(mappings.collect()).unwrap();
        }
        Process::spawn("coordinatool", command, &self.bed.log_path("coordinatool"))
    }

    /// Does the first half of `systemctl restart`.
    fn begin_restart(&mut self, process: Process) {
        assert!(include_str!("../../systemd/coordinatool@.service").contains("\nRestartKillSignal=SIGINT\n"));
        self.end_process(process, Signal::INT);
    }

    /// Does what `systemctl stop` does, which closes the stored descriptors in reverse order.
    fn stop(&mut self, process: Process) {
        self.end_process(process, Signal::TERM);
        while self.store.pop().is_some() {}
    }

    fn end_process(&mut self, mut process: Process, signal: Signal) {
        process.signal(signal);
        let status = self.bed.wait_for("the daemon has exited", || process.status());
        assert!(
            status.success(),
            "the daemon must stop cleanly, but exited with {status}: {}",
            process.log()
        );
        self.read_messages();
    }

    fn stored(&self) -> Vec<&str> {
        let mut names: Vec<&str> =
            self.store.iter().map(|(name, _)| name.split('.').nth(2).unwrap_or_default()).collect();
        names.sort_unstable();
        names
    }
}

fn started(bed: &Testbed, files: &FileSet<'_>) -> bool {
    let fids = files.fids();
    bed.lustre().ledger().iter().filter(|entry| fids.contains(&entry.fid)).all(|entry| entry.deliveries == 1)
        && bed.lustre().ledger().iter().filter(|entry| fids.contains(&entry.fid)).count() == fids.len()
}

/// Requests submitted before, during and after a restart each run once, and the MDTs keep the registration
/// throughout.
#[test]
fn next_daemon_takes_over_the_socket_and_registration() {
    let bed = Testbed::start("handover");
    let settings = Settings::three_at_a_time().line("client_grace_ms 60000");
    let mut manager = ServiceManager::new(&bed, &settings);
    let daemon = manager.start();
    let before = FileSet::create(&bed, 0..40);
    before.archive(&Request::default());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    bed.wait("some requests have completed", || {
        bed.lustre().ledger().iter().filter(|entry| entry.has_ended()).count() > 5
    });
    manager.begin_restart(daemon);
    assert_eq!(manager.stored(), ["listener", "pipe", "root"]);

    let between = FileSet::create(&bed, 40..60);
    between.archive(&Request::default());
    // No daemon reads the pipe, but the registration remains, so the MDTs keep sending requests.
    bed.wait("the MDTs have sent the requests while no daemon runs", || started(&bed, &between));
    assert_eq!(bed.lustre().agents(), bed.mdts());
    // A client that connects now is served by the next daemon.
    let waiting = harness::Peer::connect(bed.address()).expect("the stored socket still listens");

    let daemon = manager.start();
    assert!(daemon.log().contains("took over the Lustre copytool registration"), "{}", daemon.log());
    assert_eq!(manager.stored(), [""; 0], "the store must not pin the mount");
    drop(waiting);
    let after = FileSet::create(&bed, 60..80);
    after.archive(&Request::default());
    for files in [&before, &between, &after] {
        files.wait_archived();
        files.wait_ended();
        files.check_each_done_once("ARCHIVE");
    }
    assert_eq!(bed.alerts("takeover_unreconciled"), [""; 0]);
    manager.stop(daemon);
    assert_eq!(bed.lustre().agents(), 0);
}

#[test]
fn a_stop_ends_the_registration_and_later_requests_wait_at_the_mdts() {
    let bed = Testbed::start("handover-stop");
    let mut manager = ServiceManager::new(&bed, &Settings::new());
    let daemon = manager.start();
    let before = FileSet::create(&bed, 0..4);
    start_archives(&bed, &before, 1);
    manager.stop(daemon);
    assert_eq!(bed.lustre().agents(), 0);

    let between = FileSet::create(&bed, 4..8);
    between.archive(&Request::default());
    assert!(between.entries().iter().all(|entry| entry.status == Status::Waiting));

    let daemon = manager.start();
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    for files in [&before, &between] {
        files.wait_archived();
        files.wait_ended();
        files.check_each_done_once("ARCHIVE");
    }
    assert_eq!(bed.alerts("takeover_unreconciled"), [""; 0]);
    manager.stop(daemon);
}

/// After an MDT restart, the kernel registers every pipe that it still has, even that of a dead process.
#[test]
fn an_mdt_restart_does_not_register_an_earlier_daemon_again() {
    let bed = Testbed::start("handover-earlier-pipe");
    let mut daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    daemon.kill();
    let mut manager = ServiceManager::new(&bed, &Settings::new());
    let daemon = manager.start();
    manager.stop(daemon);

    bed.lustre().restart_mdt(0);
    assert_eq!(bed.lustre().agents(), 0);
}

#[test]
fn a_socket_on_the_wildcard_address_does_not_block_a_new_address() {
    let bed = Testbed::start("handover-wildcard");
    let old_socket = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = old_socket.local_addr().unwrap().port();
    let mut manager = ServiceManager::new(&bed, &Settings::new().line(format!("port {port}")));
    manager.store.push(("coordinatool.1.listener".to_owned(), old_socket.into()));

    let daemon = manager.start();
    assert!(daemon.log().contains(&format!("closing the socket on 0.0.0.0:{port}")), "{}", daemon.log());
    manager.stop(daemon);
}

/// If a stop cancels the restart, the requests in the pipe are closed with it.
#[test]
fn a_cancelled_restart_is_an_alert_until_its_requests_are_recovered() {
    let bed = Testbed::start("handover-none");
    let mut manager = ServiceManager::new(&bed, &Settings::new().line("settle_ms 0"));
    let daemon = manager.start();
    manager.begin_restart(daemon);
    let lost = FileSet::create(&bed, 0..4);
    start_archives(&bed, &lost, 1);
    while manager.store.pop().is_some() {}

    let daemon = manager.start();
    check_alert_lasts_until_recovery(&bed, &lost);
    manager.stop(daemon);
}

fn check_alert_lasts_until_recovery(bed: &Testbed, lost: &FileSet<'_>) {
    bed.wait("the daemon raises an alert", || bed.alerts("takeover_unreconciled").len() == 1);
    upload(bed, &["hsm.active_requests"]);
    assert_eq!(bed.alerts("takeover_unreconciled"), [""; 0]);
    let _mover = MoverSettings::new(bed, "agent_1", 1).start(bed);
    lost.wait_archived();
}

/// Once a pipe without a reader is full, the kernel blocks and all copytools on the host stall. A daemon that
/// fails to start must therefore end the inherited registration.
#[test]
fn failed_start_ends_the_inherited_registration() {
    let bed = TestbedSettings::new("handover-mistake").released().start();
    for mistake in ["client_grace_ms soon", "fsname other", "store redis\nredis_host 127.0.0.1\nredis_port 1"]
    {
        let mut manager = ServiceManager::new(&bed, &Settings::new());
        let daemon = manager.start();
        manager.begin_restart(daemon);
        assert_eq!((bed.lustre().agents(), manager.stored().len()), (bed.mdts(), 3));
        bed.configure(&Settings::new().line(mistake));
        let mut daemon = manager.spawn();
        bed.wait("the daemon has exited", || !daemon.is_running());
        manager.read_messages();
        assert_eq!((bed.lustre().agents(), manager.stored().len()), (0, 0), "{mistake}: {}", daemon.log());
        std::fs::remove_file(bed.directory().join("notify")).unwrap();
    }
}

/// A crashed daemon may have read half a frame, so the next daemon must register again.
#[test]
fn a_crash_hands_over_nothing_and_is_an_alert_until_its_requests_are_recovered() {
    let bed = Testbed::start("handover-crash");
    let mut manager = ServiceManager::new(&bed, &Settings::new().line("settle_ms 0"));
    let mut daemon = manager.start();
    daemon.freeze();
    let lost = FileSet::create(&bed, 0..4);
    start_archives(&bed, &lost, 1);
    daemon.kill();
    manager.read_messages();
    assert_eq!(manager.stored(), [""; 0]);

    let daemon = manager.start();
    assert!(daemon.log().contains("Registered lustre copytool"), "{}", daemon.log());
    check_alert_lasts_until_recovery(&bed, &lost);
    manager.stop(daemon);
}

/// For MDTs without active requests, the `lctl` of Lustre 2.15 prints only `hsm.agents`.
#[test]
fn a_listing_of_idle_mdts_clears_the_alert_after_a_crash() {
    let bed = Testbed::start("handover-crash-idle");
    let mut manager = ServiceManager::new(&bed, &Settings::new().line("settle_ms 0"));
    manager.start().kill();
    let daemon = manager.start();
    bed.wait("the daemon raises an alert", || bed.alerts("takeover_unreconciled").len() == 1);

    upload(&bed, &["hsm.agents"]);
    assert_eq!(bed.alerts("takeover_unreconciled"), [""; 0]);
    manager.stop(daemon);
}

/// The daemon replaces an inherited registration that has the wrong archive ids, and one that a newer version
/// stored.
#[test]
fn mismatched_registration_is_replaced() {
    check_mismatched_registration_is_replaced(&Testbed::start("handover-other"));
}

/// In released Lustre versions, an MDT keeps a mount's registration until it is explicitly ended.
#[test]
fn mismatched_registration_is_replaced_on_released_lustre() {
    check_mismatched_registration_is_replaced(
        &TestbedSettings::new("handover-other-released").released().start(),
    );
}

fn check_mismatched_registration_is_replaced(bed: &Testbed) {
    let mut manager = ServiceManager::new(bed, &Settings::new());
    let daemon = manager.start();
    manager.begin_restart(daemon);
    bed.configure(&Settings::new().line("archive_id 2"));
    let daemon = manager.start();
    bed.wait("the daemon is registered for archive 2", || {
        let agents = bed.lustre().parameter_text("hsm.agents");
        agents.matches("archive_id=2 ").count() == bed.mdts() && !agents.contains("ANY")
    });
    assert_eq!(manager.stored(), [""; 0]);
    manager.begin_restart(daemon);

    for (name, _) in &mut manager.store {
        *name = name.replace("coordinatool.1.", "coordinatool.9.");
    }

    // A slow service manager still has its copy of the old socket when the daemon binds the port.
    let daemon = manager.spawn();
    bed.wait("the daemon finds the port busy", || daemon.log().contains("Address already in use"));
    let daemon = manager.wait_ready(daemon);
    bed.wait("the daemon has registered again", || bed.lustre().agents() == bed.mdts());
    assert!(daemon.log().contains("closing unexpected file descriptor"), "{}", daemon.log());
    manager.stop(daemon);
}
