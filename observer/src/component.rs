//! A part of the storage, from an enclosure to a pool, as Linux or a plugin tells of it (`docs/storage.md`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::metrics::{Family, Metrics};

static STATE: Family =
    Family::gauge("coordinatool_storage_state", "How a storage component is: 0 ok, 1 degraded, 2 failed");
static STATISTIC: Family =
    Family::gauge("coordinatool_storage_statistic", "What a storage component counts or measures");

/// A part of the storage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Component {
    /// Unique among those of its source.
    pub id: String,
    /// What it is: `disk`, `raid`, `enclosure`.
    pub kind: String,
    /// What people call it, if not by its id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it is on every server that sees it, as [`plain_wwid`] writes that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wwid: Option<String>,
    /// Ids of the components that it consists of, or needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Model, size, slot and the like.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Value>,
    /// How it is, if it can tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<Health>,
    /// What is wrong with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// What it counts or measures.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, Number>,
}

/// How a component is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Nothing is wrong.
    Ok,
    /// It works, but has lost redundancy or is about to fail.
    Degraded,
    /// It does not work.
    Failed,
}

impl Component {
    /// One of which nothing more is known.
    pub fn new(id: impl Into<String>, kind: &str) -> Self {
        Self { id: id.into(), kind: kind.to_owned(), ..Self::default() }
    }

    /// Adds an attribute, if there is one.
    pub fn describe(&mut self, name: &str, value: Option<impl Into<Value>>) {
        self.attributes.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Adds a statistic, if there is one.
    pub fn count(&mut self, name: &str, value: Option<u64>) {
        self.statistics.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Sets its state; `problem` is kept unless that is [`Health::Ok`].
    pub fn set_state(&mut self, state: Health, problem: impl Into<String>) {
        self.state = Some(state);
        self.problem = (state != Health::Ok).then(|| problem.into());
    }

    /// Adds its state and statistics to the metrics of a source.
    pub fn measure(&self, source: &str, metrics: &mut Metrics) {
        let labels = [("source", source), ("kind", &self.kind), ("id", &self.id)];
        if let Some(state) = self.state {
            metrics.add(&STATE, &labels, state as u64);
        }
        for (name, value) in &self.statistics {
            metrics.add_number(&STATISTIC, &[&labels[..], &[("name", name)]].concat(), value);
        }
    }
}

/// A world wide id as its hexadecimal digits, however it was written: by the kernel (`naa.600a…`, `eui.…`: `scsi_vpd_lun_id`,
/// drivers/scsi/scsi_lib.c), by `scsi_id` and multipath (a 3 or 2 for its type in front), or by an array (`60:0A:…`).
/// `None` for what is no such number.
pub fn plain_wwid(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let prefixes = ["naa.", "eui.", "wwn-0x", "0x"];
    let digits = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(&text);
    let digits = digits.replace([':', '-', ' '], "");
    let digits = digits.strip_prefix(['2', '3']).filter(|_| digits.len() % 2 == 1).unwrap_or(&digits);
    // Disks without an id have zeros.
    let is_number =
        digits.bytes().all(|byte| byte.is_ascii_hexdigit()) && digits.contains(|digit| digit != '0');
    (is_number && [16, 24, 32].contains(&digits.len())).then(|| digits.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wwid_is_the_same_however_it_is_written() {
        let long = "600a098000f63a1b000012ab5e4f0c11";
        for (text, plain) in [
            ("naa.600a098000f63a1b000012ab5e4f0c11\n", Some(long)),
            ("3600a098000f63a1b000012ab5e4f0c11", Some(long)),
            ("60:0A:09:80:00:F6:3A:1B:00:00:12:AB:5E:4F:0C:11", Some(long)),
            ("wwn-0x5000c500a1b2c3d4", Some("5000c500a1b2c3d4")),
            ("0x5000C500A1B2C3D4", Some("5000c500a1b2c3d4")),
            ("35000c500a1b2c3d4", Some("5000c500a1b2c3d4")),
            ("naa.3000c500a1b2c3d4", Some("3000c500a1b2c3d4")),
            ("eui.0025388b91b2c3d4", Some("0025388b91b2c3d4")),
            ("eui.0000000000000000", None),
            ("t10.ATA     QEMU HARDDISK", None),
            ("5000c500a1b2c3", None),
            ("", None),
        ] {
            assert_eq!(plain_wwid(text).as_deref(), plain, "{text}");
        }
    }
}
