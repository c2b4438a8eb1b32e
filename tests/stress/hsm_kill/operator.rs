//! A simulated operator that queues the MDTs' `active_requests`, like `coordinatool-client -Q`. It queues
//! each request until the daemon acknowledges it once. A request that the daemon loses after acknowledging it
//! therefore never completes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use coordinatool_hsm_protocol::wire::client::QueueWriter;
use coordinatool_lustre::active_requests::{Line, parse_line};
use harness::{Client, Peer, Random, wait_limit};

use super::marks::Key;

/// The maximum number of requests in one message.
const MAX_BATCH_REQUESTS: u64 = 8;

/// The QUEUE status when the store is full.
pub const STORE_FULL_STATUS: i64 = -(libc::ENOSPC as i64);

/// Queues requests on a thread until it is dropped.
#[derive(Debug)]
pub struct Operator {
    acknowledged: Arc<Mutex<BTreeSet<Key>>>,
    /// Whether queuing is paused.
    hold: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Operator {
    pub fn start(client: Client, address: SocketAddr, seed: u64) -> Self {
        let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let hold = Arc::new(AtomicBool::new(false));
        let known = Arc::clone(&acknowledged);
        let held = Arc::clone(&hold);
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut random = Random::new(seed);
            while !stopped.load(Ordering::Relaxed) {
                // Errors are expected, because the daemon is killed at random.
                let _ = queue_some(&client, address, &mut random, &known, &held, &stopped);
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        Self { acknowledged, hold, stop, thread: Some(thread) }
    }

    /// Pauses or resumes queuing.
    pub fn hold(&self, hold: bool) {
        self.hold.store(hold, Ordering::SeqCst);
    }

    /// Returns whether queuing is paused.
    pub fn is_held(&self) -> bool {
        self.hold.load(Ordering::SeqCst)
    }

    /// Returns the requests that the daemon has acknowledged so far.
    pub fn acknowledged(&self) -> BTreeSet<Key> {
        self.acknowledged.lock().expect("the operator thread has not panicked").clone()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            assert!(
                thread.join().is_ok() || std::thread::panicking(),
                "the operator received an invalid reply"
            );
        }
    }
}

/// Queues requests over one connection. Returns `None` if the connection fails.
fn queue_some(
    client: &Client,
    address: SocketAddr,
    random: &mut Random,
    acknowledged: &Mutex<BTreeSet<Key>>,
    hold: &AtomicBool,
    stop: &AtomicBool,
) -> Option<()> {
    let mut peer = Peer::connect(address).ok()?;
    while !stop.load(Ordering::Relaxed) {
        let text = client.get_param("mdt.*.hsm.active_requests").ok()?;
        let batch_size = 1 + random.below(MAX_BATCH_REQUESTS);
        let mut keys = Vec::new();
        let mut message = Vec::new();
        let mut writer = QueueWriter::begin(Some("testfs0"), &mut message);
        for line in text.lines() {
            let Ok(Line::Record(record)) = parse_line(line.as_bytes()) else { continue };
            let item = record.item;
            let key = (
                item.cookie,
                item.fid.to_string().trim_matches(['[', ']']).to_owned(),
                item.action.name().to_owned(),
            );
            if keys.len() as u64 == batch_size || acknowledged.lock().ok()?.contains(&key) {
                continue;
            }
            writer.item(&item, &mut message);
            keys.push(key);
        }
        // Check `hold` after connecting. A later kill closes this connection, so the message cannot reach the
        // next daemon.
        if keys.is_empty() || hold.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(20));
            continue;
        }
        writer.end(&mut message);
        peer.send_bytes(&message).ok()?;
        let answer = peer.receive_within(wait_limit())?;
        if answer["status"] == STORE_FULL_STATUS {
            std::thread::sleep(Duration::from_millis(20));
            continue;
        }
        let counted = ["enqueued", "skipped"].iter().filter_map(|name| answer[name].as_u64()).sum::<u64>();
        assert!(answer["status"].is_null() && counted == keys.len() as u64, "{keys:?}: {answer}");
        acknowledged.lock().ok()?.extend(keys);
    }
    Some(())
}
