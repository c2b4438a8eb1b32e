//! Counters of the policy simulator. They show that the injected faults had an effect.

use coordinatool_sim_common::report;

report! {
    width 56;
    arrays {}
    scan_only: "sites without changelogs", true;
    steps: "steps of workers", true;
    nested_steps: "  inside another worker's call", true;
    superseded: "  stopped by a second engine", true;
    calls: "calls of ports", true;
    errors: "  failed", true;
    crashes: "  crashed", true;
    gaps: "changelogs purged with unread records", true;
    rollbacks: "changelogs that reused indexes", true;
    lost_users: "changelog users lost", true;
    replays: "changelog records applied again", true;
    scans: "scans completed", true;
    renames_during_listings: "renames while directories were listed", true;
    directory_renames: "directories renamed", true;
    corrected_paths: "paths of deleted files that the index had wrong", true;
    unread_deletions: "archived files deleted before their first reading", true;
    hard_links: "hard links", true;
    deleted_while_open: "archived files deleted while open", true;
    revived: "deletions that an MDT lost", true;
    mdt_moves: "archived files moved to another MDT", true;
    user_removes: "remove requests from users", true;
    lost_copies: "copies lost", true;
    reverted_copies: "copies of deleted files replaced from a backup", true;
    mover_failures: "requests failed by movers", true;
    paused_loads: "queries while an archive was paused", true;
    rule_changes: "changes of the rules", true;
    clock_holds: "steps held after a clock jump", true;
    hidden_jumps: "clock jumps across a restart", true;
    foreign_mounts: "starts refused on another file system", true;
    archives: "archive requests", true;
    removes: "remove requests", true;
    early_removes: "  before the faults stopped", true;
    releases: "releases", true;
    watermark_releases: "  for a watermark", true;
    raced_releases: "  of files protected since their inspection", true;
    restores: "restores after a release", true;
    unfreed_runs: "runs stopped because a snapshot kept the data", true;
    marked_dirty: "files marked to be archived again", true;
    added_mirrors: "mirrors added", true;
    dropped_mirrors: "mirrors dropped", true;
    watermark_drops: "  attempts for a watermark", true;
    resyncs: "resyncs", true;
    migrations: "migrations", true;
    evacuations: "files moved off an OST within their pool", true;
    full_runs: "runs that reached their cap", true;
    undeletes: "files undeleted with data", true;
    resumed_undeletes: "  after an interruption", true;
    relinks: "hard links undeleted", true;
    late_undeletes: "undeletes that lost against a removal", true;
    discarded_placeholders: "  after creating a placeholder", true;
    catalogs: "catalogs", true;
    incremental_catalogs: "  incremental", true;
    early_catalogs: "  before the faults stopped", true;
    lost_catalogs: "  lost", true;
    deleted_catalog_files: "expired or leftover catalog files deleted", true;
    recoveries: "file systems recovered", true;
    killed_recoveries: "  runs that were killed", true;
    recovered_files: "  files with data", true;
    unrecovered_files: "  files without a copy", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint ^ other.fingerprint.rotate_left((self.calls % 64) as u32)
    }
}
