//! The parameters of a file system: the settings on the MGS, the current values on the servers, and their
//! differences.

use coordinatool_ha_api::file_system::parameters::{Method, ParameterStatus, ParametersStatus, Side};
use maud::{Html, html};

use super::file_systems::link_to;
use super::{Cluster, PageError, incomplete_data_warnings, page_with_tabs, query_time_note};
use crate::actions::{self, ActionScope};
use crate::collect::Query;
use crate::natural_order::NaturalKey;
use crate::pages::cell::Cell;
use crate::pages::parts::{DASH, badge, fact, get_form, list, or_dash};
use crate::pages::tone::Tone;
use crate::pages::{Page, View};
use crate::time::seconds;
use crate::url::Url;

/// Maximum number of differences that one row of the list shows.
const MAX_DIFFERENCES_SHOWN: usize = 2;

/// Whether the manager could read the settings that the MGS stores in its configuration logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MgsSettings {
    Read,
    Unreadable,
}

impl MgsSettings {
    /// The manager reports the `method` by which it stores settings only if it has read the configuration
    /// logs of the MGS.
    fn of(method: Option<Method>) -> Self {
        if method.is_some() { Self::Read } else { Self::Unreadable }
    }
}

fn query(url: &Url) -> Query {
    Query::Parameters(url.get("name").to_owned())
}

pub(crate) fn queries(url: &Url) -> Vec<Query> {
    vec![query(url)]
}

/// Renders the parameter list. Parameters whose live value differs from their setting come first, followed by
/// the others that are set.
pub(crate) fn all(view: &View<'_>) -> Option<Page> {
    let file_system = view.url.get("name");
    let query = query(view.url);
    page_with_tabs(view, &format!("Parameters of {file_system}"), |cluster| {
        let ParametersStatus { mut parameters, warnings, method, .. } = view.parsed_reply(&query)?;
        let mgs_settings = MgsSettings::of(method);
        parameters.sort_by_key(|parameter| (parameter.differences.is_empty(), parameter.settings.is_empty()));

        let columns = ["Parameter", "State", "Setting on the MGS", "Values on servers", "Default", ""];
        let table = view.table("parameters", "Parameters", &columns).render(
            &parameters,
            |parameter| search_text(parameter),
            |parameter| row(view, cluster, parameter, mgs_settings),
        );

        Ok(html! {
            (incomplete_data_warnings(&warnings))
            section.card #summary {
                header {
                    p {
                        (link_to(cluster, file_system))
                        @if mgs_settings == MgsSettings::Read { (counts(&parameters)) }
                    }
                    @if may_set(view) { (other_parameter_form(cluster, file_system)) }
                }
            }
            (table)
            (query_time_note(view, &query))
        })
    })
}

fn search_text(parameter: &ParameterStatus) -> String {
    format!("{} {}", parameter.name, parameter.description.as_ref().map_or("", |known| &known.help))
}

fn counts(parameters: &[ParameterStatus]) -> Html {
    let set = parameters.iter().filter(|parameter| !parameter.settings.is_empty()).count();
    let differing = parameters.iter().filter(|parameter| !parameter.differences.is_empty()).count();
    html! { ": " (set) " set, " (differing) " with differences." }
}

/// Renders the form for a parameter that is not in the list.
fn other_parameter_form(cluster: &Cluster<'_>, system: &str) -> Html {
    let fields = html! {
        label {
            "Other parameter "
            input name="part" placeholder={ "osc." (system) "-*.NAME" } autocapitalize="none" required;
        }
        label { "= " input name="value" size="8" autocapitalize="none" required; }
        button { "Set…" }
    };
    get_form(&action_url(cluster, system, "", "set"), fields)
}

/// Returns the cells of one parameter in the list. The URL names the file system in `name`, and a parameter
/// in `part`.
fn row(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    parameter: &ParameterStatus,
    mgs_settings: MgsSettings,
) -> Vec<Cell> {
    let page = cluster
        .page("/configure/parameter")
        .with_parameters_from(&["name"], view.url)
        .with("part", &parameter.name);
    let description = parameter.description.as_ref();

    vec![
        Cell::text(html! {
            a href=(page) { (parameter.name) }
            @if let Some(description) = description { div.note { (description.help) } }
        }),
        Cell::plain(html! { (state(parameter, mgs_settings)) (first_differences(parameter)) }),
        Cell::plain(settings(parameter)),
        Cell::plain(list(parameter.live())),
        Cell::plain(or_dash(description.and_then(|description| description.default.as_ref()))),
        Cell::actions(html! {
            @if may_set(view) { a.button href=(page) aria-label={ "Edit " (parameter.name) } { "Edit…" } " " }
            (unset_button(view, cluster, parameter))
        }),
    ]
}

fn first_differences(parameter: &ParameterStatus) -> Html {
    let omitted = parameter.differences.len().saturating_sub(MAX_DIFFERENCES_SHOWN);
    html! {
        @for difference in parameter.differences.iter().take(MAX_DIFFERENCES_SHOWN) {
            div.note { (difference.message) }
        }
        @if omitted > 0 { div.note { "and " (omitted) " more" } }
    }
}

fn settings(parameter: &ParameterStatus) -> Html {
    html! {
        @if parameter.settings.is_empty() { (DASH) }
        @for setting in &parameter.settings {
            div { (setting.value) @if setting.name != parameter.name { div.note { "for " (setting.name) } } }
        }
    }
}

