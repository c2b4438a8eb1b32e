//! The page of one file system: its targets and servers, space usage and load.

use std::collections::BTreeSet;

use coordinatool_observer_api::source_name;
use maud::{Html, html};

use super::parts::{DASH, badge, fact, link, list, or_dash, usage_bar};
use super::tone::Tone;
use super::{Page, View, dashboard, servers, target, target_health};
use crate::metrics::{Aggregation, ObjectKind};
use crate::site::target::{MountState, Target, inodes, round_like_df, space_used, total};
use crate::units::{Unit, bytes};
use crate::url::Url;

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let name = view.url.get("name");
    let targets = view.site.file_systems().remove(name)?;
    let hosts: BTreeSet<_> = targets.iter().map(|target| &*target.server).collect();

    let content = html! {
        (view.alerts_about(|alert| alert.file_systems.contains(name)))
        (summary(view, name, &targets))
        (dashboard::Findings::of(view.site, name).summary(view))
        (view.widgets(name, &["bandwidth", "each_operation&chart=area", "used&chart=area"]))
        (target::table(view, &targets))
        (servers::table(view, |server| hosts.contains(server)))
        (target_health::io_sizes(&targets))
        (target::volumes(view, &targets))
    };
    Some(Page::new(name, content))
}

fn summary(view: &View<'_>, name: &str, targets: &[&Target]) -> Html {
    let osts: Vec<_> = targets.iter().filter(|target| target.kind == ObjectKind::Ost).collect();
    // A client connects to every MDT, so the MDTs' counts must not be added up.
    let clients = Aggregation::Max.of(targets.iter().map(|target| target.metric("clients")));
    let related_pages = [("/heat", "heat maps"), ("/jobs", "jobs"), ("/quotas", "quotas")]
        .map(|(path, title)| html! { a href=(Url::new(path).with("only", name)) { (title) } });

    html! {
        dl.card {
            (fact("Space used", space(targets)))
            (fact("Projected full", target::forecast(view, targets)))
            (fact("Imbalance", or_dash(imbalance(osts.iter().filter_map(|ost| ost.space_used())))))
            (fact("Files", sum(targets, "files")))
            (fact("Inodes used", inode_usage(targets)))
            (fact("Read", sum(targets, "read")))
            (fact("Write", sum(targets, "write")))
            (fact("Clients", Unit::Count.show(clients)))
            (fact("Targets", format!("{} MDT, {} OST", targets.len() - osts.len(), osts.len())))
            (fact("MGS", mgs_servers(view, name)))
            (fact("See also", list(related_pages)))
        }
    }
}

fn mgs_servers(view: &View<'_>, file_system: &str) -> Html {
    let servers = view.site.servers.iter().filter(|(_, server)| {
        server.is_fresh(source_name::TARGETS) && server.mgs_of.iter().any(|served| served == file_system)
    });
    list(servers.map(|(name, _)| link("/server", name)))
}

/// Renders the combined space usage of the OSTs.
pub(crate) fn space(targets: &[&Target]) -> Html {
    let osts = targets.iter().filter(|target| target.kind == ObjectKind::Ost);
    let size =
        osts.clone().filter_map(|target| Some(target.facts.size_kilobytes? as f64)).sum::<f64>() * 1024.0;
    let Some(used) = space_used(osts.clone().copied()) else { return usage_bar(None) };
    html! {
        (usage_bar(Some(round_like_df(used)))) " of " (bytes(size))
        (partial(osts.copied(), Target::space_used))
    }
}

fn inode_usage(targets: &[&Target]) -> Html {
    let Some((used, all)) = inodes(targets) else { return usage_bar(None) };
    html! {
        (usage_bar(Some(round_like_df(used / all)))) " of " (Unit::Count.show(all as f32))
        (partial(targets.iter().copied(), Target::inodes_used))
    }
}

/// Renders the sum of a metric over the targets that have this metric.
pub(crate) fn sum(targets: &[&Target], metric: &str) -> Html {
    let total = total(targets, metric);
    if total.is_nan() {
        return html! { (DASH) };
    }
    let definition = ObjectKind::ALL.into_iter().find_map(|kind| Some((kind, kind.column(metric)?)));
    let Some((kind, column)) = definition else { return html! { (DASH) } };

    let summed = targets.iter().copied().filter(|target| target.kind == kind);
    html! {
        (kind.metrics()[column].unit.show(total))
        (partial(summed, |target| target.known_metric(metric)))
    }
}

/// Marks a sum as partial unless all its targets have a current value.
fn partial<'a>(
    targets: impl Iterator<Item = &'a Target> + Clone,
    value: impl Fn(&Target) -> Option<f64>,
) -> Html {
    let all = targets.clone().count();
    let current =
        targets.filter(|target| target.state == MountState::Mounted && value(target).is_some()).count();
    html! {
        @if current < all {
            br; span title={ "Only " (current) " of " (all) " targets have current data." } {
                (badge(Tone::Warning, format!("partial: {current} of {all} targets")))
            }
        }
    }
}

/// Describes the range of space usage from the emptiest to the fullest OST.
fn imbalance(used: impl Iterator<Item = f64> + Clone) -> Option<String> {
    let least = used.clone().reduce(f64::min)? * 100.0;
    let most = used.reduce(f64::max)? * 100.0;
    Some(format!("OSTs are {least:.0} to {most:.0} % full"))
}
