//! Generates the site of one run.
//!
//! The lease and the waiting periods of a new daemon last only a few failover timeouts, so that they expire
//! even in a short run.

use std::time::Duration;

use coordinatool_hsm_core::HsmConfig;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;

pub const MILLI: u64 = 1_000_000;
pub const SECOND: u64 = 1000 * MILLI;
/// `failover_timeout_ms`, in nanoseconds.
pub const TIMEOUT: u64 = 3 * SECOND;
/// The largest error in the rate of a daemon's monotonic clock, in percent.
pub const MAX_DRIFT_PERCENT: u64 = 2;
pub const FSNAME: &str = "testfs0";

/// The parameters of one run. Times are in nanoseconds.
#[derive(Debug, Clone)]
pub struct Scenario {
    pub lustre: LustreVersion,
    pub daemons: usize,
    /// For each mover with the C library, the only host that it knows.
    pub movers: Vec<Option<usize>>,
    /// Whether the movers without the C library are `coordinatool-mover`, and not copytools with our library.
    pub has_native_movers: bool,
    pub files: usize,
    /// Whether Lustre is mounted with `flock`.
    pub has_epoch_locks: bool,
    /// `lease_ms`.
    pub lease: u64,
    /// `client_grace_ms`.
    pub grace: u64,
    /// `settle_ms`.
    pub settle: u64,
    /// The longest time that a copytool needs for a request.
    pub longest_copy: u64,
    /// The longest time that redis needs for a transaction.
    pub redis_latency: u64,
    /// The longest time that a standby's read of the lease takes. Slow reads also make a run cheaper.
    pub poll_latency: u64,
    pub has_wrong_clocks: bool,
    /// The daemons add the same random part to their epochs, so that two daemons can choose the same epoch.
    pub has_equal_spread: bool,
    /// While redis has two masters, the daemons ignore the epoch that a mover reports. This tests the
    /// mover's own check of epochs, which the daemon's check otherwise makes unnecessary.
    pub ignores_reports: bool,
    pub faults_begin: u64,
    pub faults_end: u64,
    /// The longest time between two faults.
    pub fault_interval: u64,
}

impl Scenario {
    pub fn generate(seed: u64, lustre: LustreVersion) -> Self {
        let mut rng = Rng::stream(seed, "failover scenario");
        let daemons = if rng.one_in(3) { 3 } else { 2 };
        let has_c_movers = rng.one_in(4);
        let mover = |rng: &mut Rng| (has_c_movers && rng.one_in(2)).then(|| rng.below(daemons) as usize);
        let lease = rng.between(5, 12) * SECOND;

        // A new daemon dispatches no removes for a while. Submit the first remove request only after the
        // first election and this waiting period.
        let first_remove = 2 * TIMEOUT + lease + SECOND;
        let faults_begin = if rng.one_in(8) { 0 } else { first_remove };

        // Each field draws from the same stream, so their order determines the scenario of a seed.
        Self {
            lustre,
            daemons: daemons as usize,
            movers: (0..rng.between(2, 3)).map(|_| mover(&mut rng)).collect(),
            has_native_movers: !has_c_movers && Rng::stream(seed, "native movers").one_in(2),
            files: rng.between(2, 5) as usize,
            has_epoch_locks: !rng.one_in(8),
            lease,
            grace: lease * rng.between(1, 3),
            settle: rng.between(2, 12) * SECOND,
            longest_copy: if rng.one_in(2) { 4 * SECOND } else { 4 * lease },
            redis_latency: if rng.one_in(3) { 200 * MILLI } else { 2 * MILLI },
            poll_latency: if rng.one_in(16) { MILLI } else { TIMEOUT / 3 },
            has_wrong_clocks: rng.one_in(2),
            has_equal_spread: rng.one_in(4),
            ignores_reports: rng.one_in(4),
            faults_begin,
            faults_end: faults_begin + rng.between(6, 20) * SECOND,
            fault_interval: rng.between(2, 8) * SECOND,
        }
    }

    pub fn hsm_config(&self) -> HsmConfig {
        HsmConfig {
            fsname: FSNAME.to_owned(),
            client_grace: Duration::from_nanos(self.grace),
            lease: Duration::from_nanos(self.lease),
            settle: Duration::from_nanos(self.settle),
            ask_lustre: true,
            ..HsmConfig::default()
        }
    }
}
