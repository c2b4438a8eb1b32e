//! Parses the key `notify`, in the HA configuration or in a file of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_yaml::{Dialect, ErrorLocation, Field, Node, NullValue, Problem, Reader};

use super::{Notify, NotifyWay, Parameter, Topic};
use crate::Severity;

/// The conventional path of the mail submission program on Unix.
pub const DEFAULT_SENDMAIL: &str = "/usr/sbin/sendmail";
pub const DEFAULT_MESSAGES_PER_HOUR: u32 = 20;
const MAX_RECEIVERS: usize = 16;
const MAX_WORDS: usize = 64;

/// The keys of a receiver, with their descriptions.
pub const KEYS: &[(&str, &str)] = &[
    ("mail", "A mail address or a list of addresses."),
    ("from", "Sender address of the mail. Default: chosen by sendmail."),
    ("sendmail", "The program that sends the mail. Default: /usr/sbin/sendmail."),
    ("webhook", "A URL that receives notifications in Alertmanager's webhook format."),
    (
        "secrets",
        "A mapping from `webhook` (the URL) or `authorization` (the HTTP header) to the file that holds \
         the value. The file must be readable only by root.",
    ),
    (
        "program",
        "A program, or a list of the program and its arguments. It reads the webhook payload from \
         standard input.",
    ),
    (
        "about",
        "List of topics: `alerts`, `failovers`, `fencing`. If this key is set, the receiver is also \
         notified of planned work, such as a move, in these topics. Default: all topics, but planned \
         work only if it fails or takes too long.",
    ),
    (
        "severity",
        "Minimum severity of alerts: `critical` or `warning`. The receiver gets alerts that are caused \
         by planned work, such as a move, only if this key is set. Default: warning.",
    ),
    (
        "per_hour",
        "Maximum number of messages per hour. Above this rate, notifications are combined. Default: 20.",
    ),
];

/// The syntax of the HA configuration, in which HALO accepts null for an optional key. A file of receivers has
/// the same syntax, so that `notify` can be copied between them.
pub const HA_DIALECT: Dialect = Dialect {
    null: NullValue::Missing,
    errors_at: ErrorLocation::ValueWithPath,
    allows_extension_keys: true,
    max_errors: usize::MAX,
};

/// Loads a file that has only the key `notify`, for a program that sends alerts. `file` is used only in
/// messages.
///
/// # Errors
/// Returns all errors. The file must have at least one receiver, and every receiver must subscribe to alerts.
pub fn load_receivers(text: &str, file: &str) -> Result<Vec<Arc<Notify>>, Vec<Problem>> {
    let mut reader = Reader::new(&HA_DIALECT, vec![file.to_owned()]);
    let mut receivers = Vec::new();
    if let Some(root) = reader.parse(text, 0)
        && let Some(fields) = reader.mapping_with_keys(reader.root(&root), &["notify"])
    {
        receivers = read_receivers(&mut reader, &fields.get("notify"));
    }
    if !reader.errors.is_empty() {
        return Err(reader.errors);
    }

    if receivers.is_empty() {
        let problem = Problem::of_file(file, "the file has no receiver");
        return Err(vec![problem.hint("write `notify: [{mail: root}]`")]);
    }

    // The caller sends only alerts. Only the HA manager sends notifications about other topics.
    if receivers.iter().any(|receiver| !receiver.about.contains(&Topic::Alerts)) {
        let message = "a receiver would get no messages, because its `about` list does not include `alerts`";
        return Err(vec![Problem::of_file(file, message)]);
    }
    Ok(receivers)
}

/// Parses the list of receivers.
pub fn read_receivers(reader: &mut Reader, notify: &Field<'_>) -> Vec<Arc<Notify>> {
    let items = reader.list(notify).unwrap_or_default();
    if items.len() > MAX_RECEIVERS {
        reader.error(&notify.at, format!("at most {MAX_RECEIVERS} receivers are allowed"));
    }
    items
        .into_iter()
        .take(MAX_RECEIVERS)
        .filter_map(|item| read_receiver(reader, item))
        .map(Arc::new)
        .collect()
}

/// Parses one item of the list of receivers.
pub fn read_receiver(reader: &mut Reader, item: Field<'_>) -> Option<Notify> {
    let names: Vec<_> = KEYS.iter().map(|(name, _)| *name).collect();
    let fields = reader.mapping_with_keys(item, &names)?;
    Some(Notify {
        way: delivery_method(reader, &fields)?,
        severity: severity(reader, &fields.get("severity")).unwrap_or(Severity::Warning),
        per_hour: reader.integer(&fields.get("per_hour"), 1..=3600).unwrap_or(DEFAULT_MESSAGES_PER_HOUR),
        about: about(reader, &fields.get("about"))
            .unwrap_or_else(|| Topic::ALL.map(|(_, topic)| topic).into()),
    })
}

