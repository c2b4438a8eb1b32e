//! The reports that the Data page requests from a policy engine on demand, and their rows.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;

use coordinatool_http_client::address::segment;
use coordinatool_policy_api::replies::{DirectoryListing, RulePreview};
use coordinatool_policy_api::survey::history::DailyUsage;
use coordinatool_policy_api::survey::profiles::{OwnerKind, Profiles};
use coordinatool_policy_api::survey::totals::{LargeFile, Totals, age_class_name, size_class_name};
use coordinatool_policy_api::time::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::activity::ActorKind;
use crate::auth::Role;
use crate::collect::{Apis, Connection};
use crate::site::Site;
use crate::url::Url;

/// Paths are private, as on the HSM page.
pub(crate) const ROLE_FOR_PATHS: Role = Role::Operator;

/// The parameter of a page's URL with the directory that it lists.
pub(crate) const DIRECTORY_PARAMETER: &str = "in";

/// A connection to one policy engine.
pub(crate) struct Reports(Connection);

impl Reports {
    pub(crate) fn at(apis: &Apis, engine_address: &str) -> io::Result<Self> {
        apis.connection(engine_address).map(Self)
    }

    pub(crate) async fn profiles(&mut self) -> io::Result<Option<Profiles>> {
        self.0.get("/api/v1/policy/profiles").await
    }

    pub(crate) async fn history(&mut self, query: HistoryQuery) -> io::Result<Vec<DailyUsage>> {
        let id = query.id.map(|id| id.to_string()).unwrap_or_default();
        let url = Url::new("/api/v1/policy/history").with("by", query.kind.name()).with("id", id);
        self.0.get_slow(&url.to_string()).await
    }

    /// The caller has checked that `user` has [`ROLE_FOR_PATHS`].
    pub(crate) async fn largest(&mut self, user: &str) -> io::Result<Option<Vec<LargeFile>>> {
        self.post("/api/v1/policy/largest", &Value::Null, user).await
    }

    /// Returns `None` if the engine has no sums for the subdirectories. The caller has checked that `user` has
    /// [`ROLE_FOR_PATHS`].
    pub(crate) async fn directories(
        &mut self,
        path: &str,
        user: &str,
    ) -> io::Result<Option<DirectoryListing>> {
        self.post("/api/v1/policy/directories", &json!({"path": path}), user).await
    }

    /// The caller has checked that `user` has [`ROLE_FOR_PATHS`].
    pub(crate) async fn deleted(&mut self, path: &str, user: &str) -> io::Result<DirectoryListing> {
        self.post("/api/v1/policy/deleted", &json!({"path": path}), user).await
    }

    /// Returns `None` if the engine is still counting. The caller has checked that `user` has
    /// [`ROLE_FOR_PATHS`].
    pub(crate) async fn preview(&mut self, rule: &str, user: &str) -> io::Result<Option<RulePreview>> {
        self.post(&format!("/api/v1/policy/rules/{}/preview", segment(rule)), &Value::Null, user).await
    }

    async fn post<T: DeserializeOwned>(&mut self, path: &str, body: &Value, user: &str) -> io::Result<T> {
        let no_confirmation = "";
        Ok(serde_json::from_value(self.0.post(path, body, user, no_confirmation).await?)?)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct HistoryQuery {
    pub kind: OwnerKind,
    /// `None` selects the largest owners.
    pub id: Option<u32>,
}

impl HistoryQuery {
    /// Reads the parameters `by` and `id`. Returns `None` if one of them is invalid.
    pub(crate) fn from_url(url: &Url) -> Option<Self> {
        let id = match url.get("id").trim() {
            "" => None,
            text => Some(text.parse().ok()?),
        };
        Some(Self { kind: owner_kind(url.get_or("by", "user"))?, id })
    }
}

fn owner_kind(name: &str) -> Option<OwnerKind> {
    OwnerKind::ALL.into_iter().find(|kind| kind.name() == name)
}

/// Returns text like `anna (1041)`, or only the id if it has no known name.
pub(crate) fn owner_label(site: &Site, kind: OwnerKind, id: u32) -> String {
    match kind {
        OwnerKind::User => site.names.label(&ActorKind::User.actor(id)),
        OwnerKind::Group => site.names.group_label(id),
        OwnerKind::Project => id.to_string(),
    }
}

/// Returns the named rows of the grouping `by`, or `None` if there is no such grouping. The row of an owner
/// is named by the owner's id, because the name cache does not hold every owner.
pub(crate) fn profile_rows(profiles: &Profiles, by: &str) -> Option<Vec<(String, Totals)>> {
    Some(match by {
        "state" => {
            profiles.by_state.iter().map(|(state, totals)| (state.name().to_owned(), *totals)).collect()
        }
        "age" => (0..).map(age_class_name).zip(profiles.by_age.iter().copied()).collect(),
        "size" => (0..).map(size_class_name).zip(profiles.by_size.iter().copied()).collect(),
        _ => {
            let all = profiles.by_owner(owner_kind(by)?);
            let owners = all.owners.iter().map(|owner| (owner.id.to_string(), owner.totals));
            let rest = [("(unknown)".to_owned(), all.unknown), ("(other)".to_owned(), all.others)];
            owners.chain(rest).filter(|(_, totals)| totals.all.files > 0).collect()
        }
    })
}

/// Returns the path relative to the mount point, or else the FID. A path that is not UTF-8 is quoted and escaped,
/// so that two such paths never look alike.
pub(crate) fn path_or_fid(file: &LargeFile) -> String {
    match &file.path {
        Some(path) => {
            str::from_utf8(path).map_or_else(|_| format!("{:?}", OsStr::from_bytes(path)), str::to_owned)
        }
        None => file.fid.to_string(),
    }
}

/// Returns the date in UTC, by which the engine divides its history into days.
pub(crate) fn date(time: Timestamp) -> String {
    jiff::Timestamp::from_second(time.0).unwrap_or_default().strftime("%Y-%m-%d").to_string()
}
