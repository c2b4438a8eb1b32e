//! The page of one file system: its targets and servers, space usage and load.

use maud::{Markup, html};

use super::parts::{link, list, or_dash, usage_bar};
use super::{Page, View, servers, target};
use crate::address::Address;
use crate::metrics::{Aggregation, Kind};
use crate::site::target::{Target, space_used, total};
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
            div { dt { "Files" } dd { (Unit::Count.show(total(&targets, "files"))) } }
            div {
                dt { "Clients" }
                dd { (Unit::Count.show(Aggregation::Max.of(targets.iter().map(|target| target.metric("clients"))))) }
            }
            div { dt { "Targets" } dd { (targets.len() - osts.clone().count()) " MDT, " (osts.count()) " OST" } }
            div { dt { "MGS" } dd { (list(mgs.map(|(name, _)| link("/server", name)))) } }
            div {
                dt { "See also" }
                dd {
                    (list([("/heat", "heat maps"), ("/jobs", "jobs")].map(|(path, title)| html! {
                        a href=(Address::new(path).with("only", name)) { (title) }
                    })))
                }
            }
        }
        (view.widgets(name, &["bandwidth", "each_operation&chart=area", "used&chart=area"]))
        (target::table(view, &targets))
        (servers::table(view, |server| hosts.contains(server)))
        (target::volumes(view, &targets))
    };
    Some(Page::new(name, content))
}

/// Renders the combined space usage of the OSTs.
pub fn space(targets: &[&Target]) -> Markup {
    let osts = targets.iter().filter(|target| target.kind == Kind::Ost);
    let size = osts.clone().filter_map(|target| target.facts.size_kilobytes).sum::<f64>() * 1024.0;
    html! { (usage_bar(space_used(osts.copied()))) @if size > 0.0 { " of " (bytes(size)) } }
}

/// Describes the range of space usage from the emptiest to the fullest OST.
fn imbalance(used: impl Iterator<Item = f64> + Clone) -> Option<String> {
    let least = used.clone().reduce(f64::min)? * 100.0;
    let most = used.reduce(f64::max)? * 100.0;
    Some(format!("OSTs are {least:.0} to {most:.0} % full"))
}
