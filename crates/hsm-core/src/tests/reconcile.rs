//! Reconciliation with the MDTs' listings.

use ListedStatus::{Cancelled, Cancelling, Ended, Started, Waiting};
use coordinatool_hsm_protocol::reconcile::{Adopt, Listed, ListedStatus, Listing, Reconcile, Reconciled};

use super::*;

fn listed(item: ActionItem, status: ListedStatus) -> Listed {
    Listed { item, truncated: false, status, agent: Box::default() }
}

impl Session {
    fn step(&mut self, ask: u64, step: Reconcile) -> Vec<Effect> {
        self.event(Event::Reconcile { ask: OperatorCommandId(ask), step })
    }

    fn begin(&mut self, all_mdts: bool, adopt: Adopt) {
        self.pass_ms(1);
        let listing = Listing { source: "a test".into(), all_mdts, adopt };
        assert_eq!(self.step(1, Reconcile::Begin(listing)), []);
    }

    /// Sends a complete listing of all MDTs, one record per part. Returns the resulting effects.
    fn compare(&mut self, records: Vec<Listed>) -> Vec<Effect> {
        self.begin(true, Adopt::All);
        for record in records {
            assert_eq!(
                self.step(1, Reconcile::Part(vec![record])),
                [],
                "an incomplete listing must have no effect"
            );
        }
        self.end()
    }

    /// Ends the listing and lets the sliced scan of the table finish.
    fn end(&mut self) -> Vec<Effect> {
        let mut effects = self.step(1, Reconcile::End);
        effects.extend(self.pass_ms(1));
        effects
    }
}

fn reports(effects: &[Effect]) -> Vec<Reconciled> {
    let report = |effect: &Effect| match effect {
        Effect::Operator { reply: OperatorReply::Reconciled(report), .. } => Some((**report).clone()),
        _ => None,
    };
    effects.iter().filter_map(report).collect()
}

fn refused(effects: &[Effect]) -> usize {
    let refused =
        |effect: &&Effect| matches!(effect, Effect::Operator { reply: OperatorReply::Refused(_), .. });
    effects.iter().filter(refused).count()
}

