//! The three-way comparison of one file: as setup last generated it, as it is, and as the bundle has it.

use coordinatool_ha_model::config::may_be_secret;
use coordinatool_yaml::{Node, Value};
use rustls::pki_types::pem::{PemObject, SectionKind};

use super::state::Version;
use super::text::{self, Line};
use crate::bundle::{File, FileKind, digest};
use crate::report::Change;

/// The only setting in the configuration files that coordinatool's packages install.
const PACKAGED_SETTING: &str = "plain_role mover";

/// A file on the host.
#[derive(Clone, Default)]
pub(crate) struct Found {
    pub content: String,
    /// Whether its mode or its group differs from the bundle's.
    pub has_other_permissions: bool,
}

/// The change of a file, and its content afterwards.
pub(super) struct Decision {
    pub change: Change,
    pub content: String,
}

/// Returns `None` if the file is already as the bundle has it.
pub(super) fn decide(base: Option<&Version>, found: Option<&Found>, wanted: &File) -> Option<Decision> {
    let generated = |change| Some(Decision { change, content: wanted.content.clone() });
    let Some(found) = found else { return generated(Change::Create) };

    // The administrator may change the mode of a configuration file. The mode of any other file, such as a
    // private key, is restored.
    if found.content == wanted.content {
        if found.has_other_permissions && !wanted.kind.is_editable() {
            return generated(Change::RestorePermissions);
        }
        return None;
    }

    let Some(base) = base else {
        let is_default = wanted.kind.is_editable() && has_no_settings(&found.content);
        return generated(if is_default { Change::ReplaceDefault } else { Change::Conflict });
    };
    if digest(&found.content) == base.digest {
        return generated(Change::Update);
    }

    if is_damaged(base, found, wanted) {
        return generated(Change::Repair);
    }
    if is_sample(base, found) {
        return generated(Change::ReplaceDefault);
    }

    // The file was edited.
    let merged = match &base.text {
        Some(base) if wanted.kind == FileKind::HaConfiguration => {
            merge_ha(base, &found.content, &wanted.content)
        }
        Some(base) => text::merge(base, &found.content, &wanted.content),
        None => None,
    };
    match merged {
        _ if digest(&wanted.content) == base.digest => {
            Some(Decision { change: Change::KeepEdit, content: found.content.clone() })
        }
        Some(content) if content == found.content => Some(Decision { change: Change::KeepEdit, content }),
        Some(content) => Some(Decision { change: Change::Merge, content }),
        None => generated(Change::Conflict),
    }
}

/// Returns whether a file cannot be the result of an edit, because no service could use it. A full disk or a
/// power loss leaves a file empty, filled with zeros or cut short.
fn is_damaged(base: &Version, found: &Found, wanted: &File) -> bool {
    let is_blank = found.content.chars().all(|character| character.is_whitespace() || character == '\0');
    let missing_end = base.text.as_deref().and_then(|text| text.strip_prefix(&found.content));
    let is_cut_short =
        !found.content.ends_with('\n') && missing_end.is_some_and(|rest| !rest.starts_with('\n'));
    is_blank || is_cut_short || (is_pem(&wanted.content) && !is_pem(&found.content))
}

/// Returns whether a new installation of the package has replaced setup's file with the sample. A file whose
/// settings were commented out by hand still has the comment with which setup's file begins.
fn is_sample(base: &Version, found: &Found) -> bool {
    let first_line = base.text.as_deref().and_then(|text| text.lines().next());
    let lacks_header = first_line.is_some_and(|line| line.starts_with('#') && !found.content.contains(line));
    lacks_header && has_no_settings(&found.content)
}

/// Returns whether a text has at least one key or certificate in PEM format, and no incomplete one.
fn is_pem(text: &str) -> bool {
    let sections: Result<Vec<(SectionKind, Vec<u8>)>, _> =
        PemObject::pem_slice_iter(text.as_bytes()).collect();
    sections.is_ok_and(|sections| !sections.is_empty())
}

