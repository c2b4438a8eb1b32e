//! The settings of a receiver of notifications.

mod parse;

pub use self::parse::{
    DEFAULT_MESSAGES_PER_HOUR, DEFAULT_SENDMAIL, HA_DIALECT, KEYS, load_receivers, read_receiver,
    read_receivers,
};
use crate::Severity;

/// A receiver of notifications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notify {
    /// The delivery method.
    pub way: NotifyWay,
    /// The subscribed topics.
    pub about: Vec<Topic>,
    /// The minimum severity of alerts.
    pub severity: Severity,
    /// The maximum number of messages per hour.
    pub per_hour: u32,
}

/// How notifications are delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotifyWay {
    Mail {
        /// The recipients' addresses.
        to: Vec<String>,
        /// The sender's address.
        from: Option<String>,
        /// The program that sends the mail.
        sendmail: String,
    },
    /// An HTTP request.
    Webhook {
        url: Parameter,
        /// The value of the `Authorization` header.
        authorization: Option<Parameter>,
    },
    /// A local program.
    Program {
        /// The program's path and arguments.
        words: Vec<String>,
    },
}

/// A category of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Alerts that are raised or cleared.
    Alerts,
    /// Groups that have moved to another host.
    Failovers,
    /// Successful and failed attempts to fence a host.
    Fencing,
}

impl Topic {
    /// All topics, with their names in the configuration.
    pub const ALL: [(&'static str, Topic); 3] =
        [("alerts", Topic::Alerts), ("failovers", Topic::Failovers), ("fencing", Topic::Fencing)];
}

/// A setting that may be secret: part of a webhook, or a parameter of a fence device.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Parameter {
    /// A literal value.
    Plain(String),
    /// A literal value that is never displayed.
    Secret(Secret),
    /// The path of a file that only root can read. Its first line is the value, and is read again for each
    /// call.
    File(String),
}

/// A string that `Debug` hides.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}