/// Parses how a receiver is notified. The receiver must have exactly one of the keys `mail`, `webhook` and
/// `program`. Returns `None` if it has none or several of these keys, or if the key's value is invalid.
fn delivery_method(reader: &mut Reader, fields: &Field<'_>) -> Option<NotifyWay> {
    // The URL of a webhook may be a secret, so it can be given under `secrets` instead.
    let mut secret_files = read_secret_files(reader, &fields.get("secrets"));
    let mut methods = vec!["mail", "webhook", "program"];
    methods.retain(|method| fields.has(method) || secret_files.contains_key(*method));
    let [method] = methods[..] else {
        let message = "a receiver needs exactly one of `mail`, `webhook` and `program`";
        return reader.reject(&fields.at, message);
    };

    for (key, required_method) in [("from", "mail"), ("sendmail", "mail"), ("secrets", "webhook")] {
        if fields.has(key) && method != required_method {
            reader.error(&fields.get(key).at, format!("this key can be used only with `{required_method}`"));
        }
    }

    Some(match method {
        "mail" => NotifyWay::Mail {
            to: one_or_more_words(reader, fields, "mail")?,
            from: one_or_more_words(reader, fields, "from").and_then(|from| from.into_iter().next()),
            sendmail: absolute_path(reader, &fields.get("sendmail")).unwrap_or(DEFAULT_SENDMAIL).to_owned(),
        },
        "webhook" => NotifyWay::Webhook {
            url: secret_files.remove("webhook").or_else(|| url(reader, &fields.get("webhook")))?,
            authorization: secret_files.remove("authorization"),
        },
        // Only `program` is left.
        _ => NotifyWay::Program { words: command_line(reader, fields)? },
    })
}

fn command_line(reader: &mut Reader, fields: &Field<'_>) -> Option<Vec<String>> {
    let words = one_or_more_words(reader, fields, "program")?;
    if !words.first().is_some_and(|program| program.starts_with('/')) {
        let hint = Some("to pass arguments, write a list");
        return reader.reject_with_hint(
            &fields.at.key("program"),
            "expected the absolute path of a program",
            hint,
        );
    }
    Some(words)
}

/// Parses a string or a list of strings. A string must not be empty or contain a control character. Unless
/// `key` is `program`, a string must not start with `-` either, because it would be read as an option.
fn one_or_more_words(reader: &mut Reader, fields: &Field<'_>, key: &str) -> Option<Vec<String>> {
    const COMPLAINT: &str = "cannot be used here: it is empty, starts with - or contains a control character";

    let field = fields.find(key)?;
    let items = field.elements();
    if !(1..=MAX_WORDS).contains(&items.len()) {
        return reader.reject(&field.at, format!("expected 1 to {MAX_WORDS} strings"));
    }

    let mut words = Vec::new();
    for item in items {
        let word = reader.text_matching(&item, COMPLAINT, |text| {
            let is_option = text.starts_with('-') && key != "program";
            !text.is_empty() && !is_option && !text.contains(char::is_control)
        })?;
        words.push(word.to_owned());
    }
    Some(words)
}

fn absolute_path<'a>(reader: &mut Reader, field: &Field<'a>) -> Option<&'a str> {
    let text = reader.text(field)?;
    if !text.starts_with('/') || text.contains(char::is_control) {
        return reader.reject(&field.at, "expected the absolute path of a file");
    }
    Some(text)
}

fn url(reader: &mut Reader, field: &Field<'_>) -> Option<Parameter> {
    let url = reader.text_matching(field, "is not a valid http or https URL", |text| {
        let scheme = ["http://", "https://"].iter().any(|scheme| text.starts_with(scheme));
        scheme && !text.contains(|c: char| c.is_control() || c.is_whitespace())
    })?;
    Some(Parameter::Plain(url.to_owned()))
}

fn read_secret_files(reader: &mut Reader, field: &Field<'_>) -> BTreeMap<String, Parameter> {
    let mut secrets = BTreeMap::new();
    for (name, (at, file)) in reader.string_map(field) {
        if !matches!(name.as_str(), "webhook" | "authorization") {
            let hint = "valid keys: webhook (the URL), authorization (the HTTP header)".to_owned();
            reader.error_with_hint(&at, "unknown key", hint);
        } else if !file.starts_with('/') || file.contains('\0') {
            reader.error(&at, "expected the absolute path of a file");
        } else {
            secrets.insert(name, Parameter::File(file));
        }
    }
    secrets
}

fn severity(reader: &mut Reader, field: &Field<'_>) -> Option<Severity> {
    let text = reader.text(field)?;
    reader.value(field, "critical or warning", |_| match text {
        "critical" => Some(Severity::Critical),
        "warning" => Some(Severity::Warning),
        _ => None,
    })
}

fn about(reader: &mut Reader, field: &Field<'_>) -> Option<Vec<Topic>> {
    let mut topics = Vec::new();
    for node in reader.value(field, "a list", Node::items)? {
        let item = field.part(node);
        let Some(text) = reader.text(&item) else { continue };
        match Topic::ALL.iter().find(|(name, _)| *name == text) {
            Some((_, topic)) => topics.push(*topic),
            None => {
                let message = format!("expected alerts, failovers or fencing, found {}", node.describe());
                reader.error_with_suggestion(
                    &item.at,
                    message,
                    text,
                    Topic::ALL.iter().map(|(name, _)| *name),
                );
            }
        }
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receivers_file_that_would_send_nothing_is_rejected() {
        assert_eq!(load_receivers("notify:\r\n- mail: root\r\n", "f").expect("good").len(), 1);
        for text in
            ["", "notify: []", "notify: [", "notfy: [{mail: a}]", "notify: [{mail: a, about: [fencing]}]"]
        {
            assert!(!load_receivers(text, "f").expect_err(text).is_empty());
        }
    }
}
