//! Fuzzes the failover election with arbitrary records in redis.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_core::failover::records::{self, Lease, Member};
use coordinatool_hsm_core::failover::{Config, DEFAULT_TIMEOUT, Effect, Election, Epoch, Event};
use coordinatool_hsm_protocol::failover::Observation;

/// The times of the ticks. The last ones are later than the longest timeout that a record can demand.
const TICK_SECONDS: [u64; 8] = [0, 1, 2, 4, 7, 100_000, 100_001, 100_002];

/// The first line is the lease record, and each further line is a member record. Checks that valid records survive
/// a round trip, and that a standby always takes over from a silent holder, with a higher epoch.
pub fn records(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines().map(str::to_owned);
    let lease = lines.next();
    let members: Vec<(String, String)> =
        lines.enumerate().map(|(number, line)| (format!("hsm{number}"), line)).collect();
    let old = lease.as_deref().and_then(records::parse::<Lease>);
    if let Some(old) = &old {
        assert_eq!(records::parse(&serde_json::to_string(old).unwrap()).as_ref(), Some(old));
    }
    for member in members.iter().filter_map(|(_, text)| records::parse::<Member>(text)) {
        assert_eq!(records::parse(&serde_json::to_string(&member).unwrap()), Some(member));
    }

    let config = Config {
        name: "hsm1".to_owned(),
        run: 7,
        identity: records::Identity::default(),
        timeout: DEFAULT_TIMEOUT,
        mover_lease: Duration::from_secs(60),
        has_epoch_locks: false,
    };
    let mut election = Election::new(config, Mono(0));
    let mut redis = Observation { process: "redis".to_owned(), lease, members, ..Observation::default() };
    for seconds in TICK_SECONDS {
        let now = Now { mono: Mono(0) + Duration::from_secs(seconds), wall: Wall(1_800_000_000_000_000_000) };
        let mut effects = Vec::new();
        election.handle(now, Event::Tick, &mut effects);
        while let Some(effect) = effects.pop() {
            match effect {
                Effect::Exchange(exchange) => {
                    let swap = exchange.swap.filter(|swap| swap.expected == redis.lease);
                    redis.swapped = swap.is_some();
                    redis.lease = swap.map(|swap| swap.new).or(redis.lease.take());
                    election.handle(now, Event::Exchanged(Ok(redis.clone())), &mut effects);
                }
                Effect::Lead(term) => {
                    let old_epoch = old.as_ref().and_then(|old| Epoch::checked(old.epoch.0));
                    assert!(Some(term.epoch) > old_epoch, "{term:?}");
                    election.handle(now, Event::Serving { may_lack_assignments: false }, &mut effects);
                    assert!(election.status(now.mono).serving);
                    return;
                }
                _ => {}
            }
        }
        election.status(now.mono).hsm_alerts();
        let _ = election.successor(now.mono, None);
    }
    panic!("the standby has not taken over");
}
