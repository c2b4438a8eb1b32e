//! Finds the topics that the receivers under `notify` ask for explicitly.

use coordinatool_alert::receiver::{HA_DIALECT, Notify, Topic, read_receiver};
use coordinatool_yaml::Reader;

use super::replication::Document;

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
        let mut reader = Reader::new(&HA_DIALECT, vec![String::new()]);
        let notify = reader.root(&root).get("notify");

        let mut receivers = Vec::new();
        for item in reader.list(&notify).unwrap_or_default() {
            let has_about = item.has("about");
            let has_severity = item.has("severity");
            let Some(receiver) = read_receiver(&mut reader, item) else { continue };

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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coordinatool_alert::Severity;
    use coordinatool_alert::receiver::{DEFAULT_MESSAGES_PER_HOUR, DEFAULT_SENDMAIL, NotifyWay, Parameter};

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
