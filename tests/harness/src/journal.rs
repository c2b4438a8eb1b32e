//! Reads the copytool's log of steps (`lustre-sim-copytool --steps`).

use std::path::Path;

use serde::Deserialize;

/// One step of one action.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Step {
    /// The kind of step: `received`, `begun`, `dropped` or `ended`.
    pub step: String,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`, `CANCEL`.
    pub action: String,
    /// The FID, such as `0x200000402:0x1:0x0`.
    pub fid: String,
    /// The cookie that the copytool received.
    pub cookie: u64,
    /// The archive id of the action list that contained the request.
    #[serde(default)]
    pub archive_id: u32,
    /// The item length that the copytool received: 72 bytes plus the data.
    #[serde(default)]
    pub hai_len: u32,
    /// The request data in hexadecimal, with the length given by `hai_len`.
    #[serde(default)]
    pub data: String,
    /// The call's result or the reported errno: zero or positive.
    #[serde(default)]
    pub errno: i32,
    /// The process that took the step.
    #[serde(default)]
    pub pid: u32,
}

impl Step {
    /// Returns the request data without its zero padding.
    pub fn text(&self) -> String {
        let bytes: Vec<u8> = self.bytes();
        let end = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        String::from_utf8_lossy(&bytes[..end]).into_owned()
    }

    /// Returns the request data as the copytool received it.
    pub fn bytes(&self) -> Vec<u8> {
        self.data
            .as_bytes()
            .chunks(2)
            .map(|pair| u8::from_str_radix(&String::from_utf8_lossy(pair), 16).expect("data is hexadecimal"))
            .collect()
    }
}

/// Parses all complete lines of a journal. Returns no steps if the file does not exist yet.
pub fn read_journal(path: &Path) -> Vec<Step> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    whole
        .lines()
        .map(|line| {
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{}: {error}: {line}", path.display()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_loses_its_padding_only() {
        let line =
            r#"{"step":"begun","action":"ARCHIVE","fid":"0x1:0x2:0x0","cookie":7,"data":"61006200000000"}"#;
        let step: Step = serde_json::from_str(line).unwrap();
        assert_eq!(step.text(), "a\0b");
        assert_eq!(step.bytes().len(), 7);
    }
}
