//! Reading `notify`.

use std::sync::Arc;

use super::keys;
use super::model::{Notify, NotifyWay, Parameter, Topic};
use super::read::{Fields, Reader, below};
use super::yaml::{Node, Value};
use crate::ha::status::Severity;

/// Program that takes mail, on every Unix.
const SENDMAIL: &str = "/usr/sbin/sendmail";
const PER_HOUR: u32 = 20;
const MAX_RECEIVERS: usize = 16;
const MAX_WORDS: usize = 64;

/// Reads who is told.
pub(super) fn read(reader: &mut Reader, node: Option<&Node>) -> Vec<Arc<Notify>> {
    let Some(node) = node else { return Vec::new() };
    let items = reader.list(node, "notify").unwrap_or_default();
    if items.len() > MAX_RECEIVERS {
        reader.error(node.place, "notify", format!("more than {MAX_RECEIVERS} receivers"));
    }
    let one = |(index, node): (usize, &Node)| receiver(reader, node, &format!("notify[{index}]"));
    items.iter().take(MAX_RECEIVERS).enumerate().filter_map(one).map(Arc::new).collect()
}

fn receiver(reader: &mut Reader, node: &Node, path: &str) -> Option<Notify> {
    let fields = reader.fields(node, path, &keys::NOTIFY)?;
    let secrets = fields.get("secrets").map(|node| secrets(reader, node, path)).unwrap_or_default();
    let has = |name: &str| secrets.iter().find(|(known, _)| known == name).map(|(_, file)| file.clone());
    let given = |name: &str| fields.get(name).is_some() || name == "webhook" && has(name).is_some();
    let ways: Vec<&str> = ["mail", "webhook", "program"].into_iter().filter(|way| given(way)).collect();
    let [way] = ways.as_slice() else {
        let message = "exactly one of `mail`, `webhook` and `program` says how";
        reader.error(node.place, path, message);
        return None;
    };
    for (name, wanted) in [("from", "mail"), ("sendmail", "mail"), ("secrets", "webhook")] {
        if let Some(node) = fields.get(name).filter(|_| *way != wanted) {
            reader.error(node.place, &below(path, name), format!("this belongs to `{wanted}`"));
        }
    }
    let way = match *way {
        "mail" => NotifyWay::Mail {
            to: words(reader, &fields, path, "mail")?,
            from: words(reader, &fields, path, "from").and_then(|from| from.into_iter().next()),
            sendmail: file(reader, &fields, path, "sendmail").unwrap_or_else(|| SENDMAIL.to_owned()),
        },
        "webhook" => {
            let url = match has("webhook") {
                Some(file) => Parameter::File(file),
                None => Parameter::Plain(url(reader, &fields, path)?),
            };
            NotifyWay::Webhook { url, authorization: has("authorization").map(Parameter::File) }
        }
        _ => {
            let words = words(reader, &fields, path, "program")?;
            if !words.first().is_some_and(|program| program.starts_with('/')) {
                let hint = "a list holds its arguments as well".to_owned();
                let message = "the path of a program is expected, from /";
                reader.error_with_hint(node.place, &below(path, "program"), message, hint);
                return None;
            }
            NotifyWay::Program { words }
        }
    };
    let severity = fields.get("severity").and_then(|node| severity(reader, node, path));
    let per_hour = fields.get("per_hour");
    let per_hour = per_hour.and_then(|node| reader.whole(node, &below(path, "per_hour"), 1..=3600));
    let about = fields.get("about").map(|node| about(reader, node, path));
    Some(Notify {
        way,
        about: about.unwrap_or_else(|| Topic::ALL.iter().map(|(_, topic)| *topic).collect()),
        severity: severity.unwrap_or(Severity::Warning),
        per_hour: per_hour.unwrap_or(PER_HOUR),
    })
}

/// A text or a list of them; none may be empty, begin with `-` (which would be an option) or hold a line break.
fn words(reader: &mut Reader, fields: &Fields<'_>, path: &str, key: &str) -> Option<Vec<String>> {
    let node = fields.get(key)?;
    let at = below(path, key);
    let items = match &node.value {
        Value::List(items) if (1..=MAX_WORDS).contains(&items.len()) => items.as_slice(),
        Value::List(_) => {
            reader.error(node.place, &at, format!("one to {MAX_WORDS} texts are expected"));
            return None;
        }
        _ => std::slice::from_ref(node),
    };
    let mut words = Vec::new();
    for node in items {
        let text = reader.text(node, &at)?;
        let is_option = text.starts_with('-') && key != "program";
        if text.is_empty() || is_option || text.contains(char::is_control) {
            reader.error(node.place, &at, format!("{} cannot be used here", node.describe()));
            return None;
        }
        words.push(text.to_owned());
    }
    Some(words)
}

fn file(reader: &mut Reader, fields: &Fields<'_>, path: &str, key: &str) -> Option<String> {
    let node = fields.get(key)?;
    let text = reader.text(node, &below(path, key))?;
    if !text.starts_with('/') || text.contains(char::is_control) {
        reader.error(node.place, &below(path, key), "the path of a file is expected, from /");
        return None;
    }
    Some(text.to_owned())
}

