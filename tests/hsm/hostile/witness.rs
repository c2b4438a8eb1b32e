//! Well-behaved peers that run during an attack, and measurements of the daemon's memory and CPU time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use harness::Peer;
use harness::standalone::{Daemon, EHLO, WAIT_LIMIT, item_of, oids};

/// An archive id that only the witness uses, so that it receives no other requests.
const ARCHIVE_ID: u32 = 77;
/// The FID object id of the witness's first request.
const FIRST_OID: u32 = 0x4000_0000;

pub const STATUS: &str = r#"{"command": "status"}"#;

/// Three well-behaved peers that run in a loop: a mover, a client that queues its requests, and a status
/// client.
pub struct Witness {
    rounds: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Witness {
    /// Connects the peers and starts the loop. Call this before the attack begins.
    pub fn start(daemon: &Daemon) -> Self {
        let rounds = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let mut mover = daemon.peer();
        let mut client = daemon.peer();
        let mut status_client = daemon.peer();
        let ehlo = format!(
            r#"{{"command": "ehlo", "fsname": "testfs0", "id": "witness", "archive_ids": [{ARCHIVE_ID}]}}"#
        );
        assert_eq!(mover.ask_text(&ehlo), EHLO);
        let thread = {
            let rounds = Arc::clone(&rounds);
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || {
                for oid in FIRST_OID.. {
                    round(&mut mover, &mut client, &mut status_client, oid);
                    rounds.fetch_add(1, Ordering::SeqCst);
                    if stop.load(Ordering::SeqCst) {
                        return;
                    }
                }
            })
        };
        let witness = Self { rounds, stop, thread: Some(thread) };
        witness.assert_served(daemon, "before");
        witness
    }

    /// Waits until the peers have completed three more rounds. `when` labels a failure.
    pub fn assert_served(&self, daemon: &Daemon, when: &str) {
        let before = self.rounds.load(Ordering::SeqCst);
        let end = Instant::now() + WAIT_LIMIT;
        while self.rounds.load(Ordering::SeqCst) < before + 3 {
            let failed = self.thread.as_ref().is_none_or(JoinHandle::is_finished);
            assert!(!failed, "{when}: an honest peer got a wrong answer or none\n{}", daemon.log());
            assert!(Instant::now() < end, "{when}: honest peers are not served\n{}", daemon.log());
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    /// Stops the loop and returns the number of rounds.
    pub fn end(mut self) -> u64 {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.take().unwrap().join().expect("honest peers were served");
        self.rounds.load(Ordering::SeqCst)
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

/// Queues, dispatches and completes one request, and queries the status.
fn round(mover: &mut Peer, client: &mut Peer, status_client: &mut Peer, oid: u32) {
    let item = item_of(20, oid, oid.into(), ARCHIVE_ID, "tag=witness");
    assert_eq!(client.queue(&[item]), r#"{"command": "queue", "enqueued": 1}"#);
    assert_eq!(oids(&mover.work("")), [i64::from(oid)]);
    mover.end(oid.into(), oid, 0);
    let status = status_client.ask_text(STATUS);
    assert!(status.starts_with(r#"{"command": "status""#), "{status}");
}

/// Returns a memory value from `/proc/PID/status`, in bytes.
fn proc_status(daemon: &Daemon, key: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/status", daemon.pid().as_raw_nonzero())).unwrap();
    let line = text.lines().find(|line| line.starts_with(key)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
}

/// Returns the daemon's resident memory in bytes.
pub fn resident(daemon: &Daemon) -> u64 {
    proc_status(daemon, "VmRSS:")
}

/// Returns the peak resident memory since [`reset_peak`], in bytes.
pub fn peak(daemon: &Daemon) -> u64 {
    proc_status(daemon, "VmHWM:")
}

/// Resets the peak resident memory.
pub fn reset_peak(daemon: &Daemon) {
    // proc(5): 5 resets VmHWM.
    std::fs::write(format!("/proc/{}/clear_refs", daemon.pid().as_raw_nonzero()), "5").unwrap();
}

/// Returns the CPU time that the daemon has used, in clock ticks of 10 ms.
pub fn ticks(daemon: &Daemon) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/stat", daemon.pid().as_raw_nonzero())).unwrap();
    let fields: Vec<&str> = text.rsplit_once(')').unwrap().1.split_whitespace().collect();
    fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
}

pub const MIB: u64 = 1 << 20;

/// Runs an attack on the daemon. The returned peers stay connected while the witness is checked.
pub type Attack<'a> = &'a dyn Fn(&Daemon) -> Vec<Peer>;

/// Runs the attacks in order. Each has a name and a limit on the daemon's memory growth in bytes.
pub fn attack(daemon: &Daemon, attacks: &[(&str, u64, Attack)]) {
    let witness = Witness::start(daemon);
    for (name, bound, attack) in attacks {
        let before = resident(daemon);
        reset_peak(daemon);
        let held = attack(daemon);
        witness.assert_served(daemon, name);
        drop(held);
        witness.assert_served(daemon, &format!("after {name}"));
        let grown = peak(daemon).saturating_sub(before);
        assert!(
            grown <= *bound,
            "{name}: memory grew by {} MiB, the limit is {} MiB",
            grown / MIB,
            bound / MIB
        );
    }
    assert!(witness.end() >= 3 + 6 * attacks.len() as u64);
}
