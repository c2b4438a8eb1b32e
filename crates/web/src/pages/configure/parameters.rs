//! The parameters of a file system: the settings on the MGS, the current values on the servers, and their
//! differences.

use coordinatool_ha_model::file_system::parameters::status::{
    Method, ParameterStatus, ParametersStatus, Side,
};
use maud::{Markup, html};

use super::file_systems::link_to;
use super::{Cluster, incomplete_data_warnings, query_time_note, tabbed};
use crate::actions::{self, Scope};
use crate::address::Address;
use crate::collect::Query;
use crate::natural_order::NaturalKey;
use crate::pages::parts::{badge, get_form, list, or_dash};
use crate::pages::{Page, View};
use crate::time::{format_time, seconds};

/// Maximum number of differences that one row of the list shows.
const MAX_DIFFERENCES_SHOWN: usize = 2;

fn query(address: &Address) -> Query {
    Query::Parameters(address.get("name").to_owned())
}

pub fn queries(address: &Address) -> Vec<Query> {
    vec![query(address)]
}

/// Renders the parameter list. Parameters whose live value differs from their setting come first, followed by
/// the others that are set.
pub fn all(view: &View<'_>) -> Option<Page> {
    let system = view.address.get("name");
    let query = query(view.address);
    tabbed(view, &format!("Parameters of {system}"), |cluster| {
        let ParametersStatus { mut parameters, warnings, method, .. } = view.parsed_reply(&query)?;
        parameters.sort_by_key(|parameter| (parameter.differences.is_empty(), parameter.settings.is_empty()));
        let set = parameters.iter().filter(|parameter| !parameter.settings.is_empty()).count();
        let differing = parameters.iter().filter(|parameter| !parameter.differences.is_empty()).count();
        let text = |parameter: &&ParameterStatus| {
            format!("{} {}", parameter.name, parameter.description.as_ref().map_or("", |known| &known.help))
        };
        let columns = ["Parameter", "State", "Setting on the MGS", "Values on servers", "Default", ""];
        Ok(html! {
            (incomplete_data_warnings(&warnings))
            section.card #summary {
                header {
                    p { (link_to(cluster, system)) @if method.is_some() { ": " (set) " set, " (differing) " with differences." } }
                    @if may_set(view) {
                        (get_form(&action(cluster, system, "", "set"), html! {
                            label { "Other parameter " input name="part" placeholder={ "osc." (system) "-*.NAME" } autocapitalize="none" required; }
                            label { "= " input name="value" size="8" autocapitalize="none" required; }
                            button { "Set…" }
                        }))
                    }
                }
            }
            (view.table("Parameters", &columns).of(&parameters, text, |parameter| row(view, cluster, parameter, method)))
            (query_time_note(view, &query))
        })
    })
}

fn row(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    parameter: &ParameterStatus,
    method: Option<Method>,
) -> Markup {
    let page = cluster
        .page("/configure/parameter")
        .with_parameters_from(&["name"], view.address)
        .with("part", &parameter.name);
    let description = parameter.description.as_ref();
    html! {
        td.text { a href=(page) { (parameter.name) } @if let Some(known) = description { div.note { (known.help) } } }
        td {
            (state(parameter, method))
            @for difference in parameter.differences.iter().take(MAX_DIFFERENCES_SHOWN) { div.note { (difference.message) } }
            @if parameter.differences.len() > MAX_DIFFERENCES_SHOWN { div.note { "and " (parameter.differences.len() - MAX_DIFFERENCES_SHOWN) " more" } }
        }
        td {
            @if parameter.settings.is_empty() { "–" }
            @for setting in &parameter.settings {
                div { (setting.value) @if setting.name != parameter.name { div.note { "for " (setting.name) } } }
            }
        }
        td { (list(parameter.live())) }
        td { (or_dash(description.and_then(|known| known.default.as_ref()))) }
        td.actions {
            @if may_set(view) { a.button href=(page) aria-label={ "Edit " (parameter.name) } { "Edit…" } " " }
            (unset(view, cluster, parameter))
        }
    }
}

