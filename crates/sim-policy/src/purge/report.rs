//! Counters of the purge simulator. They show that the injected faults had an effect.

use coordinatool_sim_common::report;

report! {
    width 56;
    arrays {}
    scan_only: "sites without changelogs", true;
    two_rules: "sites with two rules", true;
    watermarks: "sites with a watermark", true;
    steps: "steps of workers", true;
    superseded: "  stopped by a second engine", true;
    calls: "calls of ports", true;
    errors: "  failed", true;
    refused_calls: "  refused for lack of space or quota", true;
    crashes: "  crashed", true;
    rule_changes: "changes of the rule", true;
    clock_jumps: "clock jumps", true;
    lost_indexes: "indexes lost", true;
    restored_indexes: "indexes restored from a backup", true;
    lists: "lists published", true;
    purges: "files that lost their last name", true;
    early_purges: "  before the faults stopped", true;
    hard_link_purges: "  with several names", true;
    hidden_reads: "  with a read that the MDT had not known", true;
    protected_files: "  that had become protected since their check", true;
    owner_removals: "  with the credentials of their owner", true;
    open_files: "removals refused for an open file", true;
    moved_files: "removals that left a renamed or linked file", true;
    slow_checks: "removals not sent after a slow check", true;
    repeated_removals: "removals resent or replayed", true;
    late_removals: "removals executed after their call had failed", true;
    returned_names: "names given back", true;
    taken_names: "names that were taken meanwhile", true;
    stranded_files: "files that had to wait for a name", true;
    deletions: "files deleted", true;
    early_deletions: "  before the faults stopped", true;
    directories: "directories removed", true;
    undeletes: "files undeleted", true;
    late_undeletes: "undeletes that came too late", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint ^ other.fingerprint.rotate_left((self.calls % 64) as u32)
    }
}
