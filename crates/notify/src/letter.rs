//! A single notification that is no alert.

use coordinatool_alert::receiver::NotifyWay;

use crate::delivery::{DeliveryError, deliver_rendered};
use crate::text;

/// A notification in two forms: as text for a mail, and as JSON for a webhook or a program.
#[derive(Debug, Clone)]
pub struct Letter {
    /// One line.
    pub subject: String,
    pub body: String,
    /// What a webhook or a program receives.
    pub json: serde_json::Value,
}

impl Letter {
    /// Makes one attempt to deliver the letter.
    pub async fn send(&self, way: NotifyWay) -> Result<(), DeliveryError> {
        let input = match &way {
            NotifyWay::Mail { to, from, .. } => {
                text::mail_of(&self.subject, self.body.clone(), to, from.as_deref())
            }
            NotifyWay::Webhook { .. } | NotifyWay::Program { .. } => self.json.to_string(),
        };
        deliver_rendered(way, input).await
    }
}
