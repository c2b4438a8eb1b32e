//! Compares a file's layout with the one that a mirror, resync or migrate rule asks for.

use crate::layout::{Layout, Mirror, MirrorId, Ost};
use crate::policy::Action;
use crate::ports::Operation;

/// Returns the next operation that brings the layout closer to the rule, or `None` if it needs none.
///
/// The result depends only on the layout. The runner adapts it to the state of the OSTs.
pub fn next_operation(action: &Action, layout: &Layout) -> Option<Operation> {
    let needs_resync =
        layout.mirrors.len() > 1 && layout.mirrors.iter().any(|mirror| mirror.stale && !mirror.nosync);
    match (action, layout.mirrors.as_slice()) {
        (Action::Mirror { pools, watermark: Some(_), .. }, _) => {
            surplus_mirrors(pools, layout).next().map(|mirror| Operation::DropMirror(mirror.id))
        }
        (Action::Resync { .. } | Action::Mirror { .. }, _) if needs_resync => Some(Operation::Resync),
        // `lfs migrate` would replace all mirrors by one, and would move small files off the MDT.
        (Action::Migrate { pool, .. }, [only]) if !only.osts.is_empty() && !only.is_in_pool(pool) => {
            Some(Operation::Migrate { pool: pool.clone() })
        }
        (Action::Evacuate { osts, .. }, [only]) if only.has_data_on(osts) => {
            Some(Operation::Evacuate { destinations: Vec::new() })
        }
        (Action::Mirror { pools, drop_others, .. }, [_, ..]) => adjust_mirrors(pools, *drop_others, layout),
        _ => None,
    }
}

fn adjust_mirrors(pools: &[Option<String>], drop_others: bool, layout: &Layout) -> Option<Operation> {
    // Each named pool needs a mirror of its own. A `nosync` mirror is the owner's snapshot, and is left out.
    let mut unassigned: Vec<_> = layout.mirrors.iter().filter(|mirror| !mirror.nosync).collect();
    for pool in pools.iter().flatten() {
        let Some(found) = unassigned.iter().position(|mirror| mirror.is_in_pool(pool)) else {
            return Some(Operation::AddMirror { pool: Some(pool.clone()) });
        };
        unassigned.remove(found);
    }

    // An element `None` of `pools` accepts a mirror in any pool, so each remaining mirror satisfies one such
    // element.
    let wanted_anywhere = pools.iter().filter(|pool| pool.is_none()).count();
    if unassigned.len() < wanted_anywhere {
        return Some(Operation::AddMirror { pool: None });
    }

    if !drop_others {
        return None;
    }
    unassigned.get(wanted_anywhere).map(|extra| Operation::DropMirror(extra.id))
}

/// Returns the surplus mirrors. Any single one of them can be dropped, because the remaining mirrors are in
/// sync and cover `pools`.
pub(crate) fn surplus_mirrors<'a>(
    pools: &[Option<String>],
    layout: &'a Layout,
) -> impl Iterator<Item = &'a Mirror> {
    layout.mirrors.iter().filter(move |surplus| {
        let others = layout.mirrors.iter().filter(|other| other.id != surplus.id);
        !surplus.nosync && cover(others.filter(|other| !other.stale && !other.nosync).collect(), pools)
    })
}

/// Returns whether each element of `pools` can be assigned a different mirror.
fn cover(mut mirrors: Vec<&Mirror>, pools: &[Option<String>]) -> bool {
    if mirrors.len() < pools.len() {
        return false;
    }
    for pool in pools.iter().flatten() {
        let Some(found) = mirrors.iter().position(|mirror| mirror.is_in_pool(pool)) else { return false };
        mirrors.remove(found);
    }
    true
}

