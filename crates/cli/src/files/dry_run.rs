//! `ctool file restore --dry-run`.

use std::collections::BTreeMap;

use coordinatool_cli_common::console::say;
use coordinatool_lustre::file::Mounts;
use serde_json::json;

use super::job::{FileJob, Report};
use super::progress::Amount;
use crate::options::common::LocalDaemon;
use crate::options::files::{FileAction, SubmitOptions};
use crate::outcome::{CommandResult, Outcome, print_json};

/// Prints how much each archive would have to deliver. The exit code is 1 if a file cannot be restored.
pub(super) fn restore(options: &SubmitOptions, local_daemon: &LocalDaemon) -> CommandResult {
    let mut report = Report::default();
    let job = FileJob::new(FileAction::Restore, local_daemon);

    let mut total = Amount::default();
    let mut by_archive = BTreeMap::<u32, Amount>::new();
    for file in job.select(&options.which, &mut Mounts::default(), &mut report)? {
        total.add(file.size);
        by_archive.entry(file.archive_id).or_default().add(file.size);
    }

    if options.plain.json {
        let archives = by_archive
            .iter()
            .map(|(id, part)| json!({ "archive_id": id, "files": part.files, "bytes": part.bytes }));
        print_json(&json!({
            "action": FileAction::Restore.verb(),
            "dry_run": true,
            "files": total.files,
            "bytes": total.bytes,
            "archives": archives.collect::<Vec<_>>(),
            "already": report.already_done,
            "left_out": report.skipped,
            "failed": report.failures,
        }))?;
    } else {
        let mut parts = vec![format!("would restore {total}")];
        parts.extend(report.other_counts(FileAction::Restore, 0));
        say(&parts.join(", "));
        for (id, part) in by_archive {
            say(&format!("  {part} from archive {id}"));
        }
    }
    Ok(if report.failures.is_empty() { Outcome::Done } else { Outcome::Failed })
}
