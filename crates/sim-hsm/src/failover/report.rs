//! Counters of the failover simulator. They show that the injected faults had an effect.

use coordinatool_sim_common::report;

report! {
    width 52;
    arrays {}
    events: "events", true;
    seconds: "virtual seconds", true;
    requests: "requests", true;
    removes: "  removes", true;
    adopted: "  adopted from a listing", true;
    terms: "terms", true;
    intact_takeovers: "  taken over with an intact store", true;
    replayed_spills: "  recovered from the daemon's own disk", true;
    clean_stops: "  handed over", true;
    expired: "  ended by the daemon's clock", true;
    superseded: "  ended by a higher epoch in Lustre", true;
    reported: "  ended by a mover's higher epoch", true;
    redis_changed: "  ended by a new redis master", true;
    /// Terms that began while another daemon's term was valid.
    two_active: "two daemons active at once", true;
    /// Terms with a lower epoch than an earlier term, because the new daemon could not see the earlier epoch.
    lower_epochs: "terms with a lower epoch than an earlier one", true;
    equal_epochs: "terms with the same epoch as an earlier one", false;
    /// Requests that a mover was running and that a new term did not find assigned to it.
    lost_assignments: "assignments lost by redis", true;
    lost_remove_assignments: "  of removes", true;
    late_writes: "writes that reached redis after a takeover", true;
    rejected_epochs: "daemons that a mover rejected for their epoch", true;
    claims: "running requests claimed in a later term", true;
    redirected: "movers redirected by a standby", true;
    forwarded: "movers forwarded by a standby", true;
    abandoned: "requests stopped because a mover's lease expired", true;
    kills: "active daemons killed", true;
    pauses: "active daemons paused", true;
    witness_failures: "failed witness checks", true;
    twice_with_two_masters: "copies run twice: two masters", true;
    twice_on_c_mover: "requests run twice: C library", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint ^ other.fingerprint.rotate_left((self.events % 64) as u32)
    }
}