/// Returns whether another mirror is complete, fresh and on healthy OSTs. `osts` is sorted by index.
pub fn can_drop(layout: &Layout, id: MirrorId, osts: &[Ost]) -> bool {
    let is_healthy =
        |index| osts.binary_search_by_key(index, |ost| ost.index).is_ok_and(|at| osts[at].healthy);
    let mut others = layout.mirrors.iter().filter(|mirror| mirror.id != id);
    others.any(|mirror| !mirror.stale && !mirror.nosync && mirror.osts.iter().all(is_healthy))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coordinatool_policy_api::file::OstIndex;

    use super::*;
    use crate::policy::Watermark;

    /// Builds a layout from words such as `flash` and `disk,stale`. The Nth mirror has the id N and is on OST
    /// N.
    fn layout(text: &str) -> Layout {
        let mirror = |(id, word): (u16, &str)| Mirror {
            id: MirrorId(id),
            stale: word.contains("stale"),
            nosync: word.contains("nosync"),
            pools: word.split(',').take(1).map(str::to_owned).collect(),
            osts: vec![OstIndex(id.into())],
        };
        Layout { mirrors: (1..).zip(text.split_whitespace()).map(mirror).collect() }
    }

    #[test]
    fn layouts_need_these_operations() {
        let quiet = Duration::ZERO;
        let disk = || Some("disk".to_owned());
        let mirror = |pools, drop_others| Action::Mirror { quiet, pools, drop_others, watermark: None };
        let watermark = Some(Watermark { pool: None, per_ost: true, high_percent: 2.0, low_percent: 1.0 });
        let when_full =
            |pools| Action::Mirror { quiet, pools, drop_others: true, watermark: watermark.clone() };
        let evacuate = || Action::Evacuate { quiet, osts: vec![OstIndex(1)] };
        let migrate = || Action::Migrate { quiet, pool: "disk".to_owned(), watermark: None };
        let cases = [
            (mirror(vec![None, disk()], false), "flash", Some(Operation::AddMirror { pool: disk() })),
            (mirror(vec![None, disk()], false), "disk", Some(Operation::AddMirror { pool: None })),
            (mirror(vec![None, disk()], true), "disk flash", None),
            (mirror(vec![disk()], false), "flash disk", None),
            (mirror(vec![disk()], true), "flash disk", Some(Operation::DropMirror(MirrorId(1)))),
            (mirror(vec![disk()], true), "flash disk,stale", Some(Operation::Resync)),
            (mirror(vec![disk()], true), "flash,nosync disk", None),
            (mirror(vec![disk()], true), "", None),
            (Action::Resync { quiet }, "flash disk,stale,nosync", None),
            (migrate(), "flash", Some(Operation::Migrate { pool: "disk".to_owned() })),
            (migrate(), "disk", None),
            (migrate(), "flash flash", None),
            (when_full(vec![disk()]), "disk flash,stale", Some(Operation::DropMirror(MirrorId(2)))),
            (when_full(vec![disk()]), "flash", None),
            (when_full(vec![disk()]), "flash flash", None),
            (when_full(vec![disk()]), "flash,nosync disk", None),
            (when_full(vec![disk()]), "flash disk,stale", None),
            (when_full(vec![disk(), None]), "flash disk", None),
            (evacuate(), "disk", Some(Operation::Evacuate { destinations: Vec::new() })),
            (evacuate(), "disk disk", None),
        ];
        for (action, mirrors, expected) in cases {
            assert_eq!(next_operation(&action, &layout(mirrors)), expected, "{action:?} on {mirrors}");
        }
    }

    #[test]
    fn a_mirror_is_dropped_only_beside_a_good_one() {
        let second_ost = |healthy| vec![Ost { index: OstIndex(2), healthy, ..Ost::default() }];
        for (mirrors, osts, expected) in [
            ("flash disk", second_ost(true), true),
            ("flash disk", second_ost(false), false),
            ("flash disk", Vec::new(), false),
            ("flash disk,stale", second_ost(true), false),
            ("flash", second_ost(true), false),
        ] {
            assert_eq!(can_drop(&layout(mirrors), MirrorId(1), &osts), expected, "{mirrors} on {osts:?}");
        }
    }
}
