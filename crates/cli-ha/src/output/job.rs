//! Renders the jobs and steps of a command as text.

use std::time::Duration;

use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::{moment, one_line, span};
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::jobs::status::{JobsStatus, Step};
use coordinatool_ha_api::ocf::Outcome as StepOutcome;

/// Renders a command and its progress, and then a table in which each job is followed by its steps.
pub(crate) fn tree(status: &JobsStatus, now: i64) -> String {
    let command = &status.command;
    let reason = command.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let progress = match &command.progress {
        Progress::Running { doing } => format!("running: {doing}"),
        Progress::Done { .. } => "done".to_owned(),
        Progress::Failed { reason } => format!("failed: {reason}"),
    };
    let submission = format!("submitted {} by {}{reason}", moment(command.at), command.by);
    let mut text = [format!("Command {}: {}", command.id, command.what), submission, progress]
        .map(|line| one_line(&line) + "\n")
        .concat();

    let mut table = Table::new(&["JOB", "STATE", "HOST", "STARTED", "DURATION", "DESCRIPTION"]);
    for job in &status.jobs {
        // `detail` is the job's current activity or the reason for its failure, and `what` is its task.
        let description = if job.detail.is_empty() { &job.what } else { &job.detail };
        // Only steps have a host and times.
        table.row([&job.object, &job.state.to_string(), "", "", "", description].map(one_line).to_vec());
        job.steps.iter().for_each(|step| table.row(step_row(step, now)));
    }
    if !table.is_empty() {
        text.push('\n');
        table.print(columns(), &mut text);
    }
    text
}

fn step_row(step: &Step, now: i64) -> Vec<String> {
    let state = match step.end.as_ref().map(|end| &end.outcome) {
        None => "running".to_owned(),
        Some(StepOutcome::Exited(code)) => format!("exit {code}"),
        Some(StepOutcome::Signaled(signal)) => format!("signal {signal}"),
        Some(StepOutcome::TimedOut) => "timed out".to_owned(),
        Some(StepOutcome::NotRun(_)) => "not run".to_owned(),
        Some(StepOutcome::Lost) => "lost".to_owned(),
    };

    let nanoseconds = step.end.as_ref().map_or(now, |end| end.at).saturating_sub(step.began);
    let took = span(Duration::from_nanos(nanoseconds.try_into().unwrap_or(0)));
    vec![
        format!("  step {}", step.number),
        state,
        one_line(step.host.as_str()),
        moment(step.began),
        took,
        one_line(&step.what),
    ]
}
