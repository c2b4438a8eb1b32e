//! Runs the seed of the archive simulator that once exposed a bug.

use coordinatool_sim::seeds::Seeds;
use coordinatool_sim::simulator::{ARCHIVE, Repeat};

/// Both destinations have the same record for their copies. The second copy is damaged, and the first one is
/// recalled.
#[test]
fn a_recalled_copy_is_not_taken_for_the_damaged_one() {
    let seeds = Seeds { first: 14_378, count: 1, jobs: 1, all: false };
    let summary = ARCHIVE.run_seeds(seeds, Repeat::Every(1), false);

    assert!(summary.failures.is_empty(), "{:?}", summary.failures);
    assert!(summary.report.recalls > 0, "the seed no longer recalls a copy");
}
