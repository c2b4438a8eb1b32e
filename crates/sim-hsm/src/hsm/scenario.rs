//! Generates the scenario of one run: the site, the movers' behavior, the users and the fault rates.

use std::time::Duration;

use coordinatool_hsm_core::HsmConfig;
use coordinatool_hsm_core::config::{BatchConfig, HostChoice, HostMapping};
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;

use super::orders::OrderPlan;
use super::timeouts::WatchPlan;

pub const SECOND: u64 = 1_000_000_000;
pub const MILLI: u64 = 1_000_000;

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Scenario {
    pub lustre: LustreVersion,
    pub config: HsmConfig,
    /// Whether the daemon has a store.
    pub store: bool,
    /// Whether the store is a redis server.
    pub redis: bool,
    pub movers: Vec<MoverPlan>,
    /// Whether the run starts at a date at which cookies, which start from the current time, exceed 31 bits.
    pub late: bool,
    /// Number of MDTs.
    pub mdts: u32,
    /// `max_requests` of each MDT.
    pub max_requests: u64,
    /// Number of files that users work on.
    pub files: u64,
    /// Duration of user activity and fault injection, in nanoseconds.
    pub fault_period: u64,
    /// Mean time between two faults, in nanoseconds; 0 for none.
    pub fault_every: u64,
    /// Maximum network delay of a chunk, in nanoseconds.
    pub net_delay: u64,
    /// Maximum duration of a sync, in nanoseconds.
    pub sync_delay: u64,
    /// Whether archives are sometimes full.
    pub archives_fill: bool,
    /// The operator commands to simulate.
    pub orders: OrderPlan,
    /// Options for timeouts and reconciliation.
    pub watch: WatchPlan,
}

/// The generated behavior of one mover.
#[derive(Debug, Clone)]
pub struct MoverPlan {
    pub id: String,
    /// The archive ids that the mover serves; empty for all.
    pub archives: Vec<u32>,
    /// The limits on concurrent archives, restores and removes.
    pub limits: [Option<u32>; 3],
    /// How the copytool handles a cancel.
    pub cancels: OnCancel,
    /// Whether the mover uses the C library, which has no lease and reports restore progress under the
    /// volatile file's FID.
    pub c_library: bool,
    /// Whether the mover is `coordinatool-mover`, which moves replaced and removed copies to a trash.
    pub is_native: bool,
    /// Whether the copytool reports progress.
    pub progress: bool,
    /// Whether the copytool silently drops the request for an unlinked file, as lhsmtool_posix does when it
    /// cannot find the MDT index.
    pub silent_on_missing: bool,
    /// Whether copies sometimes hang.
    pub hangs: bool,
    /// Whether each copy runs in its own process.
    pub forks: bool,
    /// Whether the copytool sometimes creates the volatile file of a restore on the wrong MDT.
    pub uses_wrong_mdt: bool,
    /// Maximum duration of one copy step, in nanoseconds.
    pub step: u64,
    /// Maximum number of steps of a copy.
    pub steps: u64,
}

/// How a copytool handles a cancel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnCancel {
    /// lhsmtool_posix and lhsmtool_phobos ignore the cancel. The copy detects it at its next progress report.
    Ignore,
    /// lhsmtool_cmd acknowledges the cancel, but the copy continues and reports its completion too.
    Acknowledge,
    /// lemur rejects the cancel with ENOSYS.
    Unsupported,
}

