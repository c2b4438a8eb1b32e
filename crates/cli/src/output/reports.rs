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
pub(crate) fn reconciliation(report: &Reconciled) -> String {
    let mut text = format!(
        "{} listed by the MDTs, {} of them known to the daemon\n",
        count(report.listed, "request"),
        report.known
    );

    // Each kind of difference between the MDT's listing and the daemon's requests, with its resolution.
    let counts = [
        (report.waiting, "not dispatched by the MDT yet"),
        (report.elsewhere, "dispatched to another copytool"),
        (report.other_file_systems, "for other file systems: ignored"),
        (
            report.different,
            "listed with another action or archive id than in the daemon: the daemon keeps its own values",
        ),
        (report.adopted, "unknown to the daemon: adopted"),
        (report.stale, "unknown to both the daemon and the MDT: already completed"),
        (report.alive, "not in the MDT's list, but still active according to a query to the MDT"),
        (report.forgotten, "lost by the MDT: resubmitted"),
        (report.dropped, "already completed on the MDT: dropped"),
        (report.undecided, "undecided: the MDT could not be queried"),
        (report.left, "postponed to the next reconciliation"),
    ];
    for (number, what) in counts.iter().filter(|(number, _)| *number > 0) {
        text.push_str(&format!("  {number} {what}\n"));
    }

    for example in &report.examples {
        text.push_str(&format!("    {}\n", one_line(example)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nonzero_counts_are_shown() {
        let report = Reconciled {
            listed: 3,
            known: 2,
            adopted: 1,
            examples: vec!["x\u{1b}y".into()],
            ..Reconciled::default()
        };
        assert_eq!(
            reconciliation(&report),
            "3 requests listed by the MDTs, 2 of them known to the daemon\n  1 unknown to the daemon: \
             adopted\n    x y\n"
        );
    }
}
