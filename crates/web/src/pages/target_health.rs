//! The evidence on a target's page: the comparison with its peers, its I/O sizes and its changelog.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::View;
use super::parts::{badge, list, or_dash};
use crate::address::Address;
use crate::metrics::Kind;
use crate::site::health::TargetHealth;
use crate::site::health::peers::median;
use crate::site::health::slow::{Comparison, Measure};
use crate::site::target::{State, Target};
use crate::time::span;
use crate::units::{Unit, bytes};

/// One row of the comparison with the peers.
struct Row {
    title: String,
    unit: Unit,
    own: Option<f64>,
    peers: Option<f64>,
    usual: Option<f64>,
    threshold: Option<f64>,
    is_slow: bool,
}

pub fn comparison(view: &View<'_>, target: &Target) -> Markup {
    let health = view.site.health.targets.get(target.name());
    let Some(health) = health.filter(|_| target.state != State::Unmounted) else { return html! {} };
    let others = health.peers.members.iter().filter(|name| *name != target.name());
    let peers: Vec<&Target> = others.filter_map(|name| Some(&**view.site.targets.get(name)?)).collect();
    let rows = latency_rows(health).chain(load_rows(view, target, &peers));
    let rows = rows.filter(|row| row.own.or(row.peers).or(row.usual).is_some());
    let columns =
        ["Measure", "#This target", "#Median of peers", "#Usual for this target", "#Alert threshold"];
    let heat_map =
        Address::new("/heat").with("figure", target.latency_metric()).with("only", &target.file_system);
    html! {
        (view.table("Comparison with peers", &columns).of(rows, |row| row.title.clone(), |row| html! {
            th { (row.title) @if row.is_slow { " " (badge("warning", "slow")) } }
            @for value in [row.own, row.peers, row.usual, row.threshold] {
                td.number { (or_dash(value.map(|value| row.unit.show(value as f32)))) }
            }
        }))
        p.note {
            "Peers are the other " (target.kind.name()) "s of " (target.file_system) " with the same type of disk"
            @if !health.peers.pools.is_empty() { " and the same pools (" (list(&health.peers.pools)) ")" }
            ". This target has " (peers.len()) ". "
            a.button href=(heat_map) { "Compare over time" }
        }
    }
}

fn latency_rows(health: &TargetHealth) -> impl Iterator<Item = Row> {
    Measure::ALL.into_iter().map(|measure| {
        let check = health.latency(measure);
        let own = check.current().map(|current| current.latency);
        Row {
            title: format!("Time per {}", measure.noun()),
            unit: Unit::Microseconds,
            own,
            peers: health.peers.latency(measure, own),
            usual: check.usual(),
            threshold: check.current().and_then(Comparison::threshold),
            is_slow: check.slow().is_some(),
        }
    })
}

fn load_rows(view: &View<'_>, target: &Target, peers: &[&Target]) -> Vec<Row> {
    let row = |title: &str, unit, value: &dyn Fn(&Target) -> Option<f64>| Row {
        title: title.to_owned(),
        unit,
        own: value(target),
        peers: median(peers.iter().filter_map(|peer| value(peer))),
        usual: None,
        threshold: None,
        is_slow: false,
    };
    let in_flight = |target: &Target| {
        let server = view.site.servers.get(&target.server).filter(|server| server.is_fresh("disks"))?;
        Some(server.disks.latest.disks.get(target.name())?.in_flight as f64)
    };
    let pending = |target: &Target| {
        Some(
            target
                .facts
                .pending_bytes
                .filter(|_| target.state == State::Mounted && target.kind == Kind::Ost)? as f64,
        )
    };
    vec![
        row("Requests handled", Unit::PerSecond, &Target::request_rate),
        row("Read throughput", Unit::BytesPerSecond, &|target| target.known_metric("read")),
        row("Write throughput", Unit::BytesPerSecond, &|target| target.known_metric("write")),
        row("Disk I/Os waiting", Unit::Count, &in_flight),
        row("Writes waiting to be committed", Unit::Bytes, &pending),
    ]
}

/// Renders the I/O size histograms, summed over `targets`.
pub fn io_sizes(targets: &[&Target]) -> Markup {
    let all = targets.iter().filter_map(|target| target.facts.bulk_io.as_ref());
    let pages = |count| format!("{count} {}", if count == 1 { "page" } else { "pages" });
    html! {
        div.grid {
            (histogram("Request sizes", "On x86, 256 pages are 1 MiB.", all.clone().flat_map(|io| &io.request_pages), pages))
            (histogram("Disk I/O sizes", "", all.flat_map(|io| &io.disk_bytes), |size| bytes(size as f64)))
        }
    }
}

fn histogram<'a>(
    title: &str,
    note: &str,
    buckets: impl Iterator<Item = &'a [u64; 3]>,
    label: impl Fn(u64) -> String,
) -> Markup {
    let mut counts = BTreeMap::<u64, [f64; 2]>::new();
    for &[size, reads, writes] in buckets {
        let sums = counts.entry(size).or_default();
        *sums = [sums[0] + reads as f64, sums[1] + writes as f64];
    }
    if counts.is_empty() {
        return html! {};
    }
    let totals = [0, 1].map(|column| counts.values().map(|sums| sums[column]).sum::<f64>());
    html! {
        section.card {
            h2 { (title) }
            table.histogram {
                thead { tr { th { "Up to" } th colspan="2" { "Reads" } th colspan="2" { "Writes" } } }
                tbody {
                    @for (size, sums) in counts {
                        tr {
                            th { (label(size)) }
                            @for (count, total) in sums.into_iter().zip(totals) {
                                td { progress value=(count) max=(total.max(1.0)) aria-hidden="true" {} }
                                td.number { (Unit::Count.show(count as f32)) }
                            }
                        }
                    }
                }
            }
            p.note { "Counted since the last mount. " (note) }
        }
    }
}

pub fn changelog(view: &View<'_>, target: &Target) -> Markup {
    let Some(changelog) = target.facts.changelog.as_ref().filter(|log| !log.users.is_empty()) else {
        return html! {};
    };
    let table = view.table("Changelog consumers", &["Consumer", "#Uncleared records", "#Idle for"]);
    table.of(
        changelog.backlogs(),
        |(user, _)| user.id.clone(),
        |(user, records)| {
            html! {
                th { (user.id) }
                td.number { (or_dash(*records)) }
                td.number { (or_dash(user.idle_seconds.map(span))) }
            }
        },
    )
}
