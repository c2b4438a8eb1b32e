//! The parameters of a file system: what its MGS holds, what its servers have, and where these differ.

use coordinatool_ha_model::file_system::parameters::status::{
    Method, ParameterStatus, ParametersStatus, Side,
};
use maud::{Markup, html};

use super::file_systems::link_to;
use super::{Cluster, as_of, gaps, tabbed};
use crate::address::Address;
use crate::collect::Question;
use crate::orders::{self, Scope};
use crate::pages::parts::{ask, badge, list, or_dash};
use crate::pages::{Page, View};
use crate::time::{moment, seconds};

/// So many differences are told in a row of the list.
const TOLD: usize = 2;

fn question(address: &Address) -> Question {
    Question::Parameters(address.get("name").to_owned())
}

pub fn questions(address: &Address) -> Vec<Question> {
    vec![question(address)]
}

/// Those that differ come first, then those that are set.
pub fn all(view: &View<'_>) -> Option<Page> {
    let system = view.address.get("name");
    let question = question(view.address);
    tabbed(view, &format!("Parameters of {system}"), |cluster| {
        let ParametersStatus { mut parameters, warnings, method, .. } = view.answer(&question)?;
        parameters.sort_by_key(|parameter| (parameter.differences.is_empty(), parameter.settings.is_empty()));
        let set = parameters.iter().filter(|parameter| !parameter.settings.is_empty()).count();
        let differing = parameters.iter().filter(|parameter| !parameter.differences.is_empty()).count();
        let text = |parameter: &&ParameterStatus| {
            format!("{} {}", parameter.name, parameter.description.as_ref().map_or("", |known| &known.help))
        };
        let columns = ["Parameter", "State", "Set to", "Servers have", "Default", ""];
        Ok(html! {
            (gaps(&warnings))
            section.card #summary {
                header {
                    p { (link_to(cluster, system)) @if method.is_some() { ": " (set) " set, " (differing) " with differences." } }
                    @if may_set(view) {
                        (ask(&order(cluster, system, "", "set"), html! {
                            label { "Another " input name="part" placeholder={ "osc." (system) "-*.NAME" } autocapitalize="none" required; }
                            label { "= " input name="value" size="8" autocapitalize="none" required; }
                            button { "Set…" }
                        }))
                    }
                }
            }
            (view.table("Parameters", &columns).of(&parameters, text, |parameter| row(view, cluster, parameter, method)))
            (as_of(view, &question))
        })
    })
}

fn row(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    parameter: &ParameterStatus,
    method: Option<Method>,
) -> Markup {
    let page =
        cluster.page("/configure/parameter").taking(&["name"], view.address).with("part", &parameter.name);
    let description = parameter.description.as_ref();
    html! {
        td.text { a href=(page) { (parameter.name) } @if let Some(known) = description { div.note { (known.help) } } }
        td {
            (state(parameter, method))
            @for difference in parameter.differences.iter().take(TOLD) { div.note { (difference.message) } }
            @if parameter.differences.len() > TOLD { div.note { "and " (parameter.differences.len() - TOLD) " more" } }
        }
        td {
            @if parameter.settings.is_empty() { "–" }
            @for setting in &parameter.settings {
                div { (setting.value) @if setting.name != parameter.name { div.note { "for " (setting.name) } } }
            }
        }
        td { (list(parameter.live())) }
        td { (or_dash(description.and_then(|known| known.default.as_ref()))) }
        td.orders {
            @if may_set(view) { a.button href=(page) aria-label={ "Edit " (parameter.name) } { "Edit…" } " " }
            (unset(view, cluster, parameter))
        }
    }
}

/// The parameter `part`. It is edited here and not beside the button that confirms, which does only what its dry run has said.
pub fn one(view: &View<'_>) -> Option<Page> {
    let [system, name] = ["name", "part"].map(|key| view.address.get(key));
    let question = question(view.address);
    tabbed(view, name, |cluster| {
        let ParametersStatus { parameters, warnings, method, .. } = view.answer(&question)?;
        let parameter = parameters.iter().find(|parameter| parameter.name == name);
        let parameter =
            parameter.ok_or_else(|| format!("{name} is neither in the catalog nor set for {system}"))?;
        Ok(html! {
            (gaps(&warnings))
            div.card.stack #parameter {
                p { (state(parameter, method)) @if let Some(known) = &parameter.description { (known.help) } }
                @for difference in &parameter.differences { p.warning { (difference.message) } }
                (facts(parameter))
                div.row {
                    @if may_set(view) {
                        (ask(&order(cluster, system, name, "set"), html! {
                            input name="value" value=[parameter.present()] aria-label="Value" autocapitalize="none" required;
                            button.primary { "Set…" }
                        }))
                    }
                    (unset(view, cluster, parameter))
                    a.button href=(cluster.page("/configure/parameters").with("name", system)) { "All parameters" }
                }
            }
            (tables(view, parameter))
            (as_of(view, &question))
        })
    })
}

fn facts(parameter: &ParameterStatus) -> Markup {
    html! {
        @if let Some(known) = &parameter.description {
            dl {
                div { dt { "Takes" } dd { (known.range) " " (known.unit) } }
                div { dt { "Default" } dd { (or_dash(known.default.as_ref())) } }
                div {
                    dt { "Used by" }
                    dd { @match known.side { Side::Server => "servers", Side::Client => "clients", Side::Both => "servers and clients" } }
                }
            }
        }
    }
}

fn tables(view: &View<'_>, parameter: &ParameterStatus) -> Markup {
    let settings = view.table("On the MGS", &["Name", "Value", "By conf_param as"]).short();
    let values = view.table("On the servers", &["Server", "Name", "Value"]).short();
    let changes = view.table("Changes", &["Time", "From", "To", "By", "Reason"]).short();
    html! {
        (settings.of(&parameter.settings, |one| one.name.clone(), |one| html! {
            th { (one.name) } td { (one.value) } td { (or_dash(one.conf_param.as_ref())) }
        }))
        (values.of(&parameter.values, |one| format!("{} {} {}", one.host, one.name, one.value), |one| html! {
            th { (one.host) } td.name { (one.name) } td { (one.value) }
        }))
        (changes.of(parameter.changes.iter().rev(), |one| one.by.clone(), |one| html! {
            td.name { (moment(seconds(one.at))) }
            td { (or_dash(one.setting.before.as_ref())) }
            td { (one.setting.value.as_deref().unwrap_or("not set")) }
            td { (one.by) }
            td { (or_dash(one.reason.as_ref())) }
        }))
    }
}

/// Without a method the logs of the MGS were not read.
fn state(parameter: &ParameterStatus, method: Option<Method>) -> Markup {
    match (parameter.differences.is_empty(), parameter.settings.is_empty()) {
        _ if method.is_none() => badge("plain", "not known"),
        (false, _) => badge("warning", "differs"),
        (true, false) => badge("well", "set"),
        (true, true) => badge("plain", "not set"),
    }
}

fn may_set(view: &View<'_>) -> bool {
    orders::verbs(Scope::Parameter, view.role).next().is_some()
}

fn order(cluster: &Cluster<'_>, system: &str, parameter: &str, verb: &str) -> Address {
    orders::address(cluster.at, Scope::Parameter, system, verb).with("part", parameter)
}

fn unset(view: &View<'_>, cluster: &Cluster<'_>, parameter: &ParameterStatus) -> Markup {
    let order = order(cluster, view.address.get("name"), &parameter.name, "unset");
    html! {
        @if may_set(view) && parameter.is_notable() {
            a.button href=(order) aria-label={ "Unset " (parameter.name) } { "Unset…" }
        }
    }
}
