//! Dashboards: named lists of widgets that all users share. They are stored in `dashboards.json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::url::Url;
use crate::widget::{PARAMETERS, UnknownValue, Widget};

const MAX_DASHBOARDS: usize = 200;
const MAX_WIDGETS: usize = 60;
/// Maximum length of a dashboard name.
const MAX_NAME_CHARS: usize = 60;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dashboards {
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

#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error("A dashboard name must have 1 to {MAX_NAME_CHARS} printable characters.")]
    InvalidName,
    #[error(transparent)]
    InvalidWidget(#[from] UnknownValue),
    #[error("This dashboard does not exist.")]
    NoSuchDashboard,
    #[error("The default dashboard cannot be deleted. Make another dashboard the default first.")]
    IsDefault,
    #[error("The dashboard has changed since you opened it. Reload the page and try again.")]
    Outdated,
    #[error(
        "Limit reached: there can be at most {MAX_DASHBOARDS} dashboards with {MAX_WIDGETS} widgets each."
    )]
    LimitReached,
}

impl Dashboards {
    /// Returns a copy with one edit applied. `verb` is `add`, `remove`, `up` or `down` for a widget, and
    /// `delete` or `default` for the dashboard. A widget is identified by its URL, because another user may
    /// have changed its position.
    pub(crate) fn edited(&self, name: &str, verb: &str, widget: &str) -> Result<Self, EditError> {
        let mut edited = self.clone();
        if verb == "add" {
            edited.add_widget(name, widget)?;
        } else {
            edited.edit_existing(name, verb, widget)?;
        }

        if edited.all.len() > MAX_DASHBOARDS || edited.all.values().any(|widgets| widgets.len() > MAX_WIDGETS)
        {
            return Err(EditError::LimitReached);
        }
        Ok(edited)
    }

    /// Creates the dashboard if necessary. A widget that is already on it moves to the end.
    fn add_widget(&mut self, name: &str, widget: &str) -> Result<(), EditError> {
        if !(1..=MAX_NAME_CHARS).contains(&name.chars().count()) || name.contains(char::is_control) {
            return Err(EditError::InvalidName);
        }
        let url = Url::new("/widget").with_parameters_from(PARAMETERS, &Url::new(widget));
        let new = Widget::from_url(&url)?;

        let widgets = self.all.entry(name.to_owned()).or_default();
        widgets.retain(|known| Widget::from_url(&Url::new(known)).as_ref() != Ok(&new));
        widgets.push(url.to_string());
        Ok(())
    }

    fn edit_existing(&mut self, name: &str, verb: &str, widget: &str) -> Result<(), EditError> {
        let widgets = self.all.get_mut(name).ok_or(EditError::NoSuchDashboard)?;
        let position = widgets.iter().position(|known| known == widget);
        match (verb, position) {
            ("remove", Some(index)) => drop(widgets.remove(index)),
            ("up", Some(index)) if index > 0 => widgets.swap(index, index - 1),
            ("down", Some(index)) if index + 1 < widgets.len() => widgets.swap(index, index + 1),
            ("default", _) => name.clone_into(&mut self.default),
            ("delete", _) if name == self.default => return Err(EditError::IsDefault),
            ("delete", _) => drop(self.all.remove(name)),
            _ => return Err(EditError::Outdated),
        }
        Ok(())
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
