//! The guard against a second daemon for the same file system.
//!
//! Two daemons would both dispatch requests, and a REMOVE that runs twice can destroy a file's only copy. The
//! file system may be the only thing that they share, so each keeps a locked [`Claim`] file in a directory on
//! it:
//!
//! - A daemon publishes its claim first and lists the directory afterwards. It serves only if it finds no
//!   conflicting claim, so at most one of two daemons that start together serves.
//! - A claim whose lock is free belongs to a dead daemon and is deleted immediately, so a restart has no
//!   delay.
//! - The serving daemon deletes every conflicting claim that appears. The new daemon treats this as a
//!   rejection and exits.
//! - A new daemon whose claim is not deleted waits as long as the other lock is held. If the two cannot see
//!   each other's locks (mount options `noflock` and `localflock`), it deletes the other claim after
//!   `RESPONSE_TIMEOUT` and serves.
//! - Two daemons that start together and see each other's locks would wait for each other forever. After each
//!   `RESPONSE_TIMEOUT`, a waiting daemon therefore withdraws its claim for a random time, so that the other
//!   can find no conflict. It then publishes its claim again.
//! - A serving daemon that finds another claim in place of its own has been replaced, and stops.
//! - Failover peers have claims with the same group, which do not conflict. Each of them keeps its claim
//!   while it is a standby too, so a takeover needs no access to the directory. That access could block until
//!   Lustre has evicted the failed peer.

mod claim;
mod directory;
mod predecessors;

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

pub use self::claim::Claim;
pub(crate) use self::directory::open_directory;
pub use self::directory::open_trusted_directory;
use self::directory::{Claims, Rival};
pub use self::predecessors::StoredPredecessor;
use super::GUARD_DIRECTORY;
use super::link::CurrentMount;

/// How often a serving daemon lists the claims.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a starting daemon checks whether its claim was rejected.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a starting daemon waits for the serving daemon to reject its claim.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping daemon waits for its claim to be deleted. A leftover claim is harmless.
const WITHDRAW_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of this daemon's attempt to claim the file system.
#[derive(Debug)]
pub enum ClaimOutcome {
    /// This daemon may serve.
    MayServe,
    /// Another daemon holds its lock but is not responding. This is not the final outcome: this daemon keeps
    /// waiting.
    HolderNotResponding(Claim),
    /// Another daemon is serving, so this one must not start.
    OtherIsServing(Claim),
    /// Another daemon has taken over, so this one must stop.
    Replaced(Claim),
    /// Accessing the claims failed with an error that may be transient.
    Failed(io::Error),
}

/// Maintains this daemon's claim on a separate thread, because every call can block on an MDT. Dropping the
/// guard withdraws the claim.
#[derive(Debug)]
pub struct Guard {
    stop: Sender<()>,
    /// This channel disconnects when the guard's thread exits.
    ended: Receiver<()>,
    leaves_claim: Arc<AtomicBool>,
}

impl Guard {
    pub fn start(
        mount: CurrentMount,
        archive_ids: &[u32],
        report: impl Fn(ClaimOutcome) + Send + 'static,
    ) -> io::Result<Self> {
        Self::start_in_group(mount, archive_ids, None, report)
    }

    /// Like [`Guard::start`], for a daemon that has failover peers. `group` consists of letters and digits.
    pub fn start_in_group(
        mount: CurrentMount,
        archive_ids: &[u32],
        group: Option<&str>,
        report: impl Fn(ClaimOutcome) + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let (running, ended) = channel();
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut own = Claim::new(&host, rustix::process::getpid().as_raw_pid(), archive_ids, machine_id());
        own.group = group.map(str::to_owned);
        let claims = Claims::new(mount.clone(), own);
        let leaves_claim = Arc::new(AtomicBool::new(false));
        let claim_holder = ClaimHolder { claims, mount, stopped, leaves_claim: Arc::clone(&leaves_claim) };
        coordinatool_system::threads::spawn("guard", move || {
            claim_holder.run(&report);
            drop(running);
        })?;
        Ok(Self { stop, ended, leaves_claim })
    }

