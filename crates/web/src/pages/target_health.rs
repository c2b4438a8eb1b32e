//! The evidence on a target's page: the comparison with its peers, its I/O sizes and its changelog.

use std::collections::BTreeMap;

use coordinatool_observer_api::source_name;
use maud::{Html, html};

use super::View;
use super::cell::Cell;
use super::parts::{badge, list};
use super::tone::Tone;
use crate::metrics::ObjectKind;
use crate::site::health::TargetHealth;
use crate::site::health::peers::median;
use crate::site::health::slow::{Comparison, Measure};
use crate::site::target::{MountState, Target};
use crate::url::Url;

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

impl Row {
    /// Returns a row for a value that has no history and raises no alert.
    fn of_load(
        title: &str,
        unit: Unit,
        target: &Target,
        peers: &[&Target],
        value: impl Fn(&Target) -> Option<f64>,
    ) -> Self {
        Self {
            title: title.to_owned(),
            unit,
            own: value(target),
            peers: median(peers.iter().filter_map(|peer| value(peer))),
            usual: None,
            threshold: None,
            is_slow: false,
        }
    }

    fn has_values(&self) -> bool {
        self.own.is_some() || self.peers.is_some() || self.usual.is_some()
    }

    fn cells(&self) -> Vec<Cell> {
        let title = html! { (self.title) @if self.is_slow { " " (badge(Tone::Warning, "slow")) } };
        let values = [self.own, self.peers, self.usual, self.threshold];
        let mut cells = vec![Cell::header(title)];
        cells.extend(values.map(|value| Cell::optional_quantity(self.unit, value)));
        cells
    }
}

/// Renders the latencies and the load of a target next to those of its peers, which are the similar targets
/// of its file system. Renders nothing if the target is unmounted, or if the health rules have not run for it
/// yet.
pub(crate) fn comparison(view: &View<'_>, target: &Target) -> Html {
    if target.state == MountState::Unmounted {
        return html! {};
    }
    let Some(health) = view.site.health.targets.get(target.name()) else { return html! {} };

    let others = health.peers.members.iter().filter(|name| *name != target.name());
    let peers: Vec<&Target> = others.filter_map(|name| Some(&**view.site.targets.get(name)?)).collect();

    let rows = latency_rows(health).chain(load_rows(view, target, &peers)).filter(Row::has_values);
    let columns =
        ["Measure", "#This target", "#Median of peers", "#Usual for this target", "#Alert threshold"];
    let table = view.table("peers", "Comparison with peers", &columns).render(
        rows,
        |row| row.title.clone(),
        Row::cells,
    );

    let heat_map =
        Url::new("/heat").with("figure", target.latency_metric()).with("only", &target.file_system);
    html! {
        (table)
        p.note {
            "Peers are the other " (target.kind.name()) "s of " (target.file_system)
            " with the same type of disk"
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

fn load_rows(view: &View<'_>, target: &Target, peers: &[&Target]) -> [Row; 5] {
    let throughput = Unit::BytesPerSecond;
    [
        Row::of_load("Requests handled", Unit::PerSecond, target, peers, Target::request_rate),
        Row::of_load("Read throughput", throughput, target, peers, |target| target.known_metric("read")),
        Row::of_load("Write throughput", throughput, target, peers, |target| target.known_metric("write")),
        Row::of_load("Disk I/Os waiting", Unit::Count, target, peers, |target| waiting_ios(view, target)),
        Row::of_load("Writes waiting to be committed", Unit::Bytes, target, peers, uncommitted_bytes),
    ]
}

fn waiting_ios(view: &View<'_>, target: &Target) -> Option<f64> {
    let server =
        view.site.servers.get(&target.server).filter(|server| server.is_fresh(source_name::DISKS))?;
    Some(server.disks.latest.disks.get(target.name())?.in_flight as f64)
}

fn uncommitted_bytes(target: &Target) -> Option<f64> {
    if target.state != MountState::Mounted || target.kind != ObjectKind::Ost {
        return None;
    }
    target.facts.pending_bytes.map(|bytes| bytes as f64)
}

/// Renders the I/O size histograms, summed over `targets`.
pub(crate) fn io_sizes(targets: &[&Target]) -> Html {
    let bulk_io = targets.iter().filter_map(|target| target.facts.bulk_io.as_ref());
    let requests = bulk_io.clone().flat_map(|io| &io.request_pages);
    let disk_ios = bulk_io.flat_map(|io| &io.disk_bytes);
    html! {
        div.grid {
            (histogram("Request sizes", "On x86, 256 pages are 1 MiB.", requests, pages))
            (histogram("Disk I/O sizes", "", disk_ios, |size| bytes(size as f64)))
        }
    }
}

fn pages(count: u64) -> String {
    format!("{count} {}", if count == 1 { "page" } else { "pages" })
}

/// Renders a histogram of reads and writes. A bucket is its upper bound, its reads and its writes.
///
/// `label` formats an upper bound. Renders nothing if there are no buckets.
fn histogram<'a>(
    title: &str,
    note: &str,
    buckets: impl Iterator<Item = &'a [u64; 3]>,
    label: impl Fn(u64) -> String,
) -> Html {
    // Add up the buckets of the same size, which come from different targets.
    let mut by_size = BTreeMap::<u64, (f64, f64)>::new();
    for &[size, reads, writes] in buckets {
        let (read_sum, write_sum) = by_size.entry(size).or_default();
        *read_sum += reads as f64;
        *write_sum += writes as f64;
    }
    if by_size.is_empty() {
        return html! {};
    }

    let all_reads = by_size.values().map(|(reads, _)| reads).sum();
    let all_writes = by_size.values().map(|(_, writes)| writes).sum();
    html! {
        section.card {
            h2 { (title) }
            table.histogram {
                thead { tr { th { "Up to" } th colspan="2" { "Reads" } th colspan="2" { "Writes" } } }
                tbody {
                    @for (size, (reads, writes)) in by_size {
                        tr { th { (label(size)) } (bar(reads, all_reads)) (bar(writes, all_writes)) }
                    }
                }
            }
            p.note { "Counted since the last mount. " (note) }
        }
    }
}

fn bar(count: f64, total: f64) -> Html {
    html! {
        td { progress value=(count) max=(total.max(1.0)) aria-hidden="true" {} }
        td.number { (Unit::Count.show(count as f32)) }
    }
}

pub(crate) fn changelog(view: &View<'_>, target: &Target) -> Html {
    let Some(changelog) = target.facts.changelog.as_ref().filter(|log| !log.users.is_empty()) else {
        return html! {};
    };
    let table =
        view.table("consumers", "Changelog consumers", &["Consumer", "#Uncleared records", "#Idle for"]);
    table.render(
        changelog.backlogs(),
        |(user, _)| user.id.clone(),
        |(user, records)| {
            vec![Cell::header(&user.id), Cell::optional_count(*records), Cell::duration(user.idle_seconds)]
        },
    )
}
