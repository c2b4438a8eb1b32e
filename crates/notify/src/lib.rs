//! Delivers notifications by mail, webhook or program. The delivery programs run in the background, so that a
//! hung or failing program blocks nothing.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![warn(unreachable_pub)]

mod delivery;
mod text;

use std::sync::Arc;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Notify;
use coordinatool_ha_model::notices::{Message, Notices};
use tokio::task::JoinHandle;

use crate::delivery::{DeliveryError, deliver};

/// The parts of a notification that depend on the program that sends it.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The label `alertname` in a webhook.
    pub alert_name: &'static str,
    /// The last line of a mail.
    pub footer: String,
    /// The field `externalURL` in a webhook. It may be empty.
    pub url: String,
}

impl Origin {
    pub fn ha_manager() -> Self {
        let footer = "For the current status, run: ctool ha status".to_owned();
        Self { alert_name: "HighAvailability", footer, url: String::new() }
    }
}

/// One receiver, with at most one delivery in progress.
pub struct Receiver {
    notices: Notices,
    origin: Origin,
    delivery: Option<JoinHandle<Result<(), DeliveryError>>>,
    last_error: Option<String>,
}

impl Receiver {
    pub fn new(configuration: Arc<Notify>, origin: Origin) -> Self {
        Self { notices: Notices::new(configuration), origin, delivery: None, last_error: None }
    }

    pub fn configuration(&self) -> &Arc<Notify> {
        self.notices.wants()
    }

    /// Returns the error of the last delivery, if it failed.
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Records the result of a finished delivery, and starts to deliver the message that `due` returns.
    pub async fn poll(&mut self, now: Now, due: impl FnOnce(&mut Notices, Now) -> Option<Message>) {
        self.collect_delivery_result(now).await;
        if let Some(message) = due(&mut self.notices, now) {
            let way = self.configuration().way.clone();
            self.delivery = Some(tokio::spawn(deliver(way, message, self.origin.clone())));
        }
    }

    async fn collect_delivery_result(&mut self, now: Now) {
        let Some(delivery) = self.delivery.take_if(|delivery| delivery.is_finished()) else { return };
        let result = delivery.await.unwrap_or_else(|error| Err(error.into()));

        // Log only the beginning and the end of a series of failures.
        match (&result, &self.last_error) {
            (Err(error), None) => tracing::error!("cannot deliver a notification: {error}; retrying"),
            (Ok(()), Some(_)) => tracing::warn!("notifications are being delivered again"),
            _ => {}
        }

        self.notices.delivered(now, result.is_ok());
        self.last_error = result.err().map(|error| error.to_string());
    }
}
