//! Parses the entries that `journalctl --output=json` prints, and selects those that the observer serves.
//! systemd.journal-fields(7) describes the fields.

use std::borrow::Cow;

use coordinatool_observer_api::logs::{Line, Severity};
use serde::Deserialize;

/// Longer messages are cut. The kernel has about the same limit.
pub const MAX_TEXT_BYTES: usize = 1024;
/// The fields of [`Entry`] that journalctl does not always print.
pub(super) const FIELDS: &str = "MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,UNIT,_PID,_SYSTEMD_UNIT";

/// `LOG_INFO` of syslog(3).
const DEFAULT_PRIORITY: u8 = 6;

/// The sources of kernel messages, by the start of their text. These messages are served at every priority.
/// Lustre's prefixes come from `cfs_vprint_to_console` (tracefile.c).
#[rustfmt::skip]
const KERNEL_PREFIXES: [(&str, &[&str]); 4] = [
    ("lustre", &["Lustre"]),
    ("lnet", &["LNet", "mlx4_", "mlx5_", "hfi1", "infiniband ", "bnxt_re", "cxi_"]),
    ("storage", &[
        "LDISKFS", "JBD2", "Aborting journal", "Quota error", "ZFS", "SPL", "zio ", "WARNING: Pool",
        "WARNING: MMP", "VERIFY", "PANIC", "sd ", "scsi ", "ses ", "nvme", "ata", "md:", "md/",
        "device-mapper:", "Buffer I/O error", "blk_update_request:", "print_req_error:", "mpt3sas", "mpi3mr",
        "megaraid_sas", "smartpqi", "qla2xxx", "lpfc", "rport-",
    ]),
    ("kernel", &[
        "Linux version ", "Kernel panic", "BUG:", "kernel BUG", "watchdog:", "INFO: task ", "Out of memory",
        "mce:", "EDAC ",
    ]),
];

/// A part of the journal. Each has its own reader and rate limit, so a noisy daemon cannot hide the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stream {
    Kernel,
    Daemons,
}

#[derive(Debug, Deserialize)]
pub struct Entry {
    #[serde(rename = "__CURSOR")]
    pub cursor: String,
    #[serde(rename = "_BOOT_ID")]
    pub(super) boot_id: Option<String>,
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    time_us: String,
    #[serde(rename = "MESSAGE")]
    message: Message,
    #[serde(rename = "PRIORITY")]
    priority: Option<String>,
    #[serde(rename = "SYSLOG_IDENTIFIER")]
    identifier: Option<String>,
    #[serde(rename = "_PID")]
    pid: Option<String>,
    #[serde(rename = "_SYSTEMD_UNIT")]
    sender_unit: Option<String>,
    /// The unit that a message of systemd is about.
    #[serde(rename = "UNIT")]
    subject_unit: Option<String>,
}

/// journalctl prints a message with control characters or invalid UTF-8 as an array of bytes.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Message {
    Text(String),
    Bytes(Vec<u8>),
}

impl Entry {
    /// Returns `None` if the observer does not serve this entry.
    pub fn line(&self, stream: Stream) -> Option<Line> {
        let time_us = self.time_us.parse().ok()?;
        let message = match &self.message {
            Message::Text(text) => Cow::Borrowed(text.as_str()),
            Message::Bytes(bytes) => String::from_utf8_lossy(bytes),
        };
        let message = message.trim();

        let (source, severity, text) = match stream {
            Stream::Kernel => {
                let text = self.whole_kernel_message(message);
                (kernel_source(&text, self.severity())?, self.severity(), text)
            }
            Stream::Daemons => {
                let (severity, text) = split_level(message).unwrap_or((self.severity(), message));
                (self.own_service()?, severity, text.to_owned())
            }
        };
        Some(Line { time_us, source: source.to_owned(), severity, text: cut(text) })
    }

    /// Returns the priority of syslog(3), from 0 (`emerg`) to 7 (`debug`).
    pub(super) fn priority(&self) -> u8 {
        self.priority.as_ref().and_then(|priority| priority.parse().ok()).unwrap_or(DEFAULT_PRIORITY)
    }

    fn severity(&self) -> Severity {
        match self.priority() {
            0..=3 => Severity::Error,
            4 => Severity::Warning,
            _ => Severity::Info,
        }
    }

    /// journald splits the first word off a line that root writes to /dev/kmsg. This puts it back.
    fn whole_kernel_message(&self, message: &str) -> String {
        match self.identifier.as_deref() {
            None | Some("kernel") => message.to_owned(),
            Some(first_word) => format!("{first_word}: {message}"),
        }
    }

