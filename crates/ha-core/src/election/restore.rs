//! Builds the initial state of a new leader. This is the state from etcd, unless the local copy has records
//! that etcd lacks.

use coordinatool_ha_model::state::{Record, State, log};

use super::LocalCopy;

/// Merges the state from etcd ([`super::Output::Elected`]) with the local copy of the manager on `host`.
///
/// # Errors
/// Fails if the state in etcd was written by a newer version.
pub fn restore(stored: &[u8], copy: State, host: &str) -> Result<State, String> {
    let mut state = State::default();
    if !stored.is_empty() {
        let found = log::recover(stored)?;
        state = found.state;
        if let Some(damage) = found.damage {
            state.apply(&Record::WentBack {
                why: format!("the state in etcd is damaged ({damage})"),
                missing: None,
            });
        }
    }
    let local = LocalCopy::of(&copy);
    if !local.is_ahead_of(&state.lineage) {
        // If etcd is empty, use the copy: it may hold state imported from HALO.
        return Ok(if stored.is_empty() { copy } else { state });
    }
    // A manager that previously ran without etcd imports its own state. In that case etcd has lost nothing.
    let is_import = copy.detached || (local == LocalCopy::Unshared && state.seen.is_empty());
    let ours = copy.lineage.highest();
    let theirs = state.lineage.highest();
    let mut state = if is_import || ours > theirs { join(copy, state) } else { join(state, copy) };
    if !is_import {
        let why = format!(
            "the manager on {host} has records that etcd lacks (batch {ours} on that host, batch \
                 {theirs} in etcd)"
        );
        state.apply(&Record::WentBack { why, missing: None });
    }
    Ok(state)
}

/// Merges two states. Decisions come from the newer state, and candidate hosts from both.
fn join(mut newer: State, older: State) -> State {
    for (identity, hosts) in older.candidates {
        let known = newer.candidates.entry(identity).or_default();
        for (host, candidate) in hosts {
            known.entry(host).or_insert(candidate);
        }
    }
    // The joined candidates may link hosts that one of the two states kept apart. Without scopes, all of them are linked.
    newer.storage_scopes.retain(|storage, scopes| older.storage_scopes.get(storage) == Some(scopes));
    newer.lineage.join(&older.lineage);
    newer.epoch = newer.epoch.max(older.epoch);
    newer
}
