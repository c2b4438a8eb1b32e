//! A draft as YAML.

use crate::ids::HostId;

/// A text as YAML: plain where that cannot be misread, else with quotes.
pub fn scalar(text: &str) -> String {
    let plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte))
        && !["null", "true", "false", "yes", "no", "on", "off", "y", "n"]
            .contains(&text.to_ascii_lowercase().as_str());
    if plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

fn list<'a>(items: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", items.into_iter().map(scalar).collect::<Vec<_>>().join(", "))
}

/// What is written, line by line.
#[derive(Default)]
pub(super) struct Text(pub String);

impl Text {
    /// Labels and models are whatever somebody has written on a disk: they must not end their line.
    pub fn line(&mut self, line: &str) {
        self.0.extend(line.chars().map(|c| if c.is_control() { ' ' } else { c }).chain(['\n']));
    }

    pub fn comments(&mut self, lines: impl IntoIterator<Item: AsRef<str>>) {
        lines.into_iter().for_each(|line| self.line(&format!("# {}", line.as_ref())));
    }

    pub fn top(&mut self, key: &str, value: &str) {
        self.line(&format!("{key}: {}", scalar(value)));
    }

    pub fn nids(&mut self, all: &[(&HostId, &[String])]) {
        if !all.is_empty() {
            self.line("nids:");
        }
        for (host, nids) in all {
            self.line(&format!("  {}: {}", scalar(host.as_str()), list(nids.iter().map(String::as_str))));
        }
    }

    /// Begins an entry of `targets`.
    pub fn target(&mut self, name: &str, comment: Option<&str>, is_mgs: bool) {
        self.line(&format!(
            "- name: {name}{}",
            comment.map(|text| format!("   # {text}")).unwrap_or_default()
        ));
        if is_mgs {
            self.line("  mgs: true");
        }
    }

    pub fn key(&mut self, key: &str, value: &str) {
        self.line(&format!("  {key}: {}", scalar(value)));
    }

    pub fn hosts(&mut self, hosts: &[HostId]) {
        self.line(&format!("  hosts: {}", list(hosts.iter().map(HostId::as_str))));
    }
}
