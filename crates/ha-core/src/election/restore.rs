//! Builds the initial state of a new leader. This is the state from etcd, unless the local copy has records
//! that etcd lacks.

use coordinatool_ha_model::state::{Position, Record, State, log};

use super::LocalCopy;
use crate::engine::merge_decisions;

/// Merges the state from etcd ([`super::Output::Elected`]) with the local copy of the manager on `host`.
///
/// # Errors
/// Fails if the state in etcd was written by a newer version.
pub fn restore(stored: &[u8], copy: State, host: &str) -> Result<State, String> {
    let mut shared = State::default();
    if !stored.is_empty() {
        let recovered = log::read(stored).map_err(|error| error.to_string())?;
        shared = recovered.state;
        if let Some(damage) = recovered.damage {
            let why = format!("the state in etcd is damaged ({damage})");
            shared.apply(&Record::WentBack { why, missing: None });
        }
    }

    if LocalCopy::of(&copy).is_ahead_of(&shared.lineage) {
        return Ok(merge_copy_that_is_ahead(shared, copy, host));
    }

    // If etcd is empty, use the copy: it may hold state imported from HALO.
    Ok(if stored.is_empty() { copy } else { shared })
}

/// Merges the state from etcd with a local copy that has records which etcd lacks.
fn merge_copy_that_is_ahead(shared: State, copy: State, host: &str) -> State {
    // A manager that previously ran without etcd imports its own state. In that case etcd has lost nothing.
    let is_import = copy.detached || (LocalCopy::of(&copy) == LocalCopy::Unshared && shared.seen.is_empty());

    let local_batch = copy.lineage.highest();
    let shared_batch = shared.lineage.highest();
    let is_copy_newer = local_batch > shared_batch || only_observed_since(&shared, &copy);
    let mut state = if is_import || is_copy_newer { join(copy, shared) } else { join(shared, copy) };

    // etcd has lost records, and the local copy may lack some of them too. Once the record `WentBack` is
    // applied, the manager does not act until an operator resumes it.
    if !is_import {
        let why = format!(
            "the manager on {host} has records that etcd lacks (the manager's local copy ends with write \
             batch {local_batch}, and etcd ends with write batch {shared_batch})"
        );
        state.apply(&Record::WentBack { why, missing: None });
    }
    state
}

/// Returns true if `copy` is the newer state, although `stored` has higher batch numbers. Two conditions must
/// hold. First, `stored` lacks some batches of an earlier leader, and `copy` has them. Second, all later
/// leaders that have written to `stored` have only observed the cluster.
fn only_observed_since(stored: &State, copy: &State) -> bool {
    let continues =
        copy.lineage.last().is_some_and(|last| stored.lineage.contains(Position { batch: 0, ..last }));
    continues
        && stored.went_back.is_some()
        && copy.went_back.is_none()
        && stored.last_fence <= copy.last_fence
}

/// Merges two states. Candidate hosts come from both, each decision of an operator comes from the state in
/// which it was made later, and everything else comes from the newer state.
fn join(mut newer: State, older: State) -> State {
    // Epochs show which decision is the later one, but only if both states come from the same cluster's
    // history.
    if newer.lineage.shares_a_leader_with(&older.lineage) {
        merge_decisions(&mut newer, &older);
    }
    newer.last_command = newer.last_command.max(older.last_command);

    let has_unknown_history = older.lineage.last().is_none() && !older.candidates.is_empty();
    let has_diverged = has_unknown_history || newer.lineage.lacks_last_of(&older.lineage);
    for (identity, hosts) in older.candidates {
        let known = newer.candidates.entry(identity).or_default();
        for (host, candidate) in hosts {
            known.entry(host).or_insert(candidate);
        }
    }

    // A scope lists the hosts that may see the same device under one storage name. If two histories have led to
    // different scopes for a name, drop the scopes of that name. The name then counts as one device on all
    // hosts, which is the safe assumption.
    if has_diverged {
        newer.storage_scopes.retain(|storage, scopes| older.storage_scopes.get(storage) == Some(scopes));
    }

    newer.lineage.join(&older.lineage);
    newer.epoch = newer.epoch.max(older.epoch);
    newer
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::{Epoch, ManagerId, ManagerRun};
    use coordinatool_ha_model::storage::StorageName;

    use super::*;

    /// Returns the state after the leader of `epoch` has stored `records` in the batch with this number.
    fn after(state: &State, epoch: u64, batch: u64, records: &[Record]) -> State {
        let mut state = state.clone();
        state.apply(&Record::Reign { manager: ManagerId(1), epoch: Epoch(epoch) });
        records.iter().for_each(|record| state.apply(record));
        state.apply(&Record::Batch { position: Position { batch, run: ManagerRun(epoch) }, detached: false });
        state
    }

    fn stop(resource: &str) -> Record {
        Record::ResourceStopped { resource: resource.into(), stopped: true }
    }

    fn restored(stored: &State, copy: State) -> State {
        restore(&log::file(stored).unwrap(), copy, "mgmt1").unwrap()
    }

    #[test]
    fn a_leader_that_only_observed_does_not_hide_a_newer_copy() {
        let common = after(&State::default(), 1, 10, &[]);
        let mut copy = after(&common, 1, 11, &[stop("ost0")]);
        copy.retired.insert("scratch-OST0007".to_owned());
        let went_back = Record::WentBack { why: "restored".to_owned(), missing: None };
        let state = restored(&after(&common, 2, 30, &[went_back, stop("ost1")]), copy);
        assert_eq!(state.stopped, ["\tfound-mounted\tost1".into(), "ost0".into(), "ost1".into()].into());
        assert!(state.retired.contains("scratch-OST0007") && state.went_back.is_some(), "{state:?}");
    }

    #[test]
    fn a_stop_survives_a_leader_that_has_acted_without_it() {
        let common = after(&State::default(), 1, 10, &[]);
        let state = restored(&after(&common, 2, 30, &[]), after(&common, 1, 11, &[stop("ost0")]));
        assert!(state.stopped.contains("ost0"));
    }

    #[test]
    fn storage_scopes_survive_a_rollback_unless_the_histories_have_diverged() {
        let storage: StorageName = serde_json::from_str(r#""device /dev/sdb""#).unwrap();
        let scopes = [("oss1".into(), ["oss1".into()].into())].into();
        let common = after(&State::default(), 1, 10, &[]);
        let copy = after(&common, 1, 12, &[Record::StorageScopes { storage, scopes }]);

        assert_eq!(restored(&common, copy.clone()).storage_scopes.len(), 1);
        assert!(restored(&after(&common, 2, 11, &[]), copy).storage_scopes.is_empty());
    }

    #[test]
    fn attaching_keeps_a_stop_that_the_detached_copy_lacked() {
        let common = after(&State::default(), 1, 10, &[]);
        let copy = State { detached: true, ..after(&common, 2, 11, &[stop("ost1")]) };
        let state = restored(&after(&common, 1, 12, &[stop("ost0")]), copy);
        let stops = ["\tfound-mounted\tost0", "\tfound-mounted\tost1", "ost0", "ost1"].map(Into::into);
        assert_eq!((state.stopped, state.went_back), (stops.into(), None));
    }
}
