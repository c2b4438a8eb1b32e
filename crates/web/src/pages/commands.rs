//! The list of manager commands, and the page with the jobs and steps of one command.

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::jobs::status::{Control, JobState, JobStatus, JobsStatus, Step};
use coordinatool_ha_api::ocf::Outcome;
use maud::{Html, html};
use serde::Deserialize;

use super::cell::Cell;
use super::parts::{badge, fact, lines, link, or_dash, query_error, stale_warning};
use super::table::Table;
use super::tone::Tone;
use super::{Page, View};
use crate::actions::ActionScope;
use crate::collect::Query;
use crate::time::{format_time, now, seconds};
use crate::url::Url;

pub(crate) const COLUMNS: [&str; 5] = ["Time", "Command", "User", "Reason", "Result"];

pub(crate) fn all(view: &View<'_>) -> Option<Page> {
    let content = html! {
        @for manager in view.site.managers.values() { (stale_warning(&manager.connection)) }
        (table(view, view.table("commands", "Recent commands", &COLUMNS)))
    };
    Some(Page::new("Commands", content))
}

/// Renders the commands of all managers: running commands first, then the others, newest first.
pub(crate) fn table(view: &View<'_>, table: Table<'_>) -> Html {
    let clusters = view.site.clusters();
    let mut rows: Vec<_> = clusters
        .flat_map(|(address, status)| status.commands.iter().map(move |command| (address, command)))
        .collect();
    rows.sort_by_key(|(_, command)| {
        std::cmp::Reverse((matches!(command.progress, Progress::Running { .. }), command.at))
    });

    table.render(
        rows,
        |(_, command)| format!("{} {}", command.what, command.by),
        |(address, command)| {
            vec![
                Cell::time(seconds(command.at)),
                Cell::header(html! { a href=(Url::of_command(address, command.id)) { (command.what) } }),
                Cell::plain(&command.by),
                Cell::plain(or_dash(command.reason.as_ref())),
                Cell::text(progress(&command.progress)),
            ]
        },
    )
}

pub(crate) fn progress(progress: &Progress) -> Html {
    match progress {
        Progress::Running { doing } => html! { (badge(Tone::Warning, "in progress")) (doing) },
        Progress::Done { result } => {
            html! { (badge(Tone::Ok, "done")) @if Progress::has_details(result) { (result) } }
        }
        Progress::Failed { reason } => html! { (badge(Tone::Failed, "failed")) (reason) },
    }
}

/// Returns the queries for the jobs of the command `id`, and for the output of `step` if the URL has that
/// parameter.
pub(crate) fn queries(url: &Url) -> Vec<Query> {
    let Some(command) = url.number("id") else { return Vec::new() };
    let output = url.number("step").map(|step| Query::Output { command, step });
    std::iter::once(Query::Jobs(command)).chain(output).collect()
}

/// Renders the page of the command `id` in the URL, with the output of its `step` if the URL has one. Returns
/// `None` if the manager is unknown or the URL has no valid id.
pub(crate) fn one(view: &View<'_>) -> Option<Page> {
    let (address, manager) = view.site.manager(view.url)?;
    let id = view.url.number("id")?;
    let status: JobsStatus = match view.parsed_reply(&Query::Jobs(id)) {
        Ok(status) => status,
        Err(error) => return Some(Page::new(format!("Command {id}"), query_error(view, &error))),
    };

    let JobsStatus { command, control, jobs } = &status;
    // A cancelled command keeps running until its steps have been killed.
    let is_cancelling =
        *control == Control::Cancelled && matches!(command.progress, Progress::Running { .. });
    let content = html! {
        (stale_warning(&manager.connection))
        section.card #command {
            header {
                p role="status" {
                    @if is_cancelling { (badge(Tone::Warning, "cancelling")) }
                    (progress(&command.progress))
                }
                div {
                    @let verbs = available_verbs(&status);
                    (view.action_buttons(address, ActionScope::Command, &id.to_string(), verbs))
                }
            }
        }
        (facts(&status))
        @if !jobs.is_empty() { (jobs_table(view, jobs)) }
        @if let Some(number) = view.url.number("step") { (step_output(view, &status, number)) }
    };
    Some(Page::new(format!("Command {id}: {}", command.what), content))
}

fn facts(JobsStatus { command, jobs, .. }: &JobsStatus) -> Html {
    let done = jobs.iter().filter(|job| job.state == JobState::Done).count();
    let completion = html! {
        progress value=(done) max=(jobs.len()) aria-hidden="true" {} " " (done) " of " (jobs.len())
    };
    html! {
        dl.card {
            (fact("Submitted", format_time(seconds(command.at))))
            (fact("User", &command.by))
            (fact("Reason", or_dash(command.reason.as_ref())))
            @if !jobs.is_empty() { (fact("Jobs completed", completion)) }
        }
    }
}

