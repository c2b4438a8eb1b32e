//! Delivers notifications by mail, webhook or program. The delivery programs run in the background, so that a
//! hung or failing program blocks nothing.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![warn(unreachable_pub)]

mod delivery;
mod letter;
mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_alert::notices::{NoticeMessage, NoticeQueue, NotifiedAlert, OpenAlert};
use coordinatool_alert::receiver::Notify;
use coordinatool_base::time::Now;
use tokio::task::JoinHandle;

pub use crate::delivery::DeliveryError;
use crate::delivery::deliver;
pub use crate::letter::Letter;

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

/// What a sender adds to one alert.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertExtras {
    /// The URL of the page that shows the alert. It may be empty.
    pub link: String,
    /// Further labels in a webhook, by name.
    pub labels: BTreeMap<&'static str, String>,
}

type ExtrasByAlert = BTreeMap<NotifiedAlert, AlertExtras>;

/// One receiver, with at most one delivery in progress.
pub struct Receiver {
    notices: NoticeQueue,
    origin: Origin,
    delivery: Option<Delivery>,
    last_error: Option<String>,
    /// The links and labels of the alerts that have been delivered. The receiver of a webhook recognizes the
    /// end of an alert by its labels, so the message about the end must repeat the labels.
    delivered_extras: ExtrasByAlert,
}

struct Delivery {
    task: JoinHandle<Result<(), DeliveryError>>,
    /// The value of [`Receiver::delivered_extras`] if this delivery succeeds.
    extras_afterwards: ExtrasByAlert,
}

impl Receiver {
    pub fn new(configuration: Arc<Notify>, origin: Origin) -> Self {
        Self {
            notices: NoticeQueue::new(configuration),
            origin,
            delivery: None,
            last_error: None,
            delivered_extras: ExtrasByAlert::new(),
        }
    }

    pub fn configuration(&self) -> &Arc<Notify> {
        self.notices.receiver()
    }

    /// Returns the error of the last delivery, if it failed.
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Records the result of a finished delivery, and starts to deliver the message that `next_message`
    /// returns.
    pub async fn poll(
        &mut self,
        now: Now,
        next_message: impl FnOnce(&mut NoticeQueue, Now) -> Option<NoticeMessage>,
    ) {
        self.collect_delivery_result(now).await;
        if let Some(message) = next_message(&mut self.notices, now) {
            self.start_delivery(message, ExtrasByAlert::new());
        }
    }

    /// Like [`Self::poll`], for a sender that has only alerts. `alerts` are all that are open now.
    pub async fn poll_alerts(&mut self, now: Now, sender: &str, alerts: &[(&OpenAlert, &AlertExtras)]) {
        self.collect_delivery_result(now).await;

        let open: Vec<_> = alerts.iter().map(|&(alert, _)| alert.clone()).collect();
        if let Some(message) = self.notices.poll(now, sender, &open) {
            let extras = open
                .into_iter()
                .map(|alert| alert.content)
                .zip(alerts.iter().map(|&(_, extras)| extras.clone()));
            self.start_delivery(message, extras.collect());
        }
    }

    fn start_delivery(&mut self, message: NoticeMessage, extras_of_open_alerts: ExtrasByAlert) {
        let mut extras = self.delivered_extras.clone();
        extras.extend(extras_of_open_alerts);

        let mut extras_afterwards = extras.clone();
        for cleared in message.over.iter().filter(|cleared| !message.alerts.contains(cleared)) {
            extras_afterwards.remove(cleared);
        }

        let notification = Notification { message, origin: self.origin.clone(), extras };
        let task = tokio::spawn(deliver(self.configuration().way.clone(), notification));
        self.delivery = Some(Delivery { task, extras_afterwards });
    }

    async fn collect_delivery_result(&mut self, now: Now) {
        let Some(delivery) = self.delivery.take_if(|delivery| delivery.task.is_finished()) else { return };
        let result = delivery.task.await.unwrap_or_else(|error| Err(error.into()));

        // Log only the beginning and the end of a series of failures.
        match (&result, &self.last_error) {
            (Err(error), None) => tracing::error!("cannot deliver a notification: {error}; retrying"),
            (Ok(()), Some(_)) => tracing::warn!("notifications are being delivered again"),
            _ => {}
        }

        if result.is_ok() {
            self.delivered_extras = delivery.extras_afterwards;
        }
        self.notices.delivered(now, result.is_ok());
        self.last_error = result.err().map(|error| error.to_string());
    }
}

/// Everything that one mail or webhook is made from.
struct Notification {
    message: NoticeMessage,
    origin: Origin,
    extras: ExtrasByAlert,
}
