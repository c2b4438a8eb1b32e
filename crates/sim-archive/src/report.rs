//! Counters of the archive simulator. They show that the injected faults had an effect.

use coordinatool_sim_common::report;

report! {
    width 54;
    arrays {}
    calls: "calls of Lustre and the destinations", true;
    freezes: "  frozen while others ran", true;
    errors: "  failed", true;
    crashes: "  ended by a crash", true;
    late_calls: "  took effect after they had failed", true;
    wrong_reads: "  returned wrong data", true;
    retries: "requests that a worker has tried again", true;
    archives: "archives", true;
    repeated_archives: "  repeated, because another reference came first", true;
    rejected_completions: "completions of requests that had ended", true;
    posix_archives: "archives by lhsmtool_posix", true;
    previous_archives: "archives by a mover without references", true;
    restores: "restores", true;
    restores_from_trash: "  from the trash", true;
    repairs: "  with a repair", true;
    new_references: "  with a new reference", true;
    recalls: "recalls from cold storage", true;
    refused_restores: "restores that failed without a fault of their own", true;
    removes: "removes", true;
    stray_removes: "removes without a request", true;
    deleted: "copies deleted from the trash", true;
    reinstated: "copies reinstated", true;
    rebinds: "rebinds", true;
    rebinds_of_earlier_files: "  of a FID that a later file has archived", true;
    rebinds_without_record: "  of a copy without a record", true;
    refused_rebinds: "rebinds refused", true;
    damaged_copies: "copies damaged or lost", true;
    damaged_records: "records with a wrong digit", true;
    full_destinations: "copies that a full destination refused", true;
    power_losses: "deletions undone by a power loss", true;
    lost_xattrs: "destinations that lost their xattrs", true;
    destination_backups: "destinations restored from a backup", true;
    forgotten_requests: "requests that a restarted MDT forgot", true;
    mdt_backups: "MDTs restored from a backup", true;
    reformats: "reformats", true;
    migrations: "  with a copy of the old tree and its xattrs", true;
    edited_xattrs: "files whose xattrs a tool has replaced or deleted", true;
    restores_after_edits: "  and that were then restored", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint ^ other.fingerprint.rotate_left((self.calls % 64) as u32)
    }
}
