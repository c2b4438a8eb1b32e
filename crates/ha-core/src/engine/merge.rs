//! Merges the decisions of operators in two states of one cluster.

use std::collections::BTreeSet;

use coordinatool_ha_model::state::{State, keep_restraints};

use super::unintended_stops::StopDoubt;
use super::view::marks::stopped_names;

/// Adds the later decisions of `older` to `newer`. A stop among them is doubtful, because operators have seen its target
/// run since.
///
/// If a detached manager has missed records, epochs do not show reliably which decision is the later one: leaders with
/// lower or higher epochs can have acted before, during or after the detachment. The manager then keeps every
/// restraint of either state and its own stops, because an operator may be using those disks, and every stop is doubtful.
pub(crate) fn merge_decisions(newer: &mut State, older: &State) {
    let before = newer.clone();
    newer.adopt_later_decisions(older);

    let has_missed_records = before.detached && before.lineage.lacks_last_of(&older.lineage);
    let own_stops: BTreeSet<_> = stopped_names(&before).collect();
    if has_missed_records {
        keep_restraints(newer, &before);
        keep_restraints(newer, older);
        for name in &own_stops {
            newer.adopt_stop(name.as_str(), &before);
        }
    }

    for name in stopped_names(newer).collect::<Vec<_>>() {
        let is_doubtful = has_missed_records || !own_stops.contains(&name);
        if is_doubtful && !before.retired.contains(name.as_str()) {
            newer.apply(&StopDoubt::FoundMounted.mark(&name).addition());
        }
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::{Epoch, ManagerId, ManagerRun};
    use coordinatool_ha_model::state::record::GroupFlags;
    use coordinatool_ha_model::state::{Position, Record};

    use super::*;

    /// Continues a state under a leader that gives the group `g` these flags.
    fn continued(state: &State, epoch: u64, detached: bool, flags: &GroupFlags) -> State {
        let mut state = state.clone();
        state.apply(&Record::Reign { manager: ManagerId(1), epoch: Epoch(epoch) });
        state.apply(&Record::GroupFlags { group: "g".into(), flags: flags.clone() });
        let position = Position { batch: state.lineage.highest() + 1, run: ManagerRun(epoch) };
        state.apply(&Record::Batch { position, detached });
        state
    }

    fn attached(mut detached: State, in_etcd: &State) -> (GroupFlags, bool) {
        merge_decisions(&mut detached, in_etcd);
        let is_doubtful = detached.stopped.contains(&StopDoubt::FoundMounted.mark(&"g".into()).stored_name());
        (detached.groups.get("g").cloned().unwrap_or_default(), is_doubtful)
    }

    #[test]
    fn a_restraint_of_either_history_survives_whatever_their_epochs_are() {
        let free = GroupFlags::default();
        let unmanaged = GroupFlags { unmanaged: true, ..free.clone() };
        let in_maintenance = GroupFlags { maintenance_until: Some(100), ..free.clone() };

        for restraint in [&unmanaged, &in_maintenance] {
            let common = continued(&State::default(), 1, false, restraint);
            for (ours, theirs) in [(restraint, &free), (&free, restraint)] {
                for (our_epoch, their_epoch) in [(2, 3), (3, 2)] {
                    let detached = continued(&common, our_epoch, true, ours);
                    let in_etcd = continued(&common, their_epoch, false, theirs);
                    assert_eq!(&attached(detached, &in_etcd).0, restraint);
                }
            }

            // A manager that has missed nothing can end it.
            assert_eq!(attached(continued(&common, 2, true, &free), &common).0, free);
        }
    }

    #[test]
    fn a_stop_of_a_detached_manager_is_doubtful_only_if_that_manager_has_missed_records() {
        let (running, stopped) =
            (GroupFlags::default(), GroupFlags { stopped: true, ..GroupFlags::default() });
        let common = continued(&State::default(), 1, false, &running);
        let detached = continued(&common, 3, true, &stopped);

        assert_eq!(attached(detached.clone(), &common), (stopped.clone(), false));
        assert_eq!(attached(detached, &continued(&common, 2, false, &running)), (stopped, true));
    }

    #[test]
    fn a_missed_start_with_a_higher_epoch_does_not_lift_a_stop_of_a_detached_manager() {
        let (running, stopped) =
            (GroupFlags::default(), GroupFlags { stopped: true, ..GroupFlags::default() });
        let common = continued(&State::default(), 1, false, &running);
        let mut detached = continued(&common, 2, true, &stopped);
        let mut in_etcd = continued(&continued(&common, 3, false, &stopped), 3, false, &running);

        let member = |stopped| Record::ResourceStopped { resource: "member".into(), stopped };
        detached.apply(&member(true));
        in_etcd.apply(&member(true));
        in_etcd.apply(&member(false));

        merge_decisions(&mut detached, &in_etcd);
        for name in ["g", "member"] {
            assert!(stopped_names(&detached).any(|stopped| stopped.as_str() == name), "{name}");
            let doubt = StopDoubt::FoundMounted.mark(&name.into());
            assert!(detached.stopped.contains(&doubt.stored_name()), "{name}");
        }
    }
}
