//! Checks the settings that `failover on` depends on.

use super::{Lustre, Redis, Settings, StoreKind};

/// `lease_ms` should be at least this many failover timeouts. A mover must notice an unresponsive daemon and
/// reach its successor well before the mover's lease expires.
const MIN_TIMEOUTS_PER_LEASE: u32 = 3;

#[derive(Debug)]
pub(super) struct FailoverFindings {
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

/// Checks that the other settings suit `failover on`. Finds nothing if failover is off.
pub(super) fn check(settings: &Settings) -> FailoverFindings {
    let mut errors = Vec::new();
    let mut warnings = Vec::new();
    if !settings.failover.enabled {
        return FailoverFindings { errors, warnings };
    }

    if settings.redis != Redis::Configured || !matches!(settings.store, StoreKind::Auto | StoreKind::Redis) {
        errors.push(
            "the daemons need a shared redis; set `redis_host` or `redis_sentinel`, and remove any other \
             `store`"
                .to_owned(),
        );
    }

    // Before its lease expires, a mover must notice that the daemon is silent, and must reach the next active
    // daemon.
    if settings.hsm.lease < settings.failover.timeout * MIN_TIMEOUTS_PER_LEASE {
        warnings.push(format!(
            "movers may stop their running requests during a takeover; set lease_ms and client_grace_ms to \
             at least {MIN_TIMEOUTS_PER_LEASE} times failover_timeout_ms"
        ));
    }

    if settings.lustre != Lustre::None
        && settings.reconcile.command.is_empty()
        && settings.security.observers().is_empty()
    {
        warnings.push(
            "after a takeover, this daemon cannot find the requests that Lustre sent to the failed daemon; \
             set `observers` or `reconcile_command`"
                .to_owned(),
        );
    }
    FailoverFindings { errors, warnings }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn failover_needs_a_named_redis_and_warns_about_slow_or_lossy_takeovers() {
        type Change = fn(&mut Settings);
        let cases: [(Change, usize, usize); 6] = [
            (|_| {}, 0, 0),
            (|settings| settings.redis = Redis::Unset, 1, 0),
            (|settings| settings.store = StoreKind::Embedded, 1, 0),
            (|settings| settings.hsm.lease = Duration::from_secs(8), 0, 1),
            (|settings| settings.lustre = Lustre::Mount("/mnt".into()), 0, 1),
            (|settings| *settings = Settings::default(), 0, 0),
        ];
        for (index, (change, errors, warnings)) in cases.into_iter().enumerate() {
            let mut settings = Settings { redis: Redis::Configured, ..Settings::default() };
            settings.failover.enabled = true;
            change(&mut settings);
            let found = check(&settings);
            assert_eq!(
                (found.errors.len(), found.warnings.len()),
                (errors, warnings),
                "case {index}: {found:?}"
            );
        }
    }
}
