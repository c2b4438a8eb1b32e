//! Selects the charts and tables that show an incident.

use maud::{Markup, html};

use crate::address::Address;
use crate::alerts::Fault;
use crate::events::Subsystem;
use crate::incidents::Record;
use crate::metrics::Kind;
use crate::pages::{View, failovers, logs, storage};
use crate::site::target::Target;

/// The charts begin this long before an incident, and end this long after it.
const MARGIN_SECONDS: u64 = 600;

/// Renders the evidence for the time around an incident. A time range in the URL is used instead if it
/// overlaps the incident, so that dragging in a chart zooms in.
pub fn of(view: &View<'_>, record: &Record) -> Markup {
    let end = record.ended.map_or(view.site.recorded, |ended| ended.saturating_add(MARGIN_SECONDS));
    let begin = record.began.saturating_sub(MARGIN_SECONDS);
    let address = match view.address.number::<u64>("from").zip(view.address.number::<u64>("to")) {
        Some((from, to)) if from < end && begin < to => view.address.clone(),
        _ => view.address.with("span", "").with("from", begin).with("to", end),
    };
    let view = &View { address: &address, ..*view };
    let names = std::iter::once(&record.cause.subject).chain(&record.targets);
    let target = names.filter_map(|name| view.site.targets.get(name)).next().map(|target| &**target);
    html! {
        div.grid { @for widget in widgets(record, target) { (view.widget(&widget)) } }
        @match (record.cause.fault, target) {
            (Fault::ServerDown, _) => (failovers::of_server(view, &record.cause.subject)),
            (Fault::Storage | Fault::TargetFailed | Fault::TargetStalled | Fault::TargetSlow, Some(target)) => {
                (storage::of_target(view, target))
            }
            _ => {}
        }
        @if let Some(server) = &record.cause.server { (logs::excerpt(view, server)) }
    }
}

fn widgets(record: &Record, target: Option<&Target>) -> Vec<Address> {
    let widget = |metric: &str, by: &str, only: &str| {
        Address::new("/widget").with("figure", metric).with("by", by).with("only", only)
    };
    let cause = &record.cause;
    if cause.part == Subsystem::Hsm {
        return ["hsm_queue", "hsm_ended", "hsm_oldest"]
            .map(|metric| widget(metric, "site", &cause.subject))
            .into();
    }
    let mut widgets = Vec::new();
    if let Some(target) = target {
        let (compared_with_peers, own) = match (target.kind, cause.fault) {
            (Kind::Ost, Fault::TargetFull) => ("space", "write"),
            (Kind::Ost, Fault::TargetSlow | Fault::Storage) => ("latency", "bandwidth"),
            (Kind::Ost, _) => ("requests", "bandwidth"),
            (_, Fault::TargetFull | Fault::ChangelogBacklog) => ("mdt_space", "inodes"),
            _ => ("mdt_latency", "operations"),
        };
        widgets.push(widget(compared_with_peers, "target", &target.file_system));
        widgets.push(widget(own, "site", target.name()));
    }
    widgets.extend(cause.server.iter().map(|server| widget("load", "site", server)));
    widgets
}
