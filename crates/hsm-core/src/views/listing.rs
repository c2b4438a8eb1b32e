//! All requests, part by part, for whoever wants to see them.
//! Nothing is kept here between two parts.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::Action;

use super::Inspector;
use crate::selection::{RequestState, RequestView, Select};
use crate::table::Cursor;

/// Where a walk over all requests stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListCursor(Cursor);

/// A part of a walk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPart {
    /// What was found, in no order.
    pub requests: Vec<RequestView>,
    /// Where to go on; `None` at the end.
    pub next: Option<ListCursor>,
}

/// Requests by the sequence of their FIDs, which is on one MDT, and action: how many are in each state.
pub type BySequence = BTreeMap<(u64, Action), BTreeMap<RequestState, u64>>;

/// Places looked at for one part.
const LOOK: usize = 8192;

impl Inspector<'_> {
    pub fn count_by_sequence(&self, from: ListCursor, counts: &mut BySequence) -> Option<ListCursor> {
        let mut cursor = from.0;
        let mut left = LOOK;
        while let Some(handle) = cursor.next(&self.cx.table, &mut left) {
            let request = self.cx.table.at(handle);
            let of_sequence = counts.entry((request.fid.seq, request.kind.action())).or_default();
            *of_sequence.entry(request.state.view()).or_insert(0) += 1;
        }
        cursor.rest(&self.cx.table).map(ListCursor)
    }

    pub fn list_requests(&self, from: ListCursor, select: &Select, most: usize) -> ListPart {
        let mut cursor = from.0;
        let mut left = LOOK;
        let mut requests = Vec::new();
        while requests.len() < most
            && let Some(at) = cursor.next(&self.cx.table, &mut left)
        {
            if self.selected(at, select) {
                requests.push(self.request_view(at));
            }
        }
        ListPart { requests, next: cursor.rest(&self.cx.table).map(ListCursor) }
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::action::Action;

    use super::*;
    use crate::tests::{Session, archive, config, fid, item};

    /// All parts of a walk, the first `change` times with something done in between.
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
    fn each_request_is_listed_once_while_others_come_and_go() {
        let mut session = Session::new(config());
        session.lustre((1..=100).map(|oid| archive(oid, "")).collect());
        let all = Select::default();
        let mut found = walk(&mut session, &all, |_| ());
        found.sort_unstable();
        assert_eq!(found, (1..=100).collect::<Vec<_>>());
        // Some are cancelled and others come while the list is read.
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
        assert_eq!(found.len(), count, "none is listed twice");
        for oid in (1..50).chain(60..=100) {
            assert!(found.contains(&oid), "{oid} was there all the time");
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
    fn only_what_is_selected_is_listed() {
        let mut session = Session::new(config());
        session
            .lustre((1..=20).map(|oid| archive(oid, if oid % 2 == 0 { "tag=a" } else { "tag=b" })).collect());
        let select = Select { hint: Some("tag=a".into()), ..Select::default() };
        assert_eq!(walk(&mut session, &select, |_| ()).len(), 10);
        let select = Select { fids: vec![fid(3), fid(4)], ..select };
        assert_eq!(walk(&mut session, &select, |_| ()), [4]);
    }
}
