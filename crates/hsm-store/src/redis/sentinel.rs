//! Finds the current master by querying all Sentinels at the same time.
//!
//! The `redis` crate's own Sentinel client is not used. It queries one Sentinel after another without a
//! timeout and accepts the first reply, although a partitioned Sentinel still reports the old master.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use redis::Connection;

use super::address::Address;
use super::connect_error::ConnectError;
use super::dial::{Dial, Login, ServerKind};
use super::error::{RedisError, timed_out, unexpected_reply};
use super::exchange::run_command;
use super::group_faults::{self, GroupFault, LastingFaults};
use super::spare_thread::SpareThread;
use super::tls::TlsFiles;

/// How long to wait for the other Sentinels after the first one has reported a master.
const WAIT_AFTER_FIRST_REPORT: Duration = Duration::from_millis(250);
/// How long to wait for the other Sentinels after a majority has reported a master.
const WAIT_AFTER_MAJORITY: Duration = Duration::from_millis(25);
/// If the last report of an unresponsive Sentinel is older than this, a majority of the Sentinels can
/// overrule the report. This matters only after the Sentinels were set up from scratch. Their epochs then
/// start again, so the old report has the highest epoch.
const MAX_REPORT_AGE: Duration = Duration::from_secs(30);
/// The master is queried several times a second, but only lasting faults are reported.
const FAULT_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The Sentinels, and the name under which they monitor the master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentinelSettings {
    pub addresses: Vec<Address>,
    pub master: String,
    pub login: Login,
}

/// The master according to one Sentinel.
#[derive(Debug, Clone)]
struct Report {
    master: Address,
    /// Sentinel's `config-epoch`, which increases with each failover.
    epoch: u64,
    received: Instant,
}

/// The state that is kept for each Sentinel between queries.
#[derive(Default)]
struct Peer {
    thread: SpareThread,
    idle_connection: Option<Connection>,
    last_report: Option<Report>,
    faults: LastingFaults,
    /// When the Sentinel has last listed the faults, unless it has been silent since.
    faults_read: Option<Instant>,
}

/// A client for a group of Sentinels.
pub(super) struct Sentinels {
    pub settings: SentinelSettings,
    tls: Option<TlsFiles>,
    /// In the order of [`SentinelSettings::addresses`].
    peers: Vec<Mutex<Peer>>,
}

impl std::fmt::Debug for Sentinels {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.settings)
    }
}

impl Sentinels {
    pub(super) fn new(settings: SentinelSettings, tls: Option<TlsFiles>) -> Self {
        let peers = settings.addresses.iter().map(|_| Mutex::default()).collect();
        Self { settings, tls, peers }
    }

    fn peer(&self, index: usize) -> MutexGuard<'_, Peer> {
        self.peers[index].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the master with the highest epoch. A report that arrives too late for this call counts for
    /// the next one.
    pub(super) fn master(self: &Arc<Self>, timeout: Duration) -> Result<Address, ConnectError> {
        let sentinel_count = self.peers.len();
        let (sender, results) = mpsc::channel();
        for index in 0..sentinel_count {
            let sentinels = Arc::clone(self);
            let sender = sender.clone();
            let query = move || {
                let result = sentinels.refresh_report(index, timeout);
                if result.is_err() {
                    let fault = GroupFault::SentinelSilent(sentinels.settings.addresses[index].to_string());
                    let mut peer = sentinels.peer(index);
                    peer.faults.update(vec![fault], Instant::now());
                    peer.faults_read = None;
                }
                drop(sender.send((index, result)));
            };
            self.peer(index).thread.run("redis-sentinel", query)?;
        }
        drop(sender);

        let Responses { report_count, errors } = wait_for_reports(&results, sentinel_count, timeout);
        let reports: Vec<_> =
            (0..sentinel_count).filter_map(|index| self.peer(index).last_report.clone()).collect();
        match newest(&reports, report_count > sentinel_count / 2, Instant::now()) {
            Some(report) if report_count > 0 => Ok(report.master.clone()),
            _ => Err(ConnectError::NoSentinel(self.settings.addresses.iter().cloned().zip(errors).collect())),
        }
    }

