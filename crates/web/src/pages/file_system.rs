//! The page of one file system: its targets and servers, space usage and load.

use maud::{Markup, html};

use super::parts::{badge, link, list, or_dash, usage_bar};
use super::{Page, View, servers, target, target_health};
use crate::address::Address;
use crate::metrics::{Aggregation, Kind};
use crate::site::target::{State, Target, inodes, round_like_df, space_used, total};
use crate::units::{Unit, bytes};

pub fn page(view: &View<'_>) -> Option<Page> {
    let name = view.address.get("name");
    let targets = view.site.file_systems().remove(name)?;
    let mgs = view
        .site
        .servers
        .iter()
        .filter(|(_, server)| server.is_fresh("targets") && server.mgs_of.iter().any(|one| one == name));
    let hosts: std::collections::BTreeSet<_> = targets.iter().map(|target| &*target.server).collect();
    let osts = targets.iter().filter(|target| target.kind == Kind::Ost);
    let content = html! {
        (view.alerts_about(|alert| alert.file_systems.contains(name)))
        dl.card {
            div { dt { "Space used" } dd { (space(&targets)) } }
            div { dt { "Projected full" } dd { (target::forecast(view, &targets)) } }
            div {
                dt { "Imbalance" } dd { (or_dash(imbalance(osts.clone().filter_map(|target| target.space_used())))) }
            }
            div { dt { "Files" } dd { (sum(&targets, "files")) } }
            div { dt { "Inodes used" } dd { (inode_usage(&targets)) } }
            div { dt { "Read" } dd { (sum(&targets, "read")) } }
            div { dt { "Write" } dd { (sum(&targets, "write")) } }
            div {
                dt { "Clients" }
                dd { (Unit::Count.show(Aggregation::Max.of(targets.iter().map(|target| target.metric("clients"))))) }
            }
            div { dt { "Targets" } dd { (targets.len() - osts.clone().count()) " MDT, " (osts.count()) " OST" } }
            div { dt { "MGS" } dd { (list(mgs.map(|(name, _)| link("/server", name)))) } }
            div {
                dt { "See also" }
                dd {
                    (list([("/heat", "heat maps"), ("/jobs", "jobs"), ("/quotas", "quotas")].map(|(path, title)| html! {
                        a href=(Address::new(path).with("only", name)) { (title) }
                    })))
                }
            }
        }
        (view.widgets(name, &["bandwidth", "each_operation&chart=area", "used&chart=area"]))
        (target::table(view, &targets))
        (servers::table(view, |server| hosts.contains(server)))
        (target_health::io_sizes(&targets))
        (target::volumes(view, &targets))
    };
    Some(Page::new(name, content))
}

/// Renders the combined space usage of the OSTs.
pub fn space(targets: &[&Target]) -> Markup {
    let osts = targets.iter().filter(|target| target.kind == Kind::Ost);
    let size = osts.clone().filter_map(|target| target.facts.size_kilobytes).sum::<f64>() * 1024.0;
    let Some(used) = space_used(osts.clone().copied()) else { return usage_bar(None) };
    html! {
        (usage_bar(Some(round_like_df(used)))) " of " (bytes(size))
        (partial(osts.copied(), Target::space_used))
    }
}

fn inode_usage(targets: &[&Target]) -> Markup {
    let Some((used, all)) = inodes(targets) else { return usage_bar(None) };
    html! {
        (usage_bar(Some(round_like_df(used / all)))) " of " (Unit::Count.show(all as f32))
        (partial(targets.iter().copied(), Target::inodes_used))
    }
}

/// Renders the sum of a metric over the targets that have this metric.
pub fn sum(targets: &[&Target], metric: &str) -> Markup {
    let total = total(targets, metric);
    let definition = Kind::ALL.into_iter().find_map(|kind| Some((kind, kind.column(metric)?)));
    let Some((kind, column)) = definition.filter(|_| !total.is_nan()) else { return html! { "–" } };
    let summed = targets.iter().copied().filter(|target| target.kind == kind);
    html! { (kind.metrics()[column].unit.show(total)) (partial(summed, |target| target.known_metric(metric))) }
}

/// Marks a sum as partial unless all its targets have a current value.
fn partial<'a>(
    targets: impl Iterator<Item = &'a Target> + Clone,
    value: impl Fn(&Target) -> Option<f64>,
) -> Markup {
    let all = targets.clone().count();
    let current = targets.filter(|target| target.state == State::Mounted && value(target).is_some()).count();
    html! {
        @if current < all {
            br; span title={ "Only " (current) " of " (all) " targets have current data." } {
                (badge("warning", format!("partial: {current} of {all} targets")))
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