/// Renders the parameter named by `part` in the URL. The value is edited here and not on the confirmation
/// page, so that Confirm applies exactly the value that the dry run checked.
pub fn one(view: &View<'_>) -> Option<Page> {
    let [system, name] = ["name", "part"].map(|key| view.address.get(key));
    let query = query(view.address);
    tabbed(view, name, |cluster| {
        let ParametersStatus { parameters, warnings, method, .. } = view.parsed_reply(&query)?;
        let parameter = parameters.iter().find(|parameter| parameter.name == name);
        let parameter = parameter.ok_or_else(|| {
            format!("the parameter {name} is not in the parameter catalog and is not set for {system}")
        })?;
        Ok(html! {
            (incomplete_data_warnings(&warnings))
            div.card.stack #parameter {
                p { (state(parameter, method)) @if let Some(known) = &parameter.description { (known.help) } }
                @for difference in &parameter.differences { p.warning { (difference.message) } }
                (facts(parameter))
                div.row {
                    @if may_set(view) {
                        (get_form(&action(cluster, system, name, "set"), html! {
                            input name="value" value=[parameter.present()] aria-label="Value" autocapitalize="none" required;
                            button.primary { "Set…" }
                        }))
                    }
                    (unset(view, cluster, parameter))
                    a.button href=(cluster.page("/configure/parameters").with("name", system)) { "All parameters" }
                }
            }
            (tables(view, parameter))
            (query_time_note(view, &query))
        })
    })
}

fn facts(parameter: &ParameterStatus) -> Markup {
    html! {
        @if let Some(known) = &parameter.description {
            dl {
                div { dt { "Valid values" } dd { (known.range) " " (known.unit) } }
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
    let settings = view.table("Settings on the MGS", &["Name", "Value", "Name in conf_param"]).short();
    let values = view.table("Values on the servers", &["Server", "Name", "Value"]).short();
    let mut by_host: Vec<_> = parameter.values.iter().collect();
    by_host.sort_by_cached_key(|one| NaturalKey::of(one.host.as_str()));
    let changes = view.table("Changes", &["Time", "Old value", "New value", "User", "Reason"]).short();
    html! {
        (settings.of(&parameter.settings, |one| one.name.clone(), |one| html! {
            th { (one.name) } td { (one.value) } td { (or_dash(one.conf_param.as_ref())) }
        }))
        (values.of(by_host, |one| format!("{} {} {}", one.host, one.name, one.value), |one| html! {
            th { (one.host) } td.name { (one.name) } td { (one.value) }
        }))
        (changes.of(parameter.changes.iter().rev(), |one| one.by.clone(), |one| html! {
            td.name { (format_time(seconds(one.at))) }
            td { (or_dash(one.setting.before.as_ref())) }
            td { (one.setting.value.as_deref().unwrap_or("not set")) }
            td { (one.by) }
            td { (or_dash(one.reason.as_ref())) }
        }))
    }
}

/// Renders a parameter's state. `method` is `None` if the configuration logs on the MGS could not be read.
fn state(parameter: &ParameterStatus, method: Option<Method>) -> Markup {
    match (parameter.differences.is_empty(), parameter.settings.is_empty()) {
        _ if method.is_none() => badge("plain", "unknown"),
        (false, _) => badge("warning", "differs"),
        (true, false) => badge("ok", "set"),
        (true, true) => badge("plain", "not set"),
    }
}

fn may_set(view: &View<'_>) -> bool {
    actions::verbs(Scope::Parameter, view.role).next().is_some()
}

fn action(cluster: &Cluster<'_>, system: &str, parameter: &str, verb: &str) -> Address {
    actions::address(cluster.at, Scope::Parameter, system, verb).with("part", parameter)
}

fn unset(view: &View<'_>, cluster: &Cluster<'_>, parameter: &ParameterStatus) -> Markup {
    let action = action(cluster, view.address.get("name"), &parameter.name, "unset");
    html! {
        @if may_set(view) && parameter.is_notable() {
            a.button href=(action) aria-label={ "Unset " (parameter.name) } { "Unset…" }
        }
    }
}