    /// Returns the lasting faults that the queries of [`Self::master`] have shown.
    pub(super) fn faults(&self, now: Instant) -> BTreeSet<GroupFault> {
        (0..self.peers.len()).flat_map(|index| self.peer(index).faults.at(now)).collect()
    }

    /// Queries one Sentinel and stores its report.
    ///
    /// Tries the connection of the previous query first, and opens a new one after any error except a
    /// timeout. After a failure, the previous report stays stored.
    fn refresh_report(&self, index: usize, timeout: Duration) -> Result<(), ConnectError> {
        let idle = self.peer(index).idle_connection.take();
        match idle.map(|connection| self.query(index, connection, timeout)) {
            Some(Ok(())) => return Ok(()),
            Some(Err(ConnectError::Io(error))) if error.kind() == io::ErrorKind::TimedOut => {
                return Err(error.into());
            }
            // The Sentinel may have restarted since the last query.
            Some(Err(_)) | None => {}
        }

        let dial = Dial {
            address: &self.settings.addresses[index],
            login: &self.settings.login,
            key_prefix: "redis_sentinel",
            tls: self.tls.as_ref(),
            timeout,
        };
        match dial.open()? {
            (connection, ServerKind::Sentinel | ServerKind::Unknown) => {
                self.query(index, connection, timeout)
            }
            _ => Err(ConnectError::NotSentinel),
        }
    }

    fn query(&self, index: usize, mut connection: Connection, timeout: Duration) -> Result<(), ConnectError> {
        connection.set_read_timeout(Some(timeout)).map_err(RedisError::from)?;
        connection.set_write_timeout(Some(timeout)).map_err(RedisError::from)?;
        let name = &self.settings.master;
        let (report, flags) = match read_report(&mut connection, name) {
            Err(RedisError::Refused(reply)) if reply.contains("No such master") => {
                let masters = monitored_masters(&mut connection);
                return Err(ConnectError::UnknownMaster { name: name.clone(), masters });
            }
            report => report?,
        };
        let now = report.received;
        self.peer(index).last_report = Some(report);

        let faults_read = self.peer(index).faults_read;
        if faults_read.is_none_or(|read| now >= read + FAULT_CHECK_INTERVAL) {
            // The report counts even if this query fails. The next query then opens a new connection.
            let address = &self.settings.addresses[index];
            let Ok(faults) = group_faults::read(&mut connection, address, name, &flags) else {
                return Ok(());
            };
            let mut peer = self.peer(index);
            peer.faults.update(faults, now);
            peer.faults_read = Some(now);
        }
        self.peer(index).idle_connection = Some(connection);
        Ok(())
    }
}

/// The outcome of querying all Sentinels once.
struct Responses {
    /// The number of Sentinels that have reported a master.
    report_count: usize,
    /// The error of each Sentinel, by its index. It is meaningful only if none has reported a master.
    errors: Vec<ConnectError>,
}

/// Waits for the queries of `sentinel_count` Sentinels, but only briefly once one of them has succeeded. Each
/// query sends its Sentinel's index and its result, and then drops its sender.
///
/// Returns the number of successful queries, and one error for each Sentinel. A Sentinel that has sent no
/// error gets a timeout as a placeholder.
fn wait_for_reports(
    results: &mpsc::Receiver<(usize, Result<(), ConnectError>)>,
    sentinel_count: usize,
    timeout: Duration,
) -> Responses {
    let mut errors: Vec<ConnectError> = (0..sentinel_count).map(|_| timed_out().into()).collect();
    let mut report_count = 0;
    // Without any report, wait for the errors of all Sentinels, because they name the causes.
    let mut deadline: Option<Instant> = None;

    loop {
        let next = match deadline {
            Some(at) => results.recv_timeout(at.saturating_duration_since(Instant::now())).ok(),
            None => results.recv().ok(),
        };
        match next {
            Some((_, Ok(()))) => {
                report_count += 1;
                let wait = if report_count > sentinel_count / 2 {
                    WAIT_AFTER_MAJORITY
                } else {
                    WAIT_AFTER_FIRST_REPORT
                };
                let at = Instant::now() + wait.min(timeout);
                deadline = Some(deadline.map_or(at, |earlier| earlier.min(at)));
            }
            Some((index, Err(error))) => errors[index] = error,
            // All queries have ended, or the deadline has passed.
            None => return Responses { report_count, errors },
        }
    }
}

