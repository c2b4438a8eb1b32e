//! Writes a draft as YAML.

use coordinatool_ha_api::ids::HostId;

/// Formats a string as a YAML scalar, with quotes if it could be misread without them.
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

/// A YAML document that is built line by line.
#[derive(Default)]
pub(super) struct Text(pub String);

impl Text {
    /// Appends a line with control characters replaced. Labels and model names come from disks and must not
    /// be able to inject lines.
    pub(super) fn line(&mut self, line: &str) {
        self.0.extend(line.chars().map(|c| if c.is_control() { ' ' } else { c }).chain(['\n']));
    }

    pub(super) fn comments(&mut self, lines: impl IntoIterator<Item: AsRef<str>>) {
        lines.into_iter().for_each(|line| self.line(&format!("# {}", line.as_ref())));
    }

    pub(super) fn top_level_key(&mut self, key: &str, value: &str) {
        self.line(&format!("{key}: {}", scalar(value)));
    }

    pub(super) fn nids(&mut self, all: &[(&HostId, &[String])]) {
        if !all.is_empty() {
            self.line("nids:");
        }
        for (host, nids) in all {
            self.line(&format!("  {}: {}", scalar(host.as_str()), list(nids.iter().map(String::as_str))));
        }
    }

    /// Begins an entry of `zpools`.
    pub(super) fn begin_pool(&mut self, name: &str, comment: Option<&str>, hosts: &[HostId]) {
        self.begin_target(&scalar(name), comment, false);
        self.hosts(hosts);
    }

    /// Begins an entry of `targets`.
    pub(super) fn begin_target(&mut self, name: &str, comment: Option<&str>, is_mgs: bool) {
        self.line(&format!(
            "- name: {name}{}",
            comment.map(|text| format!("   # {text}")).unwrap_or_default()
        ));
        if is_mgs {
            self.line("  mgs: true");
        }
    }

    pub(super) fn key_of_entry(&mut self, key: &str, value: &str) {
        self.line(&format!("  {key}: {}", scalar(value)));
    }

    pub(super) fn mount_options(&mut self, options: &[&str]) {
        if !options.is_empty() {
            self.line(&format!("  mount_options: {}", list(options.iter().copied())));
        }
    }

    pub(super) fn hosts(&mut self, hosts: &[HostId]) {
        self.line(&format!("  hosts: {}", list(hosts.iter().map(HostId::as_str))));
    }
}