impl Scenario {
    /// Generates the scenario for a seed.
    pub fn generate(seed: u64, lustre: LustreVersion) -> Self {
        let mut rng = Rng::stream(seed, "scenario");
        let grace = Duration::from_millis(*rng.pick(&[500, 5_000, 60_000, 600_000]).unwrap_or(&5_000));
        let mut config = HsmConfig {
            fsname: "testfs0".to_owned(),
            client_grace: grace,
            lease: Duration::from_secs(*rng.pick(&[5, 60]).unwrap_or(&60)),
            ask_lustre: true,
            ..HsmConfig::default()
        };

        let long_grace = grace >= Duration::from_secs(60);
        let movers: Vec<MoverPlan> =
            (0..rng.between(1, 4)).map(|n| MoverPlan::generate(n, long_grace, &mut rng)).collect();

        if rng.one_in(2) {
            config.host_mappings = mappings(&movers, &mut rng);
        }
        if rng.one_in(2) {
            config.batch = Some(BatchConfig {
                idle: Duration::from_secs(rng.between(1, 20)),
                max: rng.one_in(2).then(|| Duration::from_secs(rng.between(20, 60))),
                slots: rng.between(1, 3) as u32,
            });
        }
        if rng.one_in(3) {
            config.reporting_hint = Some("cr=".to_owned());
            config.reporting_interval = Duration::from_secs(rng.between(0, 5));
        }

        let mut scenario = Self {
            lustre,
            archives_fill: false,
            orders: OrderPlan::default(),
            watch: WatchPlan::default(),
            config,
            late: seed.is_multiple_of(8),
            store: !rng.one_in(5),
            redis: false,
            movers,
            mdts: rng.between(1, 3) as u32,
            max_requests: *rng.pick(&[3, 20, 1000]).unwrap_or(&20),
            files: rng.between(1, 12),
            fault_period: rng.between(30, 240) * SECOND,
            fault_every: if rng.one_in(10) { 0 } else { rng.between(1, 20) * SECOND },
            net_delay: *rng.pick(&[1, MILLI, 50 * MILLI]).unwrap_or(&MILLI),
            sync_delay: *rng.pick(&[MILLI, 20 * MILLI, 500 * MILLI]).unwrap_or(&MILLI),
        };

        // Each `generate` function below has its own random stream, so that a change to one of them does not
        // change the random numbers used above.
        super::orders::generate(seed, &mut scenario);
        super::timeouts::generate(seed, &mut scenario);
        super::scheduling::generate(seed, &mut scenario);
        super::redis_outages::generate(seed, &mut scenario);
        super::orphans::generate(seed, &mut scenario.movers);
        super::quirks::generate(seed, &mut scenario);
        super::archives::generate(seed, &mut scenario);
        super::writes::generate(seed, &mut scenario);
        scenario
    }

    /// Returns random request data that exercises host mappings, batches and reports. Only the first five
    /// bytes survive when an operator queues `active_requests`.
    pub fn data(rng: &mut Rng) -> &'static [u8] {
        rng.pick::<&[u8]>(&[b"", b"", b"t=a", b"t=b", b"t=c\0", b"g=ab", b"cr=x", b"\xff\xfe"])
            .copied()
            .unwrap_or(b"")
    }
}

/// Generates host mappings to existing movers only, so that every request can complete.
fn mappings(movers: &[MoverPlan], rng: &mut Rng) -> Vec<HostMapping> {
    // Use only movers that serve all archives. Otherwise requests for another archive would wait forever.
    let all: Vec<String> = movers.iter().filter(|m| m.archives.is_empty()).map(|m| m.id.clone()).collect();
    if all.is_empty() {
        return Vec::new();
    }
    let some = |rng: &mut Rng| {
        let skip = rng.below(all.len() as u64) as usize;
        all[skip..].to_vec()
    };
    vec![
        HostMapping { tag: "t=a".to_owned(), hosts: some(rng), choice: HostChoice::Any },
        HostMapping { tag: "t=b".to_owned(), hosts: some(rng), choice: HostChoice::Any },
        HostMapping {
            tag: "g=".to_owned(),
            hosts: some(rng),
            choice: HostChoice::Hash { modulus: rng.one_in(2).then_some(10) },
        },
    ]
}

impl MoverPlan {
    /// Generates a mover. A mover with the C library has no lease, so it must always reconnect within the
    /// grace period. The C library is therefore chosen only if `long_grace` is set.
    fn generate(number: u64, long_grace: bool, rng: &mut Rng) -> Self {
        let limit = |rng: &mut Rng| (!rng.one_in(3)).then(|| rng.between(1, 4) as u32);
        let c_library = long_grace && rng.one_in(3);
        Self {
            id: format!("mover{number}"),
            // The first mover serves all archives, so that every request can complete.
            archives: if number > 0 && rng.one_in(3) { vec![rng.between(1, 2) as u32] } else { Vec::new() },
            limits: [limit(rng), limit(rng), limit(rng)],
            cancels: *rng
                .pick(&[OnCancel::Ignore, OnCancel::Acknowledge, OnCancel::Unsupported])
                .unwrap_or(&OnCancel::Ignore),
            c_library,
            is_native: false,
            progress: !rng.one_in(3),
            // With the C library, the copytool must not drop requests silently. The library would never
            // detect that, and the request would occupy a slot permanently.
            silent_on_missing: !c_library && rng.one_in(3),
            hangs: number > 0 && rng.one_in(4),
            forks: false,
            uses_wrong_mdt: false,
            step: rng.between(1, 4000) * MILLI,
            steps: rng.between(1, 6),
        }
    }
}
