//! Recognizes HSM actions, and computes the archive id and the hints of their requests.

use std::collections::BTreeMap;

use super::tree::{Block, Item};
use super::{Error, Result};
use crate::hints::MAX_DATA_BYTES;

/// Limits the nesting of parameters. A command can refer to a parameter, whose value can refer to another
/// parameter.
const MAX_PARAMETER_DEPTH: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Archive,
    Release,
    Remove,
    PurgeFiles,
    PurgeDirectories,
}

impl Kind {
    pub(super) fn of_policy(definition: &Block) -> Result<Self> {
        let manager = definition.required("status_manager")?;
        let (name, arguments) = manager.value_and_arguments()?;
        match format!("{name}({})", arguments.join(",")).to_ascii_lowercase().as_str() {
            "lhsm(archive)" => Ok(Self::Archive),
            "lhsm(release)" => Ok(Self::Release),
            "lhsm(removed)" | "lhsm(deleted)" => Ok(Self::Remove),
            _ => match (name, definition.required("default_action")?.value_and_arguments()?) {
                ("none", ("common.unlink", [])) => Ok(Self::PurgeFiles),
                ("none", ("common.rmdir", [])) => Ok(Self::PurgeDirectories),
                _ => Err(manager.place.error(
                    "it is not an archive, release or remove policy of Lustre HSM, nor one with the action \
                     `common.unlink` or `common.rmdir`",
                )),
            },
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Archive => "archive",
            Self::Release => "release",
            Self::Remove => "remove",
            Self::PurgeFiles | Self::PurgeDirectories => "purge",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Request {
    /// Zero selects the default archive.
    pub archive_id: u32,
    /// A template for [`crate::hints::Hints`].
    pub hints: String,
}

/// The action of one rule for one file class.
pub(super) struct Invocation<'a> {
    pub action: &'a Item,
    pub parameters: BTreeMap<&'a str, &'a str>,
    pub mount: &'a str,
    pub rule: &'a str,
    pub class: Option<&'a str>,
}

impl Invocation<'_> {
    pub(super) fn request(&self, kind: Kind) -> Result<Request> {
        match (self.action.value_and_arguments()?, kind) {
            (("lhsm.archive", []), Kind::Archive)
            | (("lhsm.release", []), Kind::Release)
            | (("lhsm.hsm_remove" | "lhsm.remove", []), Kind::Remove) => self.request_of_module(),
            (("common.unlink", []), Kind::PurgeFiles) | (("common.rmdir", []), Kind::PurgeDirectories) => {
                Ok(Request::default())
            }
            (("cmd", [command]), Kind::Archive | Kind::Release | Kind::Remove) => {
                self.request_of_command(command, kind)
            }
            ((name, _), _) => {
                Err(self.action.place.error(format!("the action `{name}` is not supported here")))
            }
        }
    }

    /// `lhsm_action` in `lhsm.c` sends all parameters except the archive id as the request's data.
    fn request_of_module(&self) -> Result<Request> {
        let mut archive_id = 0;
        let mut hints = Vec::new();
        for (name, value) in &self.parameters {
            let value = self.expand_placeholders(value)?;
            if *name == "archive_id" {
                archive_id = self.archive_id(&value)?;
            } else if value.contains(',') {
                return Err(self.action.place.error(format!("the parameter `{name}` contains a comma")));
            } else {
                hints.push(format!("{name}={value}"));
            }
        }
        Ok(Request { archive_id, hints: hints.join(",") })
    }

    /// Returns the request that the action `cmd("lfs hsm_ACTION ...")` submits.
    ///
    /// The converted rule submits that request itself and runs no command. Any other command, option or file
    /// is therefore an error.
    fn request_of_command(&self, command: &str, kind: Kind) -> Result<Request> {
        let mut words = split_words(command).ok_or_else(|| self.unsupported_command(kind))?.into_iter();
        let is_lfs = matches!(words.next().as_deref(), Some("lfs" | "/bin/lfs" | "/usr/bin/lfs"));
        if !is_lfs || words.next() != Some(format!("hsm_{}", kind.name())) {
            return Err(self.unsupported_command(kind));
        }

        let mut request = Request::default();
        let mut files = Vec::new();
        while let Some(word) = words.next() {
            if !word.starts_with('-') {
                files.push(self.expand_placeholders(&word)?);
                continue;
            }

            // Each supported option has a value, either in the same word or in the next one.
            let (option, value) = match split_attached_value(&word) {
                Some((option, value)) => (option, value.to_owned()),
                None => (word.as_str(), words.next().ok_or_else(|| self.unsupported_command(kind))?),
            };
            let value = self.expand_placeholders(&value)?;
            match option {
                "-a" | "--archive" => request.archive_id = self.archive_id(&value)?,
                "-D" | "--data" => request.hints = value,
                // The engine always uses its own mount point.
                "-m" | "--mntpath" if value == self.mount => {}
                _ => return Err(self.unsupported_command(kind)),
            }
        }

        match files.as_slice() {
            [file] if self.is_selected_file(file, kind) => Ok(request),
            _ => Err(self.unsupported_command(kind)),
        }
    }

    /// Returns whether an expanded operand names the file that the policy has selected.
    fn is_selected_file(&self, operand: &str, kind: Kind) -> bool {
        matches!(operand.strip_prefix(self.mount), Some("/{path}" | "/.lustre/fid/{fid}"))
            || (operand == "{fid}" && kind == Kind::Remove)
    }

    fn unsupported_command(&self, kind: Kind) -> Error {
        self.action.place.error(format!("the only supported command is a plain `lfs hsm_{}`", kind.name()))
    }

    fn archive_id(&self, text: &str) -> Result<u32> {
        text.parse().map_err(|_| self.action.place.error(format!("the archive id `{text}` is not a number")))
    }

    /// Replaces robinhood's placeholders by their values, or by our placeholders.
    fn expand_placeholders(&self, text: &str) -> Result<String> {
        self.expand_at_depth(text, 0)
    }

    /// `depth` is the number of parameters that are being expanded.
    fn expand_at_depth(&self, template: &str, depth: usize) -> Result<String> {
        let mut expanded = String::new();
        let mut rest = template;
        while let Some((before, inner)) = rest.split_once('{')
            && let Some((name, after)) = inner.split_once('}')
        {
            expanded.push_str(before);
            expanded.push_str(&self.placeholder(name, depth)?);
            if expanded.len() > MAX_DATA_BYTES {
                return Err(self.action.place.error(format!("a parameter exceeds {MAX_DATA_BYTES} bytes")));
            }
            rest = after;
        }
        Ok(expanded + rest)
    }

    /// Searches in the order of `build_cmd` in `param_utils.c`.
    fn placeholder(&self, name: &str, depth: usize) -> Result<String> {
        if depth < MAX_PARAMETER_DEPTH
            && let Some(value) = self.parameters.get(name)
        {
            return self.expand_at_depth(value, depth + 1);
        }
        Ok(match (name.to_ascii_lowercase().as_str(), self.class) {
            (same @ ("fid" | "name"), _) => format!("{{{same}}}"),
            ("path" | "fullpath", _) => format!("{}/{{path}}", self.mount),
            ("ost_pool", _) => "{pool}".to_owned(),
            ("fsroot" | "fspath", _) => self.mount.to_owned(),
            ("rule", _) => self.rule.to_owned(),
            ("fileclass", Some(class)) => class.to_owned(),
            _ => {
                let message = format!("the placeholder {{{name}}} has no equivalent in rule `{}`", self.rule);
                return Err(self.action.place.error(message));
            }
        })
    }
}

/// Splits `--archive=1` or `-a1`. Returns `None` if the option's value is the next word.
fn split_attached_value(word: &str) -> Option<(&str, &str)> {
    if word.starts_with("--") {
        word.split_once('=')
    } else {
        word.split_at_checked(2).filter(|(_, value)| !value.is_empty())
    }
}

/// Splits a command at white space outside quotes. Returns `None` for other shell syntax.
fn split_words(command: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for character in command.chars() {
        match (character, quote) {
            ('\\', _) | ('#', None) => return None,
            ('"' | '\'', None) => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            _ if quote == Some(character) => quote = None,
            (' ' | '\t', None) => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    if quote.is_none() { Some(words) } else { None }
}
