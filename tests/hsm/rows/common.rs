//! Helpers shared by the rows.

use harness::{Step, Testbed};

/// The mount of the first mover.
pub const MOVER_1: usize = 1;
/// The mount of the second mover.
pub const MOVER_2: usize = 2;

/// Returns the journal entries with the given step and action.
pub fn steps<'a>(journal: &'a [Step], step: &str, action: &str) -> Vec<&'a Step> {
    journal.iter().filter(|entry| entry.step == step && entry.action == action).collect()
}

/// Pipes each MDT's `hsm.active_requests` listing into `coordinatool-client -Q`.
pub fn requeue_active_requests(bed: &Testbed) {
    for mdt in 0..bed.mdts() {
        let text = bed.lustre().active_requests(mdt);
        let output = bed.client(&["-Q"], &text);
        assert!(output.status.success(), "coordinatool-client -Q: {output:?}\n{text}");
    }
}
