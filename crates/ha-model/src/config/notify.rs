//! Parses `notify`.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_alert::Severity;
use coordinatool_alert::receiver::{Notify, NotifyWay, Parameter, Topic};
use coordinatool_yaml::{Field, Node, Problem, Reader};

use super::keys;
use super::replication::Document;

/// The conventional path of the mail submission program on Unix.
const DEFAULT_SENDMAIL: &str = "/usr/sbin/sendmail";
const DEFAULT_MESSAGES_PER_HOUR: u32 = 20;
const MAX_RECEIVERS: usize = 16;
const MAX_WORDS: usize = 64;

/// The top level of a file that has only receivers.
const RECEIVERS_FILE: keys::Section =
    keys::Section { path: "", keys: &[("notify", "Receivers of notifications.")] };

/// Loads a file that has only the key `notify`, for a program that sends alerts. `file` is used only in
/// messages.
///
/// # Errors
/// Returns all errors. The file must have at least one receiver, and every receiver must subscribe to alerts.
pub fn load_receivers(text: &str, file: &str) -> Result<Vec<Arc<Notify>>, Vec<Problem>> {
    let mut reader = Reader::new(&crate::config::DIALECT, vec![file.to_owned()]);
    let mut receivers = Vec::new();
    if let Some(root) = reader.parse(text, 0)
        && let Some(fields) = reader.mapping_with_keys(reader.root(&root), &RECEIVERS_FILE.names())
    {
        receivers = read(&mut reader, &fields.get("notify"));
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

/// The topics that each receiver's configuration lists explicitly. For these topics, the receiver is also
/// notified of planned work.
///
/// [`Notify`] does not show whether a topic was listed or is a default. It cannot get a field for that,
/// because it is part of the stable Rust API.
#[derive(Debug, Clone, Default)]
pub struct ExplicitTopics(Vec<(Notify, Vec<Topic>)>);

impl ExplicitTopics {
    /// Reads the receivers of a configuration that has been validated.
    pub fn read(document: &Document) -> Self {
        let root = document.root();
        let mut reader = Reader::new(&crate::config::DIALECT, vec![String::new()]);
        let notify = reader.root(&root).get("notify");

        let mut receivers = Vec::new();
        for item in reader.list(&notify).unwrap_or_default() {
            let has_about = item.has("about");
            let has_severity = item.has("severity");
            let Some(receiver) = receiver(&mut reader, item) else { continue };

            let topics = if has_about {
                receiver.about.clone()
            } else if has_severity {
                vec![Topic::Alerts]
            } else {
                Vec::new()
            };
            receivers.push((receiver, topics));
        }
        Self(receivers)
    }

    /// Returns the topics that the configuration of `receiver` lists explicitly. If a reload has just added
    /// the receiver, it may be missing from `self`. All its topics are then returned, so that it misses no
    /// notification.
    pub fn of(&self, receiver: &Notify) -> Vec<Topic> {
        let mut equal = self.0.iter().filter(|(known, _)| known == receiver).peekable();
        if equal.peek().is_none() {
            return receiver.about.clone();
        }
        equal.flat_map(|(_, topics)| topics).copied().collect()
    }
}

/// Parses the list of receivers.
pub(super) fn read(reader: &mut Reader, notify: &Field<'_>) -> Vec<Arc<Notify>> {
    let items = reader.list(notify).unwrap_or_default();
    if items.len() > MAX_RECEIVERS {
        reader.error(&notify.at, format!("at most {MAX_RECEIVERS} receivers are allowed"));
    }
    items.into_iter().take(MAX_RECEIVERS).filter_map(|item| receiver(reader, item)).map(Arc::new).collect()
}

fn receiver(reader: &mut Reader, item: Field<'_>) -> Option<Notify> {
    let fields = reader.mapping_with_keys(item, &keys::NOTIFY.names())?;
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
    use crate::config::load;

    fn loaded(notify: &str) -> Result<Vec<Arc<Notify>>, String> {
        let text =
            format!("hosts: [{{hostname: a}}]\nresources: []\nresource_groups: []\nnotify:\n{notify}\n");
        let problems =
            |problems: Vec<crate::config::Problem>| problems.iter().map(ToString::to_string).collect();
        load(&text, "f").map(|loaded| loaded.config.notify).map_err(problems)
    }

    #[test]
    fn receivers_are_read() {
        let all = loaded(
            "- {mail: [a@x, root], from: ha@x, about: [fencing]}\n- {webhook: 'https://x/y', secrets: {authorization: /s}, \
             severity: critical, per_hour: 3}\n- {program: [/bin/x, -v]}\n- secrets: {webhook: /etc/url}",
        );
        let all = all.expect("good");
        assert_eq!(
            (all[0].about.as_slice(), all[0].per_hour),
            ([Topic::Fencing].as_slice(), DEFAULT_MESSAGES_PER_HOUR)
        );
        assert!(
            matches!(&all[0].way, NotifyWay::Mail { to, sendmail, .. } if to.len() == 2 && sendmail == DEFAULT_SENDMAIL)
        );
        assert_eq!((all[1].severity, all[1].per_hour, all[1].about.len()), (Severity::Critical, 3, 3));
        assert!(matches!(&all[2].way, NotifyWay::Program { words } if words[1] == "-v"));
        assert!(
            matches!(&all[3].way, NotifyWay::Webhook { url: Parameter::File(file), .. } if file == "/etc/url")
        );
    }

    #[test]
    fn only_the_topics_that_are_written_are_explicit() {
        let notify = "- {mail: a}\n- {mail: b, per_hour: 3}\n- {mail: c, severity: warning}\n\
                      - {mail: d, about: [failovers]}\n- {mail: e, about: [alerts, failovers, fencing]}";
        let receivers = loaded(notify).expect("good");
        let all = Topic::ALL.map(|(_, topic)| topic).to_vec();

        // The manager keeps the document as text.
        let text = String::from(Document::parse(&format!("notify:\n{notify}\n")).expect("good"));
        let explicit = ExplicitTopics::read(&Document::parse(&text).expect("good"));

        let topics: Vec<_> = receivers.iter().map(|receiver| explicit.of(receiver)).collect();
        assert_eq!(topics, [vec![], vec![], vec![Topic::Alerts], vec![Topic::Failovers], all.clone()]);
        assert_eq!(ExplicitTopics::default().of(&receivers[0]), all);
    }

    #[test]
    fn a_receivers_file_that_would_send_nothing_is_rejected() {
        assert_eq!(load_receivers("notify:\r\n- mail: root\r\n", "f").expect("good").len(), 1);
        for text in
            ["", "notify: []", "notify: [", "notfy: [{mail: a}]", "notify: [{mail: a, about: [fencing]}]"]
        {
            assert!(!load_receivers(text, "f").expect_err(text).is_empty());
        }
    }

    #[test]
    fn invalid_receivers_are_rejected() {
        for (text, expected_text) in [
            ("- {}", "exactly one of"),
            ("- {mail: a, program: /b}", "exactly one of"),
            ("- {mail: -oQ/tmp}", "cannot be used here"),
            ("- {mail: \"a\\nBcc: b\"}", "cannot be used here"),
            ("- {program: page}", "absolute path"),
            ("- {webhook: 'ftp://x'}", "not a valid http or https URL"),
            ("- {webhook: 'http://x', secrets: {password: /x}}", "unknown key"),
            ("- {mail: a, secrets: {authorization: /x}}", "only with `webhook`"),
            ("- {mail: a, about: [alert]}", "did you mean alerts?"),
            ("- {mail: a, severity: bad}", "critical or warning"),
            ("- {mail: a, per_hour: 0}", "from 1 to 3600"),
            ("- {mial: a}", "did you mean mail?"),
        ] {
            let message = loaded(text).expect_err(text);
            assert!(message.contains(expected_text), "{text}: {message}");
        }
    }
}
