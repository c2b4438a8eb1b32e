//! Starts daemons for the rows, with redis as the store.

use std::ops::{Deref, DerefMut};

use harness::{Daemon, Redis, Settings, Testbed};

/// A daemon and its redis.
pub struct DaemonWithRedis<'bed> {
    daemon: Daemon<'bed>,
    redis: Redis<'bed>,
}

impl<'bed> Deref for DaemonWithRedis<'bed> {
    type Target = Daemon<'bed>;

    fn deref(&self) -> &Daemon<'bed> {
        &self.daemon
    }
}

impl<'bed> DerefMut for DaemonWithRedis<'bed> {
    fn deref_mut(&mut self) -> &mut Daemon<'bed> {
        &mut self.daemon
    }
}

/// Starts redis and the daemon. The settle period after a crash is short, because the movers in these tests
/// reconnect immediately.
pub fn start<'bed>(bed: &'bed Testbed, settings: &Settings) -> DaemonWithRedis<'bed> {
    let redis = Redis::start(bed);
    let arguments = redis.arguments();
    let settings = settings.clone().line("settle_ms 200");
    let daemon = Daemon::start_with(bed, &settings, &arguments.each_ref().map(String::as_str));
    DaemonWithRedis { daemon, redis }
}

/// Same as [`start`]; [`restart_forgetful`] clears redis.
pub fn start_forgetful(bed: &Testbed, settings: Settings) -> DaemonWithRedis<'_> {
    start(bed, &settings)
}

/// Restarts the daemon with an empty redis, as the C suite does.
pub fn restart_forgetful(daemon_with_redis: &mut DaemonWithRedis<'_>) {
    daemon_with_redis.daemon.stop();
    daemon_with_redis.redis.kill();
    daemon_with_redis.redis.forget();
    daemon_with_redis.redis.start_again();
    daemon_with_redis.daemon.start_again();
}