    /// Makes the guard leave the claim file in place, unlocked, when the guard is dropped. A crash does the
    /// same. The next daemon learns from that file that the MDTs may have sent requests that no daemon has
    /// read.
    pub fn leave_claim(&self) {
        self.leaves_claim.store(true, Ordering::Release);
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // Both calls fail if the thread has already exited.
        let _ = self.stop.send(());
        let _ = self.ended.recv_timeout(WITHDRAW_TIMEOUT);
    }
}

/// Returns an id for this boot and PID namespace. If they cannot be read, the id is empty and matches no
/// other daemon.
fn machine_id() -> String {
    let Ok(boot) = std::fs::read_to_string("/proc/sys/kernel/random/boot_id") else { return String::new() };
    let Ok(namespace) = std::fs::read_link("/proc/self/ns/pid") else { return String::new() };
    format!("{:08x}", crc32fast::hash(format!("{boot}{}", namespace.display()).as_bytes()))
}

/// Returns whether the error prevents writing a claim until an administrator intervenes. The daemon then
/// serves without a claim and raises an alert. In particular, a full file system must not stop the daemon
/// from archiving.
fn is_permanent(error: &io::Error) -> bool {
    const PERMANENT_ERRORS: [i32; 5] = [libc::EROFS, libc::ENOSPC, libc::EDQUOT, libc::ENOTDIR, libc::ELOOP];
    error.kind() == io::ErrorKind::PermissionDenied
        || error.raw_os_error().is_some_and(|errno| PERMANENT_ERRORS.contains(&errno))
}

struct ClaimHolder {
    claims: Claims,
    mount: CurrentMount,
    stopped: Receiver<()>,
    leaves_claim: Arc<AtomicBool>,
}

impl ClaimHolder {
    fn run(mut self, report: &dyn Fn(ClaimOutcome)) {
        let first = match self.acquire(report) {
            Ok(outcome) => outcome,
            Err(error) if is_permanent(&error) => Some(self.without_claim(&error)),
            Err(error) => Some(ClaimOutcome::Failed(error)),
        };
        match first {
            Some(ClaimOutcome::MayServe) => {
                report(ClaimOutcome::MayServe);
                if let Some(successor) = self.defend() {
                    report(ClaimOutcome::Replaced(successor));
                }
            }
            Some(outcome) => report(outcome),
            None => {}
        }

        if self.leaves_claim.load(Ordering::Acquire) {
            return;
        }
        if let Err(error) = self.claims.withdraw() {
            tracing::debug!("cannot delete this daemon's claim file: {error}");
        }
    }

    /// Sleeps, and returns false if the daemon is stopping.
    fn sleep(&self, time: Duration) -> bool {
        self.stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }

    /// Decides whether this daemon may start. Returns `None` if the daemon is told to stop before the
    /// decision.
    ///
    /// This publishes the daemon's claim file, and blocks without a time limit while a rival holds its lock
    /// and does not respond. During that wait, the claim is repeatedly withdrawn for a moment. `report` gets
    /// only `ClaimOutcome::HolderNotResponding`; the final outcome is returned.
    fn acquire(&mut self, report: &dyn Fn(ClaimOutcome)) -> io::Result<Option<ClaimOutcome>> {
        // Publish the claim before listing the directory. If two daemons start together, at least one then
        // sees the other's claim.
        self.claims.publish()?;
        let mut published_at = Instant::now();

        loop {
            let scan = self.claims.scan_and_clean_up()?;
            let mut pause = POLL_INTERVAL;
            // A rival is another daemon with a conflicting claim, unless it is known to be dead.
            match (scan.rivals.first(), scan.has_own_claim) {
                (None, true) => return Ok(Some(ClaimOutcome::MayServe)),
                // A serving daemon has deleted this daemon's claim, which is how it rejects a new daemon.
                (Some(rival), false) => return Ok(Some(ClaimOutcome::OtherIsServing(rival.claim.clone()))),
                // The claim has vanished, but no rival exists.
                (None, false) => self.claims.publish()?,
                // Give the other daemon time to reject our claim.
                (Some(_), true) if published_at.elapsed() < RESPONSE_TIMEOUT => {}
                (Some(_), true) => match scan.rivals.iter().find(|rival| rival.holds_lock) {
                    // A rival that holds its lock may still be serving, so this daemon never replaces it. The
                    // rival may also be starting and waiting for this daemon. Withdraw this daemon's claim
                    // for a moment, so that the rival can start first.
                    Some(holder) => {
                        report(ClaimOutcome::HolderNotResponding(holder.claim.clone()));
                        if self.withdraw_and_republish_claim()?.is_break() {
                            return Ok(None);
                        }
                        published_at = Instant::now();
                    }
                    // No rival holds a lock that this daemon can see, and no rival has rejected this daemon's
                    // claim in time. Delete the rivals' claims, and list the directory again at once.
                    None => {
                        self.delete_claims_of(&scan.rivals)?;
                        pause = Duration::ZERO;
                    }
                },
            }

            if !self.sleep(pause) {
                return Ok(None);
            }
        }
    }

