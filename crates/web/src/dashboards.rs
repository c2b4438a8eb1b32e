//! Dashboards: named lists of widgets, shared by all. Kept in `dashboards.json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::address::Address;
use crate::widget::{PARAMETERS, Widget};

const MAX_DASHBOARDS: usize = 200;
const MAX_WIDGETS: usize = 60;
/// Of a name, in characters.
const MAX_NAME: usize = 60;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dashboards {
    /// The one that the first page shows.
    pub default: String,
    /// The addresses of widgets, by the name of the dashboard.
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
    /// These after `add`, `remove`, `up` or `down` of a widget, or `delete` or `default` of a dashboard. Widgets are named by
    /// their addresses, not by places, which somebody else may have changed meanwhile.
    pub fn edited(&self, name: &str, verb: &str, widget: &str) -> Result<Self, String> {
        let mut edited = self.clone();
        if verb == "add" {
            if !(1..=MAX_NAME).contains(&name.chars().count()) || name.contains(char::is_control) {
                return Err(format!("A dashboard needs a name of up to {MAX_NAME} printable characters."));
            }
            edited.all.entry(name.to_owned()).or_default();
        }
        let widgets = edited.all.get_mut(name).ok_or("There is no dashboard of that name.")?;
        match (verb, widgets.iter().position(|known| known == widget)) {
            ("add", _) => {
                let address = Address::new("/widget").taking(PARAMETERS, &Address::new(widget));
                let new = Ok(Widget::of(&address)?);
                widgets.retain(|known| Widget::of(&Address::new(known)) != new);
                widgets.push(address.to_string());
            }
            ("remove", Some(at)) => drop(widgets.remove(at)),
            ("up", Some(at)) if at > 0 => widgets.swap(at, at - 1),
            ("down", Some(at)) if at + 1 < widgets.len() => widgets.swap(at, at + 1),
            ("default", _) => name.clone_into(&mut edited.default),
            ("delete", _) if name == self.default => {
                return Err("Make another dashboard the default first.".to_owned());
            }
            ("delete", _) => drop(edited.all.remove(name)),
            _ => return Err("The dashboard has been changed meanwhile.".to_owned()),
        }
        if edited.all.len() > MAX_DASHBOARDS || edited.all.values().any(|widgets| widgets.len() > MAX_WIDGETS)
        {
            return Err(format!("There can be {MAX_DASHBOARDS} dashboards of {MAX_WIDGETS} widgets."));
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
        for (verb, figure, wanted) in [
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
            let edited = dashboards.edited("Night", verb, &format!("/widget?figure={figure}")).ok();
            let found =
                edited.as_ref().map(|edited| edited.all["Night"].join(" ").replace("/widget?figure=", ""));
            assert_eq!(found.as_deref(), wanted, "{verb} {figure}");
            dashboards = edited.unwrap_or(dashboards);
        }
    }
}