/// Asks one Sentinel for the master's epoch and address. Also returns the master's flags.
///
/// During a failover, `SENTINEL MASTER` returns the new epoch with the old address. Only
/// `GET-MASTER-ADDR-BY-NAME` returns the promoted replica (`sentinelGetCurrentMasterAddress` in redis's
/// `sentinel.c`). The epoch is read first, so that a new epoch is never paired with an old address.
fn read_report(connection: &mut Connection, name: &str) -> Result<(Report, String), RedisError> {
    let mut fields: HashMap<String, String> =
        run_command(connection, redis::cmd("SENTINEL").arg("MASTER").arg(name))?;
    let epoch = fields.get("config-epoch").and_then(|epoch| epoch.parse().ok());
    let epoch = epoch.ok_or_else(|| unexpected_reply("SENTINEL MASTER returned no config-epoch"))?;
    let (host, port) =
        run_command(connection, redis::cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name))?;
    let report = Report { master: Address::Tcp { host, port }, epoch, received: Instant::now() };
    Ok((report, fields.remove("flags").unwrap_or_default()))
}

/// Returns the report with the highest epoch, and the first of those in a tie.
fn newest(reports: &[Report], majority_responded: bool, now: Instant) -> Option<&Report> {
    let counts = |report: &&Report| !majority_responded || now < report.received + MAX_REPORT_AGE;
    reports.iter().filter(counts).rev().max_by_key(|report| report.epoch)
}

/// Returns the names of the masters that a Sentinel monitors, or none if it does not list them.
pub(super) fn monitored_masters(connection: &mut Connection) -> Vec<String> {
    let masters: Vec<HashMap<String, String>> =
        run_command(connection, redis::cmd("SENTINEL").arg("MASTERS")).unwrap_or_default();
    masters.into_iter().filter_map(|mut fields| fields.remove("name")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_epoch_wins_until_a_majority_overrules_an_old_report() {
        /// The port, epoch and age in seconds of each report.
        type Reports = &'static [(u16, u64, u64)];
        let cases: [(Reports, bool, Option<u16>); 6] = [
            (&[], false, None),
            (&[(1, 4, 0), (2, 5, 0), (1, 4, 0)], true, Some(2)),
            (&[(1, 0, 0), (2, 0, 0)], true, Some(1)),
            // Only the partitioned Sentinel still responds.
            (&[(1, 4, 0), (2, 5, 600), (2, 5, 600)], false, Some(2)),
            (&[(1, 4, 0), (1, 4, 0), (2, 5, 10)], true, Some(2)),
            // Two Sentinels were set up again, and the third is gone.
            (&[(1, 0, 0), (1, 0, 0), (2, 5, 600)], true, Some(1)),
        ];
        let now = Instant::now() + Duration::from_secs(3600);
        for (reports, majority, want) in cases {
            let report = |&(port, epoch, age): &(u16, u64, u64)| Report {
                master: Address::new("h", port),
                epoch,
                received: now - Duration::from_secs(age),
            };
            let all: Vec<_> = reports.iter().map(report).collect();
            let got = newest(&all, majority, now).map(|report| report.master.clone());
            assert_eq!(got, want.map(|port| Address::new("h", port)), "{reports:?}");
        }
    }
}
