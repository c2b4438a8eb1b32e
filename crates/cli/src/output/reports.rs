//! Renders the reports of `ctool request cancel` and `ctool hsm reconcile`.

use coordinatool_cli_common::text::{count, one_line};
use coordinatool_hsm_api::CancelReport;
use coordinatool_hsm_protocol::reconcile::Reconciled;

use super::tables;

/// Renders the counts and some examples of the selected requests.
pub(crate) fn cancellation(report: &CancelReport, columns: usize) -> String {
    let mut text = format!(
        "{}: {} queued, {} running",
        count(report.selected, "request"),
        report.waiting,
        report.running
    );
    if report.cancelling > 0 {
        text.push_str(&format!(" ({} of them are already being cancelled)", report.cancelling));
    }
    text.push('\n');

    if !report.examples.is_empty() {
        text.push_str(&tables::requests(&report.examples, columns));
        let more = report.selected.saturating_sub(report.examples.len() as u64);
        if more > 0 {
            text.push_str(&format!("and {more} more\n"));
        }
    }
    text
}

/// Renders the counts and some examples of the differences.
pub(crate) fn reconciliation(found: &Reconciled) -> String {
    let mut text =
        format!("{} listed, {} of them known to the daemon\n", count(found.listed, "request"), found.known);

    let lines = [
        (found.waiting, "not dispatched by the MDT yet"),
        (found.elsewhere, "dispatched to another copytool"),
        (found.other_file_systems, "for other file systems: ignored"),
        (found.different, "known with a different action or archive id: the daemon's version is kept"),
        (found.adopted, "unknown to the daemon: adopted"),
        (found.stale, "unknown to both the daemon and the MDT: already completed"),
        (found.alive, "missing from the listing, but confirmed by the MDT"),
        (found.forgotten, "lost by the MDT: resubmitted"),
        (found.dropped, "already completed on the MDT: dropped"),
        (found.undecided, "undecided: the MDT could not be queried"),
        (found.left, "postponed to the next reconciliation"),
    ];
    for (number, what) in lines.iter().filter(|(number, _)| *number > 0) {
        text.push_str(&format!("  {number} {what}\n"));
    }

    for example in &found.examples {
        text.push_str(&format!("    {}\n", one_line(example)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nonzero_counts_are_shown() {
        let found = Reconciled {
            listed: 3,
            known: 2,
            adopted: 1,
            examples: vec!["x\u{1b}y".into()],
            ..Reconciled::default()
        };
        assert_eq!(
            reconciliation(&found),
            "3 requests listed, 2 of them known to the daemon\n  1 unknown to the daemon: \
                 adopted\n    x y\n"
        );
    }
}
