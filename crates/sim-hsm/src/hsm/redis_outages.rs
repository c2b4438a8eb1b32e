//! Injects outages of the redis server.
//!
//! This module has its own random number streams.

use std::time::Duration;

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;

use super::Exemption;
use super::redis::{Backend, Loss, Redis};
use super::scenario::{SECOND, Scenario};
use super::tasks::Task;
use super::world::World;

/// Decides whether a scenario uses redis.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "outages");
    scenario.redis = scenario.store && rng.one_in(3);
    if scenario.redis {
        // `settle` must be longer than the time that movers need to reconnect.
        scenario.config.settle = Duration::from_secs(12);
    }
}

impl World {
    /// Returns the redis model, which the daemon owns while it is running.
    pub(super) fn redis(&mut self) -> Option<&mut Redis> {
        match (&mut self.daemon, &mut self.redis) {
            (Some(daemon), _) => daemon.redis(),
            (None, redis) => redis.as_deref_mut(),
        }
    }

    /// Keeps the store of a daemon that has exited for the next daemon.
    pub(super) fn keep(&mut self, left: Option<Backend>) {
        match left {
            Some(Backend::Embedded(store)) => self.disk = store.into_disk(),
            Some(Backend::Redis(mut redis)) => {
                redis.daemon_gone();
                self.redis = Some(redis);
            }
            None => {}
        }
    }

    /// Possibly schedules a power loss after a mover received a request whose assignment is not yet on the
    /// redis server's disk.
    pub(super) fn lose_host_after(&mut self, key: RequestKey) {
        if self.lose_host_soon && self.redis().is_some_and(|redis| redis.has_only_request(&key)) {
            self.lose_host_soon = false;
            let delay = self.outage_rng.below(SECOND / 2);
            self.after(delay, Task::LoseHost);
        }
    }

    /// Cuts the power of the host that runs both the daemon and redis. Unsynced redis data is lost, and no
    /// daemon survives that could rewrite it.
    pub(super) fn lose_host(&mut self) -> Result {
        if self.faults_over {
            return Ok(());
        }
        let Some(redis) = self.redis().filter(|redis| !redis.is_down()) else { return Ok(()) };
        redis.stop();
        let running = self.daemon.as_ref().is_some_and(|d| d.core.counters().running.iter().any(|n| *n > 0));
        self.report.hosts_lost += u64::from(running);
        self.note(format_args!("redis: down after a power loss of its host"));
        let delay = self.outage_rng.below(3 * SECOND);
        self.after(delay, Task::RedisBack { loss: Loss::Unsynced });
        self.end_daemon(false)
    }

    /// Stops the redis server and schedules its return with a random data loss.
    pub(super) fn lose_redis(&mut self) -> Result {
        if self.outage_rng.one_in(3) {
            self.lose_host_soon = true;
            return Ok(());
        }
        let loss = *self
            .outage_rng
            .pick(&[Loss::Nothing, Loss::Nothing, Loss::Unsynced, Loss::Older, Loss::Everything])
            .unwrap_or(&Loss::Nothing);
        let minutes = self.outage_rng.one_in(4);
        let delay = self.outage_rng.below(if minutes { 180 * SECOND } else { 5 * SECOND });
        let Some(redis) = self.redis().filter(|redis| !redis.is_down()) else { return Ok(()) };
        redis.stop();
        let work = self.daemon.as_ref().is_some_and(|daemon| daemon.stored() > 0);
        self.report.redis_away += u64::from(work);
        self.note(format_args!("redis: down"));
        self.after(delay, Task::RedisBack { loss });
        Ok(())
    }

    /// Ends an outage of the redis server.
    pub(super) fn redis_back(&mut self, loss: Loss) {
        let work = self.daemon.as_ref().is_some_and(|daemon| daemon.stored() > 0);
        let Some(redis) = self.redis().filter(|redis| redis.is_down()) else { return };
        redis.come_back(loss);
        match loss {
            Loss::Nothing => {}
            Loss::Everything => self.report.redis_emptied += u64::from(work),
            Loss::Unsynced | Loss::Older => self.report.redis_older += u64::from(work),
        }
        self.note(format_args!("redis: up again, data loss: {loss:?}"));
    }

    /// Runs the periodic disk sync, backup and store maintenance for redis.
    pub(super) fn maintain_redis(&mut self) -> Result {
        if let Some(redis) = self.redis() {
            redis.sync_disk();
        }
        if self.outage_rng.one_in(20)
            && let Some(redis) = self.redis()
        {
            redis.make_copy();
        }
        let behind = self.daemon.as_mut().map_or(Ok(false), |daemon| daemon.maintain_store())?;
        let delay = if behind { SECOND / 5 } else { 2 * SECOND };
        self.after(delay, Task::MaintainRedis);
        Ok(())
    }

    /// Excuses all open requests after redis lost data while the daemon was down too, because that data
    /// cannot be recovered.
    pub(super) fn forget_with_redis(&mut self) {
        self.report.redis_lost += 1;
        self.note(format_args!("redis: the lost data cannot be recovered"));

        let mut keys = std::mem::take(&mut self.must_survive);
        keys.iter().for_each(|_| Exemption::VisibleRequestLostWithRedis.count());
        let open = self.fs.ledger().filter(|e| !e.status.is_final());
        keys.extend(open.map(|e| RequestKey { cookie: e.cookie, fid: e.fid }));
        for key in keys {
            self.excuse_request(key, Exemption::LostWithRedis);
        }
        self.assignments_lost_boot = self.boots;
    }
}
