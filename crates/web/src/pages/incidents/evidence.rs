//! Selects the charts and tables that show an incident.

use maud::{Html, html};

use crate::alerts::Fault;
use crate::events::Subsystem;
use crate::incidents::IncidentRecord;
use crate::metrics::ObjectKind;
use crate::pages::{self, View, failovers, hsm, logs, storage, target_health};
use crate::site::target::Target;
use crate::time;
use crate::url::Url;

/// The charts begin this long before an incident, and end this long after it.
const MARGIN_SECONDS: u64 = 600;

/// Renders the evidence for the time around an incident.
pub(crate) fn of(view: &View<'_>, record: &IncidentRecord) -> Html {
    let url = view.url.with_parameters_from(time::RANGE_PARAMETERS, &time_range(view, record));
    let view = &View { url: &url, ..*view };

    // The charts show the target that the cause is about, or else the first affected one.
    let mut names = std::iter::once(&record.cause.subject).chain(&record.targets);
    let target = names.find_map(|name| view.site.targets.get(name)).map(|target| &**target);

    html! {
        div.grid { @for widget in widgets(record, target) { (view.widget(&widget)) } }
        @if record.ended.is_none() { (current_state(view, record, target)) }
        @match (record.cause.fault, target) {
            (Fault::ServerDown, _) => (failovers::of_server(view, &record.cause.subject)),
            (fault, Some(target)) if can_be_caused_by_jobs(fault) => {
                (view.top_of_target(target.name()))
            }
            _ => {}
        }
        @if let Some(server) = &record.cause.server { (logs::excerpt(view, server)) }
    }
}

fn can_be_caused_by_jobs(fault: Fault) -> bool {
    matches!(fault, Fault::JobStorm | Fault::TargetSlow | Fault::FileSystemSlow | Fault::TargetFull)
}

fn can_involve_disks(fault: Fault) -> bool {
    use Fault::*;
    matches!(fault, Storage | IoErrors | TargetFailed | TargetStalled | TargetSlow)
}

/// Returns a URL whose parameters select the time around an incident. The range of the current URL is kept if
/// it overlaps the incident, so that dragging in a chart zooms in.
fn time_range(view: &View<'_>, record: &IncidentRecord) -> Url {
    let begin = record.began.saturating_sub(MARGIN_SECONDS);
    let end = record.ended.map_or(view.site.recorded, |ended| ended.saturating_add(MARGIN_SECONDS));
    let chosen = time::range(view.url, view.site.recorded);

    if time::is_fixed(view.url) && chosen.start < end && begin < chosen.end {
        view.url.clone()
    } else if record.ended.is_some() {
        record.url().with("from", begin).with("to", end)
    } else {
        record.url().with("span", format!("{}m", end.saturating_sub(begin).div_ceil(60)))
    }
}

/// Renders the tables that have no history, and are therefore evidence only while the incident lasts.
fn current_state(view: &View<'_>, record: &IncidentRecord, target: Option<&Target>) -> Html {
    match (record.cause.fault, target) {
        (fault, _) if fault.is_of_policy_engine() => pages::data::rules_and_runs(view, &record.cause.subject),
        _ if record.cause.subsystem == Subsystem::Hsm => hsm::queues_and_movers(view, &record.cause.subject),
        (_, None) | (Fault::JobStorm, _) => Html::default(),
        (fault, Some(target)) if can_involve_disks(fault) => html! {
            (target_health::comparison(view, target)) (storage::of_target(view, target))
        },
        (Fault::ChangelogBacklog, Some(target)) => target_health::changelog(view, target),
        (_, Some(_)) => {
            let known = record.targets.iter().filter_map(|name| view.site.targets.get(name));
            pages::target::table(view, &known.map(|target| &**target).collect::<Vec<_>>())
        }
    }
}

/// Returns the URLs of the charts that show an incident. An HSM incident gets the charts of the queue. Any
/// other gets two charts for its `target`, and the load of its server, as far as these are known.
fn widgets(record: &IncidentRecord, target: Option<&Target>) -> Vec<Url> {
    let cause = &record.cause;
    if cause.subsystem == Subsystem::Hsm {
        let metrics = ["hsm_queue", "hsm_ended", "hsm_oldest"];
        return metrics.map(|metric| widget(metric, "site", &cause.subject)).into();
    }

    let mut widgets = Vec::new();
    if let Some(target) = target {
        let (metric_with_peers, metric_alone) = match (target.kind, cause.fault) {
            (ObjectKind::Ost, Fault::TargetFull | Fault::TargetImbalance) => ("space", "write"),
            (
                ObjectKind::Ost,
                Fault::TargetSlow
                | Fault::FileSystemSlow
                | Fault::ProbeSlow
                | Fault::Storage
                | Fault::IoErrors,
            ) => ("latency", "bandwidth"),
            (ObjectKind::Ost, _) => ("requests", "bandwidth"),
            (_, Fault::TargetFull | Fault::ChangelogBacklog) => ("mdt_space", "inodes"),
            _ => ("mdt_latency", "operations"),
        };
        widgets.push(widget(metric_with_peers, "target", &target.file_system).with("include", target.name()));
        widgets.push(widget(metric_alone, "site", target.name()));
    }
    if let Some(server) = &cause.server {
        widgets.push(widget("load", "site", server));
    }
    widgets
}

/// Returns the URL of a chart of `metric` for the objects in `only`. The grouping `site` combines them in one
/// series, and `target` shows each target separately.
fn widget(metric: &str, grouping: &str, only: &str) -> Url {
    Url::new("/widget").with("figure", metric).with("by", grouping).with("only", only)
}