    /// Deletes this daemon's claim, sleeps for a random time, and publishes the claim again. The other daemon
    /// may also be starting and waiting for this one, and one of them must go first. If this daemon is
    /// stopping, returns `Break` and does not publish the claim again.
    fn withdraw_and_republish_claim(&mut self) -> io::Result<ControlFlow<()>> {
        self.claims.withdraw()?;
        if !self.sleep(Duration::from_millis(200 + coordinatool_system::random()? % 800)) {
            return Ok(ControlFlow::Break(()));
        }
        self.claims.publish()?;
        Ok(ControlFlow::Continue(()))
    }

    /// Deletes the claims of unresponsive rivals. These daemons hold no lock that this daemon can see, and
    /// have not rejected this daemon's claim in time.
    fn delete_claims_of(&self, rivals: &[Rival]) -> io::Result<()> {
        for rival in rivals {
            tracing::warn!(
                "{} is not responding and no longer locks its claim file; deleting that file, so \
                 that this daemon can serve the file system",
                rival.claim
            );
            self.claims.remove(rival)?;
        }
        Ok(())
    }

    /// Decides whether this daemon may start although it cannot write its own claim. The daemon still
    /// respects any claims that it can read.
    fn without_claim(&mut self, error: &io::Error) -> ClaimOutcome {
        if let Some(rival) =
            self.claims.scan_and_clean_up().ok().and_then(|scan| scan.rivals.into_iter().next())
        {
            return ClaimOutcome::OtherIsServing(rival.claim);
        }
        self.note_unguarded(error);
        ClaimOutcome::MayServe
    }

    /// Rejects new daemons until this daemon stops. Returns the claim of a daemon that has replaced this one.
    fn defend(&mut self) -> Option<Claim> {
        self.claims.start_serving();
        while self.sleep(CHECK_INTERVAL) {
            // Retry once, because the first call after a Lustre eviction fails. That is also the moment when
            // another daemon has most likely replaced this daemon.
            match self.check().or_else(|_| self.check()) {
                Ok(Some(successor)) => return Some(successor),
                Ok(None) => self.mount.health().guard_error = None,
                Err(error) => self.note_unguarded(&error),
            }
        }
        None
    }

    fn check(&mut self) -> io::Result<Option<Claim>> {
        let mut scan = self.claims.scan_and_clean_up()?;
        if scan.has_own_claim {
            return scan.rivals.iter().try_for_each(|rival| self.refuse(rival)).map(|()| None);
        }
        if scan.rivals.is_empty() {
            // Publish the claim again. A purge tool or an administrator has deleted it, or the file system
            // was remounted.
            self.claims.publish()?;
            scan = self.claims.scan_and_clean_up()?;
        }
        Ok(scan.rivals.into_iter().next().map(|rival| rival.claim))
    }

    fn refuse(&self, rival: &Rival) -> io::Result<()> {
        tracing::warn!("{} tried to serve this file system and was refused", rival.claim);
        self.mount.health().refused_daemon = Some((rival.claim.clone(), Instant::now()));
        self.claims.remove(rival)
    }

    fn note_unguarded(&self, error: &io::Error) {
        let directory = self.mount.get().path().join(GUARD_DIRECTORY);
        let text = format!("cannot maintain this daemon's claim file in {}: {error}", directory.display());
        if self.mount.health().guard_error.replace(text.clone()).is_none() {
            tracing::warn!("{text}; a second daemon could now serve this file system without being detected");
        }
    }
}

#[cfg(test)]
mod tests;
