//! Lists all requests in parts. The caller holds the cursor, so no state is kept between parts.

use std::collections::BTreeMap;

use coordinatool_hsm_api::views::{RequestState, RequestView, Select};
use coordinatool_hsm_protocol::action::Action;

use super::Inspector;
use crate::table::Cursor;

/// The position at which a listing of all requests continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListCursor(Cursor);

/// One part of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPart {
    /// The matching requests, in no particular order.
    pub requests: Vec<RequestView>,
    /// The cursor for the next part; `None` at the end.
    pub next: Option<ListCursor>,
}

/// Request counts by FID sequence and action, and then by state. All files of a sequence are on one MDT.
pub type BySequence = BTreeMap<(u64, Action), BTreeMap<RequestState, u64>>;

/// The maximum number of table entries scanned for one part.
const MAX_SCANNED_ENTRIES: usize = 8192;

impl Inspector<'_> {
    pub(crate) fn count_by_sequence(&self, from: ListCursor, counts: &mut BySequence) -> Option<ListCursor> {
        let mut cursor = from.0;
        let mut budget = MAX_SCANNED_ENTRIES;
        while let Some(handle) = cursor.next(&self.cx.table, &mut budget) {
            let request = self.cx.table.at(handle);
            let of_sequence = counts.entry((request.fid.seq, request.kind.action())).or_default();
            *of_sequence.entry(request.state.view()).or_insert(0) += 1;
        }
        cursor.unless_finished(&self.cx.table).map(ListCursor)
    }

    pub(crate) fn list_requests(&self, from: ListCursor, select: &Select, most: usize) -> ListPart {
        let mut cursor = from.0;
        let mut budget = MAX_SCANNED_ENTRIES;
        let mut requests = Vec::new();
        while requests.len() < most
            && let Some(at) = cursor.next(&self.cx.table, &mut budget)
        {
            if self.selected(at, select) {
                requests.push(self.request_view(at));
            }
        }
        ListPart { requests, next: cursor.unless_finished(&self.cx.table).map(ListCursor) }
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::action::Action;

    use super::*;
    use crate::tests::{Session, archive, config, fid, item};

    /// Lists the object ids of all selected requests, calling `between` after each part.
    fn walk(session: &mut Session, select: &Select, mut between: impl FnMut(&mut Session)) -> Vec<u32> {
        let mut found = Vec::new();
        let mut next = Some(ListCursor::default());
        while let Some(from) = next {
            let part = session.core.list_requests(from, select, 7);
            found.extend(part.requests.iter().map(|request| request.key.fid.oid));
            next = part.next;
            between(session);
        }
        found
    }

    #[test]
    fn each_request_is_listed_once_despite_concurrent_changes() {
        let mut session = Session::new(config());
        session.lustre((1..=100).map(|oid| archive(oid, "")).collect());
        let all = Select::default();
        let mut found = walk(&mut session, &all, |_| ());
        found.sort_unstable();
        assert_eq!(found, (1..=100).collect::<Vec<_>>());
        // Cancel some requests and add others while the listing is in progress.
        let mut victim = 50;
        let mut fresh = 200;
        let mut found = walk(&mut session, &all, |session| {
            if victim < 60 {
                let cancel = item(Action::Cancel, victim, u64::from(victim), "");
                session.lustre(vec![cancel]);
                session.lustre(vec![archive(fresh, "")]);
                (victim, fresh) = (victim + 1, fresh + 1);
            }
        });
        found.sort_unstable();
        let count = found.len();
        found.dedup();
        assert_eq!(found.len(), count, "no request may be listed twice");
        for oid in (1..50).chain(60..=100) {
            assert!(found.contains(&oid), "request {oid} existed throughout and must be listed");
        }
    }

    #[test]
    fn requests_are_counted_by_sequence_action_and_state() {
        let mut session = Session::new(config());
        session.mover(1, "m0");
        session.lustre((1..=9000).map(|oid| archive(oid, "")).collect());
        let elsewhere = lustreapi_sys::Fid::new(0x2_4000_0402, 1, 0);
        session.lustre(vec![coordinatool_hsm_protocol::action::ActionItem::new(
            Action::Restore,
            elsewhere,
            7,
            1,
        )]);
        let running = session.work(1, crate::tests::limits(3, 0, 0)).len() as u64;
        let mut counts = BySequence::new();
        let mut next = Some(ListCursor::default());
        let mut parts = 0;
        while let Some(from) = next {
            next = session.core.count_by_sequence(from, &mut counts);
            parts += 1;
        }
        assert!(parts > 1);
        let of = |states: &[(RequestState, u64)]| states.iter().copied().collect::<BTreeMap<_, _>>();
        let archives = of(&[(RequestState::Queued, 9000 - running), (RequestState::Running, running)]);
        let restores = of(&[(RequestState::Queued, 1)]);
        let want = [((fid(1).seq, Action::Archive), archives), ((elsewhere.seq, Action::Restore), restores)];
        assert_eq!(counts, want.into_iter().collect());
    }

    #[test]
    fn only_matching_requests_are_listed() {
        let mut session = Session::new(config());
        session
            .lustre((1..=20).map(|oid| archive(oid, if oid % 2 == 0 { "tag=a" } else { "tag=b" })).collect());
        let select = Select { hint: Some("tag=a".into()), ..Select::default() };
        assert_eq!(walk(&mut session, &select, |_| ()).len(), 10);
        let select = Select { fids: vec![fid(3), fid(4)], ..select };
        assert_eq!(walk(&mut session, &select, |_| ()), [4]);
    }
}
