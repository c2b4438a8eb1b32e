//! Dashboards: named lists of widgets that all users share. They are stored in `dashboards.json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::address::Address;
use crate::widget::{PARAMETERS, Widget};

const MAX_DASHBOARDS: usize = 200;
const MAX_WIDGETS: usize = 60;
/// Maximum length of a dashboard name.
const MAX_NAME_CHARS: usize = 60;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dashboards {
    /// Name of the dashboard on the start page.
    pub default: String,
    /// The widget URLs of each dashboard, by dashboard name.
    pub all: BTreeMap<String, Vec<String>>,
}

impl Default for Dashboards {
    fn default() -> Self {
        let widgets = [
            "bandwidth",
            "operations&chart=area",
            "latency",
            "space",
            "files&chart=area",
            "clients",
            "hsm_queue&chart=area",
            "cpu&by=server",
            "space&chart=bars&by=target",
        ];
        let widgets = widgets.map(|widget| format!("/widget?figure={widget}")).into();
        Self { default: "Overview".to_owned(), all: [("Overview".to_owned(), widgets)].into() }
    }
}

impl Dashboards {
    /// Returns a copy with one edit applied. `verb` is `add`, `remove`, `up` or `down` for a widget, and
    /// `delete` or `default` for the dashboard. A widget is identified by its URL, because another user may
    /// have changed its position.
    pub fn edited(&self, name: &str, verb: &str, widget: &str) -> Result<Self, String> {
        let mut edited = self.clone();
        if verb == "add" {
            if !(1..=MAX_NAME_CHARS).contains(&name.chars().count()) || name.contains(char::is_control) {
                return Err(format!(
                    "A dashboard name must have 1 to {MAX_NAME_CHARS} printable characters."
                ));
            }
            edited.all.entry(name.to_owned()).or_default();
        }
        let widgets = edited.all.get_mut(name).ok_or("This dashboard does not exist.")?;
        match (verb, widgets.iter().position(|known| known == widget)) {
            ("add", _) => {
                let address = Address::new("/widget").with_parameters_from(PARAMETERS, &Address::new(widget));
                let new = Ok(Widget::of(&address)?);
                widgets.retain(|known| Widget::of(&Address::new(known)) != new);
                widgets.push(address.to_string());
            }
            ("remove", Some(at)) => drop(widgets.remove(at)),
            ("up", Some(at)) if at > 0 => widgets.swap(at, at - 1),
            ("down", Some(at)) if at + 1 < widgets.len() => widgets.swap(at, at + 1),
            ("default", _) => name.clone_into(&mut edited.default),
            ("delete", _) if name == self.default => {
                return Err(
                    "The default dashboard cannot be deleted. Make another dashboard the default first."
                        .to_owned(),
                );
            }
            ("delete", _) => drop(edited.all.remove(name)),
            _ => {
                return Err("The dashboard has changed since you opened it. Reload the page and try again."
                    .to_owned());
            }
        }
        if edited.all.len() > MAX_DASHBOARDS || edited.all.values().any(|widgets| widgets.len() > MAX_WIDGETS)
        {
            return Err(format!(
                "Limit reached: there can be at most {MAX_DASHBOARDS} dashboards with {MAX_WIDGETS} \
                 widgets each."
            ));
        }
        Ok(edited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits() {
        let mut dashboards = Dashboards::default();
        for (verb, metric, wanted) in [
            ("add", "cpu&span=1d", Some("cpu")),
            ("add", "read", Some("cpu read")),
            ("add", "read", Some("cpu read")),
            ("add", "nonsense", None),
            ("up", "read", Some("read cpu")),
            ("up", "read", None),
            ("down", "read", Some("cpu read")),
            ("remove", "cpu", Some("read")),
            ("default", "", Some("read")),
            ("delete", "", None),
        ] {
            let edited = dashboards.edited("Night", verb, &format!("/widget?figure={metric}")).ok();
            let found =
                edited.as_ref().map(|edited| edited.all["Night"].join(" ").replace("/widget?figure=", ""));
            assert_eq!(found.as_deref(), wanted, "{verb} {metric}");
            dashboards = edited.unwrap_or(dashboards);
        }
    }
}
