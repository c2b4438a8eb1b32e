//! The pages, as HTML that can be read and used without a script.

pub mod alerts;
pub mod commands;
pub mod configure;
pub mod dashboard;
pub mod events;
mod failovers;
pub mod file_system;
pub mod ha;
pub mod heat;
pub mod hsm;
pub mod jobs;
pub mod layout;
pub mod order;
mod parts;
pub mod requests;
pub mod servers;
pub mod storage;
mod table;
pub mod target;
pub mod widget;

use maud::Markup;
use serde::de::DeserializeOwned;

use crate::address::Address;
use crate::alerts::Alert;
use crate::auth::Role;
use crate::cache::Cache;
use crate::collect::{Question, Reply};
use crate::dashboards::Dashboards;
use crate::events::Events;
use crate::history::{Grid, History};
use crate::site::Site;
use crate::widget::Widget;

/// Charts that are drawn, by widget, grid, the page that they link to, and the state of the history.
pub type Charts = Cache<(Widget, Grid, Address, u64), Markup>;

/// What a page is made of. Who looks is not among it, only the role: one person's page is served to the next.
pub struct View<'a> {
    pub site: &'a Site,
    pub alerts: &'a [Alert],
    pub events: &'a Events,
    pub history: &'a History,
    pub charts: &'a Charts,
    pub dashboards: &'a Dashboards,
    pub address: &'a Address,
    pub role: Role,
    /// To the questions of this page.
    pub replies: &'a [Reply],
}

impl View<'_> {
    fn reply(&self, question: &Question) -> Option<&Reply> {
        self.replies.iter().find(|reply| reply.question == *question)
    }

    /// What the manager has answered, or why it has not.
    fn answer<T: DeserializeOwned>(&self, question: &Question) -> Result<T, String> {
        self.reply(question).ok_or("the manager does not answer")?.read()
    }
}

pub struct Page {
    title: String,
    content: Markup,
}

impl Page {
    fn new(title: impl Into<String>, content: Markup) -> Self {
        Self { title: title.into(), content }
    }
}
