//! The hosts and processes of the test.

use std::collections::BTreeSet;

use harness::{
    FailoverGroup, Gate, Lan, Mover, MoverSettings, RedisGroup, RedisGroupSettings, Step, Testbed,
};

use super::users::SLOW;

/// The numbers of the hosts in the network.
pub const DAEMON_HOSTS: [usize; 2] = [0, 1];
pub const REDIS_HOSTS: [usize; 3] = [2, 3, 4];
pub const MOVER_HOSTS: [usize; 2] = [5, 6];
pub const HOSTS: usize = 7;
/// The mount number of the first mover. The daemons use the mounts with lower numbers.
const FIRST_MOVER_MOUNT: usize = 3;

/// Short times, so that a fault of a few seconds has consequences. Removes are held for 7 seconds.
const SETTINGS: &str = "verbose info\nfailover_timeout_ms 1000\nlease_ms 5000\nclient_grace_ms 5000\nsettle_ms 3000\n\
                        max_archive 4\nmax_restore 4\nmax_remove 4";

pub struct Site<'bed> {
    pub daemons: FailoverGroup<'bed>,
    pub redis: RedisGroup<'bed>,
    pub movers: Vec<Mover<'bed>>,
    pub lan: Lan,
    /// The process ids of the movers that were killed.
    pub killed_movers: BTreeSet<u32>,
    gate: Gate,
}

impl<'bed> Site<'bed> {
    pub fn start(bed: &'bed Testbed, lan: Lan) -> Self {
        let redis = RedisGroup::start(
            bed,
            RedisGroupSettings::new(REDIS_HOSTS.map(|host| lan.redis_node(host)).into()),
        );
        let mut daemons = FailoverGroup::on(bed, DAEMON_HOSTS.map(|host| lan.failover_node(host)).into());
        daemons.configure(&redis.daemon_settings().line(SETTINGS));
        (0..DAEMON_HOSTS.len()).for_each(|node| daemons.spawn(node));
        let gate = Gate::open_for_all(bed, "slow");
        let start_mover = |(number, host): (usize, usize)| {
            MoverSettings::new(bed, &format!("m{number}"), FIRST_MOVER_MOUNT + number)
                .prefix(lan.prefix(host))
                .journal(&bed.directory().join("journal"))
                .variable("COORDINATOOL_VERBOSE", "info")
                .argument("--delay-ms=200")
                .behind(&gate)
                .start(bed)
        };
        let movers = MOVER_HOSTS.into_iter().enumerate().map(start_mover).collect();
        Self { daemons, redis, movers, lan, killed_movers: BTreeSet::new(), gate }
    }

    /// Returns whether a daemon is serving, dispatches removes, and has a healthy standby.
    pub fn is_healthy(&self) -> bool {
        (0..DAEMON_HOSTS.len()).filter_map(|node| self.daemons.query(node, "failover")).any(|view| {
            let healthy =
                view["daemons"].as_array().into_iter().flatten().filter(|daemon| daemon["healthy"] == true);
            view["role"] == "active" && view["removes_held"] == false && healthy.count() == DAEMON_HOSTS.len()
        })
    }

    /// Pauses the slow requests after they have begun.
    pub fn close_gate(&self) {
        self.gate.close_for(SLOW);
    }

    pub fn open_gate(&self) {
        self.gate.open_for(SLOW);
    }

    /// Returns the steps of all movers, in chronological order.
    pub fn journal(&self) -> Vec<Step> {
        self.movers[0].journal()
    }

    /// Returns the number of removes that the daemons list as running.
    pub fn running_removes(&self) -> u64 {
        let statuses = (0..DAEMON_HOSTS.len()).filter_map(|node| self.daemons.query(node, "status"));
        statuses.filter_map(|status| status["running"]["remove"].as_u64()).sum()
    }

    /// Returns the number of terms that the daemons have begun.
    pub fn terms(&mut self) -> usize {
        let terms = |node| harness::log::events(&self.daemons.process(node).log(), "term_begun").len();
        (0..DAEMON_HOSTS.len()).map(terms).sum()
    }

    pub fn describe_daemons(&self) -> String {
        let describe = |node| {
            let [view, requests] =
                ["failover", "requests"].map(|path| self.daemons.query(node, path).unwrap_or_default());
            format!("daemon {node}: {view}\nits requests: {requests}\n")
        };
        (0..DAEMON_HOSTS.len()).map(describe).collect()
    }
}