/// The daemon crashed after reading a request from the kernel pipe and before storing it.
#[test]
fn an_unknown_request_is_adopted_if_the_mdt_knows_it() {
    // Columns: the listed status, the MDT's errno, and whether the request is queried, adopted and completed
    // as cancelled.
    let cases = [
        (Started, 0, true, true, false),
        (Started, ECANCELED, true, true, true),
        (Started, ENOENT, true, false, false),
        (Started, 11, true, false, false),
        (Waiting, 0, false, false, false),
        (Ended, 0, false, false, false),
        (Cancelled, ECANCELED, false, false, false),
        // A lost request that is being cancelled still needs a completion.
        (Cancelling, ECANCELED, true, true, true),
    ];
    for (status, errno, asked, adopted, cancelled) in cases {
        let mut s = Session::with_mover(with_keepalives());
        assert_eq!(s.work(1, ANY), [0; 0]);
        let record = Listed { truncated: true, ..listed(archive(1, "tag=a"), status) };
        let mut effects = s.compare(vec![record]);
        assert_eq!(keepalives(&effects), if asked { vec![1] } else { vec![] }, "{status:?}");
        if asked {
            effects = s.alive(1, errno);
        }
        let report = &reports(&effects)[0];
        assert_eq!((report.listed, report.adopted), (1, u64::from(adopted)), "{status:?} {errno}");
        assert_eq!(report.stale, u64::from(errno == ENOENT));
        assert_eq!(report.undecided, u64::from(errno == 11));
        assert_eq!(report.waiting, u64::from(status == Waiting));
        assert_eq!(s.core.counters().adopted, u64::from(adopted));
        assert_eq!(!completions(&effects).is_empty(), cancelled, "{status:?} {errno}");
        if adopted && !cancelled {
            let work = list(&effects, 1).unwrap();
            assert_eq!(&*work.items[0].extra, r#""hai_data_truncated":true"#);
            assert!(puts(&s).any(|item| item.key() == key(1)), "the adopted request must be stored");
        }
    }
}

#[test]
fn a_known_request_keeps_its_full_data() {
    let mut s = Session::with_mover(with_keepalives());
    s.lustre(vec![archive(1, "tag=a long text")]);
    let effects = s.compare(vec![Listed { truncated: true, ..listed(archive(1, "tag=a"), Started) }]);
    assert_eq!(reports(&effects)[0].known, 1);
    assert_eq!(keepalives(&effects), [0; 0]);
    let effects = s.recv(1, ANY);
    assert_eq!(*list(&effects, 1).unwrap().items[0].data, *b"tag=a long text");
}

#[test]
fn requests_of_other_agents_are_not_adopted() {
    // Columns: the adoption rule, the request's agent, the number of queries, and the number of requests of
    // other agents.
    let ours = || Adopt::Agent("ours".into());
    let cases = [
        (ours(), "ours", 1, 0),
        (ours(), "other", 0, 1),
        (ours(), "", 1, 0),
        (Adopt::All, "other", 1, 0),
        (Adopt::Nothing, "ours", 0, 0),
    ];
    for (adopt, agent, asked, elsewhere) in cases {
        let mut s = Session::new(with_keepalives());
        s.begin(true, adopt.clone());
        s.step(1, Reconcile::Part(vec![Listed { agent: agent.into(), ..listed(archive(1, ""), Started) }]));
        let mut effects = s.end();
        assert_eq!(keepalives(&effects).len(), asked, "{adopt:?} {agent}");
        effects.extend(s.alive(1, ENOENT));
        assert_eq!(reports(&effects)[0].elsewhere, elsewhere, "{adopt:?} {agent}");
    }
}

#[test]
fn a_request_completed_during_the_listing_is_not_adopted() {
    let mut s = Session::with_mover(with_keepalives());
    s.runs(archive(1, ""));
    s.begin(true, Adopt::All);
    s.done(1, 1, 1, 0);
    // The listing is older than the completion.
    s.step(1, Reconcile::Part(vec![listed(archive(1, ""), Started)]));
    let effects = s.end();
    assert_eq!((keepalives(&effects).len(), reports(&effects).len()), (0, 1));
}

#[test]
fn a_completed_or_unlisted_request_is_verified_before_it_is_dropped() {
    // Columns: listed as completed (or not listed), the MDT's errno, and the expected counts of (waiting,
    // investigated, dropped) requests.
    let cases = [
        (true, ENOENT, (0, 0, 1)),
        (true, 0, (1, 0, 0)),
        (true, 11, (1, 0, 0)),
        (false, ENOENT, (1, 1, 0)),
        (false, 0, (1, 0, 0)),
        (false, 11, (1, 0, 0)),
    ];
    for (ended, errno, want) in cases {
        let mut s = Session::new(with_keepalives());
        s.lustre(vec![archive(1, "")]);
        let effects = s.compare(if ended { vec![listed(archive(1, ""), Ended)] } else { Vec::new() });
        assert_eq!(keepalives(&effects), [1], "{ended} {errno}");
        let effects = s.alive(1, errno);
        let report = &reports(&effects)[0];
        let counters = s.core.counters();
        let got = (counters.pending[2], counters.doubtful, report.dropped);
        assert_eq!(got, want, "{ended} {errno}");
        assert_eq!(report.alive, u64::from(errno == 0));
        assert_eq!(report.undecided, u64::from(errno == 11));
        let differs = errno == ENOENT;
        assert_eq!(report.examples.len(), usize::from(differs), "{:?}", report.examples);
    }
    // A running request stays with its mover until its `done`.
    let mut s = Session::with_mover(with_keepalives());
    s.runs(archive(1, ""));
    s.compare(vec![listed(archive(1, ""), Ended)]);
    s.alive(1, ENOENT);
    assert_eq!(s.core.counters().running[2], 1);
}

/// A purge while the daemon was stopped cancels the MDT's records without reaching a copytool, and the MDT
/// still accepts keepalives.
#[test]
fn a_request_listed_as_cancelled_is_cancelled() {
    for status in [Cancelled, Cancelling] {
        for errno in [0, ECANCELED, ENOENT] {
            let mut s = Session::new(with_keepalives());
            s.lustre(vec![restore(1, ""), restore(2, "")]);
            let effects = s.compare(vec![listed(restore(1, ""), status), listed(restore(2, ""), Started)]);
            assert_eq!(keepalives(&effects), [1]);
            let effects = s.alive(1, errno);
            assert_eq!(reports(&effects)[0].dropped, 1, "{status:?} {errno}");
            assert_eq!(
                completions(&effects).len(),
                usize::from(errno != ENOENT),
                "an MDT that still knows the request must get a completion"
            );
            s.mover(1, "m0");
            assert_eq!(s.work(1, ANY), [2], "{status:?} {errno}");
        }
    }
    // A running request is cancelled through its mover.
    let mut s = Session::with_mover(with_keepalives());
    s.runs(restore(1, ""));
    s.recv(1, ANY);
    s.compare(vec![listed(restore(1, ""), Cancelled)]);
    let effects = s.alive(1, 0);
    assert_eq!(list(&effects, 1).unwrap().items[0].action, Action::Cancel);
}

#[test]
fn requests_of_other_file_systems_are_only_counted() {
    let mut s = Session::new(with_keepalives());
    s.begin(true, Adopt::All);
    s.step(1, Reconcile::Elsewhere(7));
    let report = &reports(&s.end())[0];
    assert_eq!((report.listed, report.other_file_systems), (7, 7));
}

#[test]
fn only_requests_within_the_scope_of_the_listing_count_as_unlisted() {
    let other = ActionItem { fid: Fid::new(0x2_4000_0401, 2, 0), ..archive(2, "") };
    // Columns: whether the listing covers all MDTs, and the cookies that are queried.
    for (all_mdts, want) in [(true, vec![2, 3]), (false, vec![3])] {
        let mut s = Session::new(with_keepalives());
        s.lustre(vec![archive(1, ""), other.clone(), archive(3, "")]);
        s.begin(all_mdts, Adopt::All);
        // This request arrives after the listing has started.
        s.lustre(vec![archive(4, "")]);
        s.step(1, Reconcile::Part(vec![listed(archive(1, ""), Started)]));
        assert_eq!(keepalives(&s.end()), want, "{all_mdts}");
    }
}

#[test]
fn an_incomplete_listing_has_no_effect() {
    for aborted in [true, false] {
        let mut s = Session::new(with_keepalives());
        s.lustre(vec![archive(1, "")]);
        let before = s.core.counters();
        s.begin(true, Adopt::All);
        s.step(1, Reconcile::Part(vec![listed(archive(1, ""), Ended), listed(archive(2, ""), Started)]));
        if aborted {
            assert_eq!(refused(&s.step(1, Reconcile::Abort("killed".into()))), 1);
            assert_eq!(s.step(1, Reconcile::End), [], "an aborted listing must be ignored");
        } else {
            // The listing is never finished, and another one starts.
            let listing = Listing { source: "again".into(), all_mdts: true, adopt: Adopt::All };
            assert_eq!(refused(&s.step(2, Reconcile::Begin(listing))), 1);
            assert_eq!(s.step(1, Reconcile::End), []);
        }
        assert_eq!(s.core.counters(), before);
    }
}

#[test]
fn one_listing_at_a_time() {
    let mut s = Session::new(with_keepalives());
    s.lustre(vec![archive(1, "")]);
    assert_eq!(keepalives(&s.compare(Vec::new())), [1]);
    let listing = Listing { source: "again".into(), all_mdts: true, adopt: Adopt::All };
    assert_eq!(refused(&s.step(2, Reconcile::Begin(listing.clone()))), 1);
    assert_eq!(reports(&s.alive(1, 0)).len(), 1, "the first reconciliation must continue");
    assert_eq!(refused(&s.step(2, Reconcile::Begin(listing))), 0);
}

#[test]
fn differences_are_reported() {
    let mut s = Session::new(with_keepalives());
    s.lustre(vec![archive(1, "")]);
    let effects = s.compare(vec![listed(ActionItem { archive_id: 9, ..archive(1, "") }, Started)]);
    let report = &reports(&effects)[0];
    assert_eq!((report.known, report.different), (1, 1));
    assert_eq!(report.examples.len(), 1);
}

#[test]
fn the_text_of_a_difference_names_the_listed_archive() {
    let mut s = Session::new(with_keepalives());
    s.lustre(vec![archive(1, "")]);
    let effects = s.compare(vec![listed(ActionItem { archive_id: 9, ..archive(1, "") }, Started)]);
    let examples = &reports(&effects)[0].examples;
    assert!(examples[0].contains("ARCHIVE for archive 9"), "{examples:?}");
}

/// The listing has more differences than can be queried at once or described in the report.
#[test]
fn a_long_listing_is_verified_with_bounded_queries() {
    let mut s = Session::new(with_keepalives());
    let records: Vec<_> = (1..=500).map(|oid| listed(archive(oid, ""), Started)).collect();
    s.begin(true, Adopt::All);
    s.step(1, Reconcile::Part(records));
    let mut open = keepalives(&s.end());
    let mut reported = Vec::new();
    let mut max_open = 0;
    while let Some(cookie) = open.pop() {
        max_open = max_open.max(open.len());
        let effects = s.alive(cookie as u32, 0);
        open.extend(keepalives(&effects));
        reported.extend(reports(&effects));
    }
    assert!(max_open <= 128, "{max_open}");
    assert_eq!((reported.len(), reported[0].adopted, reported[0].examples.len()), (1, 500, 20));
    assert_eq!(s.core.counters().pending[2], 500);
}
