//! Renders the pages as HTML that is usable without JavaScript.

pub(crate) mod accounts;
pub(crate) mod action;
pub(crate) mod actor;
pub(crate) mod alerts;
mod cell;
pub(crate) mod commands;
pub(crate) mod configure;
pub(crate) mod dashboard;
pub(crate) mod data;
pub(crate) mod events;
mod failovers;
mod file_names;
pub(crate) mod file_system;
pub(crate) mod ha;
pub(crate) mod heat;
pub(crate) mod hsm;
pub(crate) mod incidents;
pub(crate) mod jobs;
pub(crate) mod keep_range;
pub(crate) mod layout;
pub(crate) mod logs;
mod markup;
mod navigation;
mod parts;
pub(crate) mod planned;
pub(crate) mod quotas;
mod rankings;
pub(crate) mod requests;
pub(crate) mod search;
pub(crate) mod servers;
mod sort_key;
pub(crate) mod storage;
mod table;
pub(crate) mod target;
mod target_health;
mod tone;
pub(crate) mod widget;

use maud::Html;
use serde::de::DeserializeOwned;

use crate::alerts::Alert;
use crate::auth::Role;
use crate::cache::Cache;
use crate::collect::{Query, QueryError, QueryReply};
use crate::dashboards::Dashboards;
use crate::events::Events;
use crate::file_names::FileNames;
use crate::history::{Grid, History};
use crate::incidents::Incidents;
use crate::logs::Logs;
use crate::planned::Schedule;
use crate::site::Site;
use crate::url::Url;
use crate::widget::Widget;

/// Cache of rendered charts, by widget, grid, link target and version of the history.
pub(crate) type Charts = Cache<(Widget, Grid, Url, u64), Html>;

/// The data that a page is rendered from. It includes the user's role but not the user's identity, because
/// rendered content is shared between users.
pub(crate) struct View<'a> {
    pub site: &'a Site,
    pub alerts: &'a [Alert],
    pub incidents: &'a Incidents,
    pub events: &'a Events,
    pub schedule: &'a Schedule,
    pub logs: &'a Logs,
    pub history: &'a History,
    pub charts: &'a Charts,
    pub dashboards: &'a Dashboards,
    pub url: &'a Url,
    pub role: Role,
    /// The manager's replies to the queries of this page.
    pub replies: &'a [QueryReply],
    /// The paths and owners of the files on this page.
    pub file_names: &'a FileNames,
}

impl View<'_> {
    fn reply(&self, query: &Query) -> Option<&QueryReply> {
        self.replies.iter().find(|reply| reply.query == *query)
    }

    /// Returns the manager's parsed reply to a query.
    fn parsed_reply<T: DeserializeOwned>(&self, query: &Query) -> Result<T, QueryError> {
        self.reply(query).ok_or(QueryError::NoReply)?.read()
    }
}

pub(crate) struct Page {
    title: String,
    content: Html,
}

impl Page {
    fn new(title: impl Into<String>, content: Html) -> Self {
        Self { title: title.into(), content }
    }
}