/// Returns whether a file has no setting other than the one that coordinatool's packages install.
pub(crate) fn has_no_settings(text: &str) -> bool {
    text.lines()
        .map(str::trim)
        .all(|line| line.is_empty() || line.starts_with('#') || line == PACKAGED_SETTING)
}

/// Merges the HA configuration. If a manager was down during a configuration change, it later writes the
/// change into its own file. It uses its own formatting, and adds a comment that must stay. This function
/// therefore compares the YAML values first, and merges line by line only if necessary.
fn merge_ha(base: &str, found: &str, wanted: &str) -> Option<String> {
    if has_same_values(found, wanted) {
        return Some(found.to_owned());
    }

    // Merge line by line if a value was edited, or if an edited line ends with a comment. Otherwise take
    // `wanted`, and put the added comment lines before it.
    let is_comment = |line: &&str| line.trim_start().starts_with('#');
    let mut own_lines = found.lines().filter(|line| !base.lines().any(|other| other == *line));
    if !has_same_values(found, base) || own_lines.any(|line| !is_comment(&line) && line.contains('#')) {
        return text::merge(base, found, wanted);
    }
    let comments = found.lines().filter(is_comment).filter(|line| !base.lines().any(|other| other == *line));
    Some(comments.flat_map(|line| [line, "\n"]).collect::<String>() + wanted)
}

fn has_same_values(one: &str, other: &str) -> bool {
    match (coordinatool_yaml::parse(one, 0), coordinatool_yaml::parse(other, 0)) {
        (Ok(one), Ok(other)) => is_same(&one, &other),
        _ => false,
    }
}

fn is_same(one: &Node, other: &Node) -> bool {
    match (&one.value, &other.value) {
        (Value::List(one), Value::List(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Value::Map(entries), Value::Map(others)) => {
            entries.len() == others.len()
                && entries
                    .iter()
                    .all(|(key, one)| other.get(&key.text).is_some_and(|other| is_same(one, other)))
        }
        (Value::Scalar { text, .. }, _) => other.text() == Some(text),
        _ => false,
    }
}

/// Returns the lines by which the file changes, for display. Keys and passwords have none.
///
/// A line that setup has not generated is hidden if it may hold a secret.
pub(super) fn difference(base: Option<&Version>, old: &str, new: &str, wanted: &File) -> Vec<String> {
    if !wanted.kind.is_editable() {
        return Vec::new();
    }

    let generated = [base.and_then(|base| base.text.as_deref()).unwrap_or_default(), &wanted.content];
    let mut lines = Vec::new();
    for line in text::difference(old, new) {
        let (sign, line) = match line {
            Line::Removed(line) => ('-', line),
            Line::Added(line) => ('+', line),
        };
        if may_be_secret(line, line) && !generated.iter().any(|text| text.lines().any(|other| other == line))
        {
            lines.push(format!("{sign} (a line that may contain a secret)"));
        } else {
            lines.push(format!("{sign} {line}"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_repaired_and_an_edited_one_is_kept() {
        let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let two = pem.repeat(2);
        for (kind, generated, found, change) in [
            (FileKind::Configuration, "a 1\n", "", Change::Repair),
            (FileKind::Configuration, "a 1\n", "\0\0\0\0", Change::Repair),
            (FileKind::Configuration, "a 1\n", "# a 1\n", Change::KeepEdit),
            (FileKind::Configuration, "a 1\nb 2\n", "a 1\nb", Change::Repair),
            (FileKind::Configuration, "a 1\nb 2\n", "a 1", Change::KeepEdit),
            (FileKind::Secret, "password\n", "\n", Change::Repair),
            (FileKind::Secret, "password\n", "another\n", Change::KeepEdit),
            (FileKind::Certificate, pem, &pem[..32], Change::Repair),
            (FileKind::Certificate, pem, "text", Change::Repair),
            (FileKind::Certificate, pem, &two, Change::KeepEdit),
        ] {
            let wanted = File::new("/etc/file", kind, generated.to_owned());
            let found = Found { content: found.to_owned(), ..Found::default() };
            let decision = decide(Some(&Version::of(&wanted)), Some(&found), &wanted).unwrap();
            assert_eq!(decision.change, change, "{:?}", found.content);
        }
    }
}