/// Renders the parameter named by `part` in the URL. The value is edited here and not on the confirmation
/// page, so that Confirm applies exactly the value that the dry run checked.
pub(crate) fn one(view: &View<'_>) -> Option<Page> {
    let system = view.url.get("name");
    let name = view.url.get("part");
    let query = query(view.url);
    page_with_tabs(view, name, |cluster| {
        let ParametersStatus { parameters, warnings, method, .. } = view.parsed_reply(&query)?;
        let mgs_settings = MgsSettings::of(method);
        let Some(parameter) = parameters.iter().find(|parameter| parameter.name == name) else {
            return Err(PageError::UnknownParameter {
                name: name.to_owned(),
                file_system: system.to_owned(),
            });
        };

        let help = parameter.description.as_ref().map_or("", |description| &description.help);
        let list_page = cluster.page("/configure/parameters").with("name", system);
        Ok(html! {
            (incomplete_data_warnings(&warnings))
            div.card.stack #parameter {
                p { (state(parameter, mgs_settings)) (help) }
                @for difference in &parameter.differences { p.warning { (difference.message) } }
                (facts(parameter))
                div.row {
                    @if may_set(view) { (value_form(cluster, system, parameter)) }
                    (unset_button(view, cluster, parameter))
                    a.button href=(list_page) { "All parameters" }
                }
            }
            (settings_table(view, parameter))
            (values_table(view, parameter))
            (changes_table(view, parameter))
            (query_time_note(view, &query))
        })
    })
}

fn value_form(cluster: &Cluster<'_>, system: &str, parameter: &ParameterStatus) -> Html {
    let fields = html! {
        input name="value" value=[parameter.present()] aria-label="Value" autocapitalize="none" required;
        button.primary { "Set…" }
    };
    get_form(&action_url(cluster, system, &parameter.name, "set"), fields)
}

fn facts(parameter: &ParameterStatus) -> Html {
    let Some(description) = &parameter.description else { return Html::default() };
    let used_by = match description.side {
        Side::Server => "servers",
        Side::Client => "clients",
        Side::Both => "servers and clients",
    };
    html! {
        dl {
            (fact("Valid values", html! { (description.range) " " (description.unit) }))
            (fact("Default", or_dash(description.default.as_ref())))
            (fact("Used by", used_by))
        }
    }
}

fn settings_table(view: &View<'_>, parameter: &ParameterStatus) -> Html {
    view.table("mgs", "Settings on the MGS", &["Name", "Value", "Name in conf_param"])
        .with_short_pages()
        .render(
            &parameter.settings,
            |setting| setting.name.clone(),
            |setting| {
                vec![
                    Cell::header(&setting.name),
                    Cell::plain(&setting.value),
                    Cell::plain(or_dash(setting.conf_param.as_ref())),
                ]
            },
        )
}

fn values_table(view: &View<'_>, parameter: &ParameterStatus) -> Html {
    let mut values: Vec<_> = parameter.values.iter().collect();
    values.sort_by_cached_key(|live| NaturalKey::of(live.host.as_str()));
    view.table("servers", "Values on the servers", &["Server", "Name", "Value"]).with_short_pages().render(
        values,
        |live| format!("{} {} {}", live.host, live.name, live.value),
        |live| vec![Cell::header(live.host.as_str()), Cell::unbroken(&live.name), Cell::plain(&live.value)],
    )
}

fn changes_table(view: &View<'_>, parameter: &ParameterStatus) -> Html {
    view.table("changes", "Changes", &["Time", "Old value", "New value", "User", "Reason"])
        .with_short_pages()
        .render(
            parameter.changes.iter().rev(),
            |change| change.by.clone(),
            |change| {
                vec![
                    Cell::time(seconds(change.at)),
                    Cell::plain(or_dash(change.setting.before.as_ref())),
                    Cell::plain(change.setting.value.as_deref().unwrap_or("not set")),
                    Cell::plain(&change.by),
                    Cell::plain(or_dash(change.reason.as_ref())),
                ]
            },
        )
}

fn state(parameter: &ParameterStatus, mgs_settings: MgsSettings) -> Html {
    if mgs_settings == MgsSettings::Unreadable {
        badge(Tone::Plain, "unknown")
    } else if !parameter.differences.is_empty() {
        badge(Tone::Warning, "differs")
    } else if parameter.settings.is_empty() {
        badge(Tone::Plain, "not set")
    } else {
        badge(Tone::Ok, "set")
    }
}

fn may_set(view: &View<'_>) -> bool {
    actions::verbs(ActionScope::Parameter, view.role).next().is_some()
}

fn action_url(cluster: &Cluster<'_>, system: &str, parameter: &str, verb: &str) -> Url {
    actions::url(cluster.manager_address, ActionScope::Parameter, system, verb).with("part", parameter)
}

fn unset_button(view: &View<'_>, cluster: &Cluster<'_>, parameter: &ParameterStatus) -> Html {
    let action = action_url(cluster, view.url.get("name"), &parameter.name, "unset");
    html! {
        @if may_set(view) && parameter.is_notable() {
            a.button href=(action) aria-label={ "Unset " (parameter.name) } { "Unset…" }
        }
    }
}