fn url(reader: &mut Reader, fields: &Fields<'_>, path: &str) -> Option<String> {
    let node = fields.get("webhook")?;
    let at = below(path, "webhook");
    let text = reader.text(node, &at)?;
    let scheme = ["http://", "https://"].iter().any(|scheme| text.starts_with(scheme));
    if !scheme || text.contains(|c: char| c.is_control() || c.is_whitespace()) {
        reader.error(node.place, &at, format!("{} is not the URL of a web page", node.describe()));
        return None;
    }
    Some(text.to_owned())
}

fn secrets(reader: &mut Reader, node: &Node, path: &str) -> Vec<(String, String)> {
    let at = below(path, "secrets");
    let mut secrets = Vec::new();
    for (name, (place, file)) in reader.texts(node, &at) {
        if !matches!(name.as_str(), "webhook" | "authorization") {
            let hint = "known here: webhook (the URL), authorization (a header)".to_owned();
            reader.error_with_hint(place, &below(&at, &super::problem::shown(&name)), "unknown key", hint);
        } else if !file.starts_with('/') || file.contains('\0') {
            reader.error(place, &below(&at, &name), "the path of a file is expected, from /");
        } else {
            secrets.push((name, file));
        }
    }
    secrets
}

fn severity(reader: &mut Reader, node: &Node, path: &str) -> Option<Severity> {
    let at = below(path, "severity");
    match reader.text(node, &at)? {
        "critical" => Some(Severity::Critical),
        "warning" => Some(Severity::Warning),
        _ => {
            reader.error(
                node.place,
                &at,
                format!("critical or warning is expected, not {}", node.describe()),
            );
            None
        }
    }
}

fn about(reader: &mut Reader, node: &Node, path: &str) -> Vec<Topic> {
    let at = below(path, "about");
    let mut topics = Vec::new();
    for node in reader.list(node, &at).unwrap_or_default() {
        let Some(text) = reader.text(node, &at) else { continue };
        match Topic::ALL.iter().find(|(name, _)| *name == text) {
            Some((_, topic)) => topics.push(*topic),
            None => {
                let hint = reader.suggest(text, Topic::ALL.iter().map(|(name, _)| *name));
                let message = format!("alerts, failovers or fencing is expected, not {}", node.describe());
                reader.error_with_hint(node.place, &at, message, hint);
            }
        }
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ha::config::load;

    fn loaded(notify: &str) -> Result<Vec<Arc<Notify>>, String> {
        let text =
            format!("hosts: [{{hostname: a}}]\nresources: []\nresource_groups: []\nnotify:\n{notify}\n");
        let problems =
            |problems: Vec<crate::ha::config::Problem>| problems.iter().map(ToString::to_string).collect();
        load(&text, "f").map(|loaded| loaded.config.notify).map_err(problems)
    }

    #[test]
    fn receivers_are_read() {
        let all = loaded(
            "- {mail: [a@x, root], from: ha@x, about: [fencing]}\n- {webhook: 'https://x/y', secrets: {authorization: /s}, \
             severity: critical, per_hour: 3}\n- {program: [/bin/x, -v]}\n- secrets: {webhook: /etc/url}",
        );
        let all = all.expect("good");
        assert_eq!((all[0].about.as_slice(), all[0].per_hour), ([Topic::Fencing].as_slice(), PER_HOUR));
        assert!(
            matches!(&all[0].way, NotifyWay::Mail { to, sendmail, .. } if to.len() == 2 && sendmail == SENDMAIL)
        );
        assert_eq!((all[1].severity, all[1].per_hour, all[1].about.len()), (Severity::Critical, 3, 3));
        assert!(matches!(&all[2].way, NotifyWay::Program { words } if words[1] == "-v"));
        assert!(
            matches!(&all[3].way, NotifyWay::Webhook { url: Parameter::File(file), .. } if file == "/etc/url")
        );
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for (text, says) in [
            ("- {}", "exactly one of"),
            ("- {mail: a, program: /b}", "exactly one of"),
            ("- {mail: -oQ/tmp}", "cannot be used here"),
            ("- {mail: \"a\\nBcc: b\"}", "cannot be used here"),
            ("- {program: page}", "from /"),
            ("- {webhook: 'ftp://x'}", "not the URL"),
            ("- {webhook: 'http://x', secrets: {password: /x}}", "unknown key"),
            ("- {mail: a, secrets: {authorization: /x}}", "belongs to `webhook`"),
            ("- {mail: a, about: [alert]}", "did you mean alerts?"),
            ("- {mail: a, severity: bad}", "critical or warning"),
            ("- {mail: a, per_hour: 0}", "from 1 to 3600"),
            ("- {mial: a}", "did you mean mail?"),
        ] {
            let said = loaded(text).expect_err(text);
            assert!(said.contains(says), "{text}: {said}");
        }
    }
}
