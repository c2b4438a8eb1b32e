//! The policy file, its conditions and hints, and robinhood's configuration.

use std::path::Path;

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::condition::{Condition, Context, FileView, NoAccounts, Truth};
use coordinatool_policy_core::file::{Attributes, Details};
use coordinatool_policy_core::hints::{Hints, MAX_DATA_BYTES};
use coordinatool_policy_core::{config, robinhood};

/// Splits the input into a line of text and a file's path.
fn text_and_path(data: &[u8]) -> (String, &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    (String::from_utf8_lossy(parts.next().unwrap()).into_owned(), parts.next().unwrap_or_default())
}

/// The canonical text parses to the same condition, and further attributes never change a definite result.
pub fn condition(data: &[u8]) {
    let (text, path) = text_and_path(data);
    let context = Context { mount: Path::new("/mnt/lustre"), accounts: &NoAccounts };
    let Ok(condition) = Condition::parse(&text, &context) else { return };
    assert_eq!(Condition::parse(&condition.to_string(), &context).as_ref(), Ok(&condition));
    let attributes = Attributes::default();
    let now = Timestamp(86_400);
    let partial = condition.evaluate(&FileView::at(None, &attributes, None), now);
    let complete = condition.evaluate(&FileView::at(Some(path), &attributes, Some(&[])), now);
    assert!(partial == Truth::Unknown || partial == complete);
}

/// A rejected file has an error, and every message is printable and refers to a line of the file.
pub fn file(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let settings = config::parse_without_rules(&text);
    let problems = match config::parse(&text, &NoAccounts) {
        Ok(parsed) => {
            assert_eq!(settings.unwrap().mount, parsed.config.mount);
            parsed.warnings
        }
        Err(errors) => {
            assert!(!errors.is_empty());
            errors
        }
    };
    // The YAML parser puts the end of the input on a line of its own.
    let lines = 1..=text.split(['\n', '\r']).count() + 1;
    for problem in problems {
        assert!(lines.contains(&problem.line) && !problem.message.contains(char::is_control), "{problem:?}");
    }
}

/// A path adds no separator to the hints.
pub fn hints(data: &[u8]) {
    let (template, path) = text_and_path(data);
    let file = Details { paths: Some(vec![path.to_vec()]), ..Details::default() };
    let Ok(rendered) = Hints::parse(&template).and_then(|hints| hints.render(&file)) else { return };
    let separators = |text: &[u8]| text.iter().filter(|byte| b",= \0".contains(byte)).count();
    assert_eq!(separators(&rendered), separators(template.as_bytes()));
    assert!(rendered.len() <= MAX_DATA_BYTES);
}

/// Every included file is the input itself.
struct OneFile(String);

impl robinhood::Sources for OneFile {
    fn read(&self, _path: &Path) -> std::io::Result<String> {
        Ok(self.0.clone())
    }

    fn variable(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }
}

/// The result is a valid policy file, with a rule for each converted policy.
pub fn robinhood(data: &[u8]) {
    let sources = OneFile(String::from_utf8_lossy(data).into_owned());
    let Ok(import) = robinhood::import(Path::new("main.conf"), &sources, &NoAccounts) else { return };
    let rules = config::parse(&import.yaml, &NoAccounts).unwrap().config.policy.rules;
    assert!(import.converted.iter().all(|policy| rules.iter().any(|rule| rule.name.starts_with(policy))));
}