/// Returns the verbs that apply to the command in its current state.
fn available_verbs(status: &JobsStatus) -> &'static [&'static str] {
    match (&status.command.progress, status.control) {
        _ if status.jobs.is_empty() => &[],
        (Progress::Running { .. }, Control::Active) => &["pause", "cancel"],
        (Progress::Running { .. }, Control::Paused) => &["resume", "cancel"],
        (Progress::Failed { .. }, _) => &["retry"],
        (Progress::Running { .. }, Control::Cancelled) | (Progress::Done { .. }, _) => &[],
    }
}

/// Renders one row per job, each followed by the rows of its steps. Failed jobs come first; otherwise jobs
/// are sorted by stage.
fn jobs_table(view: &View<'_>, jobs: &[JobStatus]) -> Html {
    let mut jobs: Vec<_> = jobs.iter().collect();
    jobs.sort_by_key(|job| (job.state != JobState::Failed, job.stage));
    let rows = jobs
        .into_iter()
        .flat_map(|job| std::iter::once(None).chain(job.steps.iter().map(Some)).map(move |step| (job, step)));
    let text = |(job, _): &(&JobStatus, _)| {
        let hosts: Vec<_> = job.steps.iter().map(|step| step.host.as_str()).collect();
        format!("{} {} {} {}", job.object, job.what, job.state, hosts.join(" "))
    };
    let columns = ["Job or step", "State", "Host", "#Exit code", "Started", "#Duration", ""];
    view.table("steps", "Jobs and steps", &columns).render(rows, text, |(job, step)| match step {
        Some(step) => step_row(view, step),
        None => job_row(job),
    })
}

fn job_row(job: &JobStatus) -> Vec<Cell> {
    let tone = match job.state {
        JobState::Pending => Tone::Plain,
        JobState::Running => Tone::Warning,
        JobState::Done => Tone::Ok,
        JobState::Failed => Tone::Failed,
    };
    vec![
        Cell::text(html! { b { (job.object) } " " (job.what) }),
        Cell::spanning(6, html! { (badge(tone, job.state.to_string())) (job.detail) }),
    ]
}

/// Returns the cells of one step. The duration of a running step is the time so far. A step that has ended
/// without an exit code shows its outcome in that column.
fn step_row(view: &View<'_>, step: &Step) -> Vec<Cell> {
    let state = match &step.end {
        None => badge(Tone::Warning, "running"),
        Some(end) if end.outcome.succeeded() => badge(Tone::Ok, "done"),
        Some(end) => html! { (badge(Tone::Failed, "failed")) (end.reason) },
    };
    let exit_code = match step.end.as_ref().map(|end| &end.outcome) {
        Some(Outcome::Exited(code)) => Cell::number(Some(f64::from(*code)), code),
        other => Cell::number(None, or_dash(other.map(ToString::to_string))),
    };
    let began = seconds(step.began);
    let ended = step.end.as_ref().map_or_else(now, |end| seconds(end.at));
    let output_url = view.url.with("step", step.number);

    vec![
        Cell::indented_text(&step.what),
        Cell::plain(state),
        Cell::plain(link("/server", step.host.as_str())),
        exit_code,
        Cell::time(began),
        Cell::duration(ended.saturating_sub(began)),
        Cell::actions(html! {
            a.button href={ (output_url) "#output" } aria-label={ "Output of step " (step.number) } {
                "Output"
            }
        }),
    ]
}

fn step_output(view: &View<'_>, status: &JobsStatus, number: u32) -> Html {
    #[derive(Deserialize)]
    struct Printed {
        output: String,
    }
    let step = status.jobs.iter().flat_map(|job| &job.steps).find(|step| step.number == number);
    html! {
        section.card #output {
            header {
                h2 { "Output of step " (number) @if let Some(step) = step { " on " (step.host) } }
                a.button href=(view.url.with("step", "")) { "Close" }
            }
            @match view.parsed_reply(&Query::Output { command: status.command.id.0, step: number }) {
                Ok(Printed { output }) if output.is_empty() => p.note { "This step has no output." },
                Ok(Printed { output }) => (lines(&apply_overstrikes(&output))),
                Err(why) => p.critical { (why) },
            }
        }
    }
}

/// Applies backspaces and carriage returns as a terminal would. `mke2fs` and `e2fsck` use them to update
/// progress counters.
fn apply_overstrikes(text: &str) -> String {
    let mut left = String::new();
    for c in text.replace("\r\n", "\n").chars() {
        match c {
            '\u{8}' if left.ends_with('\n') => {}
            '\u{8}' => drop(left.pop()),
            '\r' => left.truncate(left.rfind('\n').map_or(0, |end| end + 1)),
            _ => left.push(c),
        }
    }
    left
}

#[cfg(test)]
mod tests {
    #[test]
    fn progress_counters_collapse_to_their_final_state() {
        for (printed, left) in [
            ("tables: 0/8\x08\x08\x08   \x08\x08\x08done\n", "tables: done\n"),
            ("a\n10 %\r20 %\r\nb", "a\n20 %\nb"),
            ("\x08ä\x08b\n\x08c", "b\nc"),
        ] {
            assert_eq!(super::apply_overstrikes(printed), left);
        }
    }
}
