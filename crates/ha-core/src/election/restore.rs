//! The state that a new leader begins with: etcd's, unless its own copy knows more.

use coordinatool_ha_model::state::{Record, State, log};

use super::LocalCopy;

/// Joins what etcd holds ([`super::Output::Elected`]) and the local copy of the manager on `host`.
///
/// # Errors
/// When a newer version wrote what is in etcd.
pub fn restore(stored: &[u8], copy: State, host: &str) -> Result<State, String> {
    let mut state = State::default();
    if !stored.is_empty() {
        let found = log::recover(stored)?;
        state = found.state;
        if let Some(damage) = found.damage {
            state.apply(&Record::WentBack { why: format!("it is damaged ({damage})"), missing: None });
        }
    }
    let local = LocalCopy::of(&copy);
    if !local.is_ahead_of(&state.lineage) {
        // What was imported from HALO is in a copy that is empty otherwise.
        return Ok(if stored.is_empty() { copy } else { state });
    }
    // A manager that has led without etcd brings its state along: nothing was lost then.
    let moves_in = copy.detached || (local == LocalCopy::Unshared && state.seen.is_empty());
    let ours = copy.lineage.highest();
    let theirs = state.lineage.highest();
    let mut state = if moves_in || ours > theirs { join(copy, state) } else { join(state, copy) };
    if !moves_in {
        let why =
            format!("the manager on {host} had records that it lacks (batch {ours} there, {theirs} in etcd)");
        state.apply(&Record::WentBack { why, missing: None });
    }
    Ok(state)
}

/// The decisions of the newer one, and the candidates of both.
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
