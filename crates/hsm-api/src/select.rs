//! The API's filter for requests.

use coordinatool_hsm_protocol::action::Action;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{Cookie, FidText};
use crate::views;

/// The maximum number of FIDs in one filter.
const MAX_FIDS: usize = 1000;

/// A filter for requests. A request matches if it meets every criterion that is set, so an empty filter
/// matches all requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Select {
    /// Matches requests for any of these files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fids: Vec<FidText>,
    /// Matches this cookie.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<Cookie>,
    /// Matches a hint in the data: either a whole hint (`tag=n0`), or a name with any value (`tag=`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Matches files owned by this user id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<u32>,
    /// Matches requests that run on this mover or that only it may run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mover: Option<String>,
    /// Matches this archive id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive_id: Option<u32>,
    /// Matches this action: `archive`, `restore` or `remove`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// Matches only running (`true`) or only waiting (`false`) requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running: Option<bool>,
    /// Confirms that the filter is meant to match all requests. Commands require this confirmation if no
    /// criterion is set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
}

impl Select {
    /// Parses the comma-separated FIDs of a URL query.
    ///
    /// # Errors
    /// If a FID is invalid. The message names it.
    pub fn fids(text: Option<&str>) -> Result<Vec<FidText>, String> {
        text.iter().flat_map(|fids| fids.split(',')).map(str::parse).collect()
    }

    /// Returns whether no criterion is set.
    pub fn is_everything(&self) -> bool {
        *self == Self { all: self.all, ..Self::default() }
    }

    /// Validates the filter and converts it to the coordinator's filter type.
    ///
    /// # Errors
    /// If there are too many FIDs, or the hint or the action is invalid.
    pub fn to_core(&self) -> Result<views::Select, String> {
        if self.fids.len() > MAX_FIDS {
            return Err(format!("fids: at most {MAX_FIDS} FIDs can be selected"));
        }
        if self.hint.as_ref().is_some_and(|hint| hint.is_empty() || hint.len() > 4096) {
            return Err("hint: must be 1 to 4096 bytes long".to_owned());
        }
        Ok(views::Select {
            fids: self.fids.iter().map(|fid| fid.0).collect(),
            cookie: self.cookie.map(|cookie| cookie.0),
            hint: self.hint.clone(),
            user: self.user,
            mover: self.mover.clone(),
            archive_id: self.archive_id,
            action: self.action.as_deref().map(action).transpose()?,
            running: self.running,
        })
    }
}

/// Parses the name of an action, ignoring case.
///
/// # Errors
/// If the name is unknown. The message lists the valid names.
pub fn action(name: &str) -> Result<Action, String> {
    let all = [Action::Archive, Action::Restore, Action::Remove];
    let found = all.into_iter().find(|action| action.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("action: invalid value {name:?}; expected one of archive, restore, remove"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_parsed_and_validated() {
        let read = |text: &str| {
            serde_json::from_str::<Select>(text)
                .map_err(|error| error.to_string())
                .and_then(|select| select.to_core())
        };
        let want = views::Select {
            fids: vec![lustreapi_sys::Fid::new(1, 2, 3)],
            action: Some(Action::Archive),
            running: Some(false),
            ..views::Select::default()
        };
        assert_eq!(read(r#"{"fids": ["0x1:0x2:0x3"], "action": "Archive", "running": false}"#), Ok(want));
        assert!(read(r#"{"fid": "0x1:0x2:0x3"}"#).unwrap_err().contains("unknown field `fid`"));
        assert!(read(r#"{"action": "move"}"#).unwrap_err().contains("archive, restore, remove"));
        assert!(read(r#"{"hint": ""}"#).is_err());
    }

    #[test]
    fn a_filter_without_criteria_matches_everything() {
        assert!(Select::default().is_everything());
        assert!(Select { all: true, ..Select::default() }.is_everything());
        assert!(!Select { archive_id: Some(0), ..Select::default() }.is_everything());
    }
}
