//! The guard against a second daemon stops every daemon that is not a failover peer.

use harness::{FailoverGroup, Redis, Testbed, wait_limit};

use super::{A, B, settings};

/// `EX_UNAVAILABLE`, after which the unit does not restart the daemon.
const SECOND_DAEMON_EXIT_CODE: i32 = 69;

fn check_refused(group: &mut FailoverGroup<'_>, case: &str) {
    group.spawn(B);
    let status = group.process(B).wait(wait_limit());
    assert_eq!(status.and_then(|status| status.code()), Some(SECOND_DAEMON_EXIT_CODE), "{case}");
    assert!(group.process(B).log().contains("is already serving it"), "{case}");
}

#[test]
fn a_daemon_that_is_not_a_peer_cannot_join_a_group() {
    let bed = Testbed::start("fo-guard");
    let redis = Redis::start(&bed);
    let _other_redis = Redis::start_with(&bed, 6380, &[]);
    let mut group = FailoverGroup::local(&bed, 2);
    group.configure(&settings(&redis));
    group.spawn(A);
    let epoch = group.wait_active(A);
    for difference in ["failover off", "redis_port 6380", "redis_namespace other"] {
        group.configure_daemon(B, &settings(&redis).line(difference));
        check_refused(&mut group, difference);
    }
    assert_eq!(group.wait_active(A), epoch);
    assert_eq!(bed.lustre().agents(), bed.mdts());
}

#[test]
fn a_failover_daemon_cannot_start_beside_a_single_daemon() {
    let bed = Testbed::start("fo-guard-single");
    let redis = Redis::start(&bed);
    let mut group = FailoverGroup::local(&bed, 2);
    group.configure(&settings(&redis));
    group.configure_daemon(A, &settings(&redis).line("failover off"));
    group.spawn(A);
    bed.wait("the single daemon is registered", || group.registrations(A) == bed.mdts());
    check_refused(&mut group, "failover on");
    assert!(group.query(A, "status").is_some());
}