    /// Any user can log under any identifier, but only journald sets the fields that start with `_`.
    fn own_service(&self) -> Option<&str> {
        let unit = if self.pid.as_deref() == Some("1") { &self.subject_unit } else { &self.sender_unit };
        unit.as_ref()?.strip_suffix(".service").filter(|name| name.starts_with("coordinatool"))
    }
}

/// Returns the source of a kernel message, or `None` if the observer does not serve the message. It serves
/// neither informational messages of an unknown source, nor records of the firewall or of auditing.
fn kernel_source(text: &str, severity: Severity) -> Option<&'static str> {
    let known = KERNEL_PREFIXES.iter().find(|(_, all)| all.iter().any(|prefix| text.starts_with(prefix)));
    match known {
        Some((source, _)) => Some(source),
        // Recent kernels start block layer errors with their kind: `critical medium error, dev sdb`.
        None if text.contains(" error, dev ") => Some("storage"),
        None if severity == Severity::Info || is_security_record(text) => None,
        None => Some("kernel"),
    }
}

/// The firewall logs packets as warnings by default, after a prefix that the administrator chooses.
fn is_security_record(text: &str) -> bool {
    text.starts_with("audit") || (text.contains("IN=") && text.contains(" OUT="))
}

/// The daemons log to standard error, where every line has the same priority. The level is the first word.
fn split_level(text: &str) -> Option<(Severity, &str)> {
    match text.split_once(' ')? {
        ("ERROR", rest) => Some((Severity::Error, rest)),
        ("WARN", rest) => Some((Severity::Warning, rest)),
        ("INFO", rest) => Some((Severity::Info, rest)),
        _ => None,
    }
}

pub(super) fn cut(text: String) -> String {
    if text.len() <= MAX_TEXT_BYTES {
        return text;
    }
    let start = (0..=MAX_TEXT_BYTES - '…'.len_utf8()).rev().find_map(|end| text.get(..end));
    format!("{}…", start.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn line(stream: Stream, mut fields: Value) -> Option<Line> {
        fields["__CURSOR"] = "c".into();
        fields["__REALTIME_TIMESTAMP"] = "7".into();
        serde_json::from_value::<Entry>(fields).unwrap().line(stream)
    }

    #[test]
    fn only_relevant_kernel_messages_are_served() {
        for (text, wanted) in [
            ("LustreError: 137-5: a-OST0000: not available for connect", Some("lustre")),
            ("LNetError: Timed out tx", Some("lnet")),
            ("critical medium error, dev sdb, sector 8", Some("storage")),
            (" rport-1:0-2: blocked FC remote port time out", Some("storage")),
            ("INFO: task txg_sync:91 blocked for more than 120 seconds.", Some("kernel")),
            ("audit: type=1400 comm=\"Lustre\"", None),
            ("IN=eth0 OUT= SRC=10.0.0.1", None),
        ] {
            let source = line(Stream::Kernel, json!({"MESSAGE": text})).map(|line| line.source);
            assert_eq!(source.as_deref(), wanted, "{text}");
        }
    }

    #[test]
    fn other_kernel_messages_are_served_by_their_priority() {
        for (priority, text, is_served) in [
            ("4", "NETDEV WATCHDOG: eth2 (ice): transmit queue 3 timed out", true),
            ("0", "a message of a future kernel", true),
            ("5", "a message of a future kernel", false),
            ("4", "FINAL_REJECT: IN=eth0 OUT= SRC=10.0.0.1", false),
            ("3", "audit: backlog limit exceeded", false),
        ] {
            let found = line(Stream::Kernel, json!({"MESSAGE": text, "PRIORITY": priority}));
            assert_eq!(found.is_some(), is_served, "{priority} {text}");
        }
    }

    #[test]
    fn a_user_cannot_log_in_the_name_of_a_daemon() {
        let from = |pid: &str, unit: &str| {
            let fields = json!({"MESSAGE": " WARN late", "_PID": pid, "_SYSTEMD_UNIT": unit,
                "UNIT": "coordinatool.service"});
            line(Stream::Daemons, fields)
                .map(|line| format!("{} {:?} {}", line.source, line.severity, line.text))
        };
        assert_eq!(from("9", "coordinatool-ha.service").unwrap(), "coordinatool-ha Warning late");
        assert_eq!(from("1", "init.scope").unwrap(), "coordinatool Warning late");
        assert_eq!(from("9", "user@1000.service"), None);
    }

    #[test]
    fn binary_and_long_messages_become_bounded_text() {
        let bytes = [b"Lustre: \xff".as_slice(), &[0xfe; 2000]].concat();
        let text = line(Stream::Kernel, json!({"MESSAGE": bytes})).unwrap().text;
        assert!(text.starts_with("Lustre: \u{fffd}") && text.ends_with('…') && text.len() <= MAX_TEXT_BYTES);
    }
}
