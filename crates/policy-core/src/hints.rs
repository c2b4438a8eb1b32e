//! The data that a rule attaches to its archive requests, such as `tag=project-{project}`.

use crate::file::Details;
use crate::keywords::{Keywords, UnknownWord};
use crate::paths;

/// Lustre rejects a request of 1706 bytes or more (`LL_IOC_HSM_REQUEST` in `llite/dir.c`). The header and one
/// file take 56 bytes of the request.
pub const MAX_DATA_BYTES: usize = 1600;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hints(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Placeholder(Placeholder),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placeholder {
    Uid,
    Gid,
    Project,
    Fid,
    Pool,
    Name,
    Directory,
    Path,
}

const PLACEHOLDERS: Keywords<Placeholder> = Keywords {
    noun: "placeholder",
    words: &[
        ("uid", Placeholder::Uid),
        ("gid", Placeholder::Gid),
        ("project", Placeholder::Project),
        ("fid", Placeholder::Fid),
        ("pool", Placeholder::Pool),
        ("name", Placeholder::Name),
        ("directory", Placeholder::Directory),
        ("path", Placeholder::Path),
    ],
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HintsError {
    #[error("the hints are longer than {MAX_DATA_BYTES} bytes")]
    TemplateTooLong,
    #[error("the braces are not balanced")]
    UnbalancedBraces,
    #[error(transparent)]
    UnknownPlaceholder(#[from] UnknownWord),
    #[error("a placeholder must be in the value of a hint, as in `tag={name}`")]
    PlaceholderInName { name: String },
    #[error("`{hint}` is not a hint; write NAME=VALUE,NAME=VALUE without spaces or line breaks")]
    InvalidHint { hint: String },
    #[error("the hints need the file's {placeholder}, which is unknown")]
    UnknownValue { placeholder: &'static str },
    #[error("the hints take {bytes} bytes, but the limit is {MAX_DATA_BYTES}")]
    DataTooLong { bytes: usize },
}

impl Hints {
    /// Parses a template of the form `NAME=VALUE,NAME=VALUE`.
    pub fn parse(template: &str) -> Result<Self, HintsError> {
        if template.len() > MAX_DATA_BYTES {
            return Err(HintsError::TemplateTooLong);
        }
        template.split(',').try_for_each(check_hint)?;

        let mut parts = Vec::new();
        let mut rest = template;
        while let Some(brace) = rest.find(['{', '}']) {
            let placeholder = rest[brace..].strip_prefix('{').and_then(|inner| inner.split_once('}'));
            let (name, after) = placeholder.ok_or(HintsError::UnbalancedBraces)?;
            parts.push(Part::Text(rest[..brace].to_owned()));
            parts.push(Part::Placeholder(PLACEHOLDERS.parse(name)?));
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    /// Returns the request's data, or the reason why the file cannot be archived with these hints.
    pub fn render(&self, file: &Details) -> Result<Vec<u8>, HintsError> {
        let mut data = Vec::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => data.extend_from_slice(text.as_bytes()),
                Part::Placeholder(placeholder) => {
                    let value = placeholder.value(file).ok_or_else(|| HintsError::UnknownValue {
                        placeholder: PLACEHOLDERS.word(*placeholder),
                    })?;
                    push_encoded(&mut data, &value);
                }
            }
        }

        if data.len() > MAX_DATA_BYTES {
            return Err(HintsError::DataTooLong { bytes: data.len() });
        }
        Ok(data)
    }
}

/// Adds a hint that a request can do without.
pub(crate) fn append_if_it_fits(data: &mut Vec<u8>, hint: &str) {
    let separator = if data.is_empty() { "" } else { "," };
    if data.len() + separator.len() + hint.len() <= MAX_DATA_BYTES {
        data.extend([separator, hint].concat().bytes());
    }
}

fn check_hint(hint: &str) -> Result<(), HintsError> {
    let name = hint.split_once('=').map_or(hint, |(name, _)| name);
    if name.contains('{') {
        // The name of a hint must not contain a placeholder such as `{project}`, because users could then
        // choose the name.
        Err(HintsError::PlaceholderInName { name: name.to_owned() })
    } else if name.is_empty() || name.contains(char::is_whitespace) || hint.contains(char::is_control) {
        Err(HintsError::InvalidHint { hint: hint.to_owned() })
    } else {
        Ok(())
    }
}

impl Placeholder {
    fn value(self, file: &Details) -> Option<Vec<u8>> {
        let attributes = &file.attributes;
        // The choice among hard links must not depend on the order in which Lustre lists them.
        let path = || file.paths.iter().flatten().min();
        Some(match self {
            Self::Uid => attributes.uid.to_string().into(),
            Self::Gid => attributes.gid.to_string().into(),
            Self::Project => attributes.project?.to_string().into(),
            Self::Fid => file.fid.to_string().trim_matches(['[', ']']).into(),
            Self::Pool => {
                let mirrors = &attributes.layout.as_ref()?.mirrors;
                mirrors.iter().find_map(|mirror| mirror.pools.first()).cloned().unwrap_or_default().into()
            }
            Self::Name => paths::split(path()?).1.into(),
            Self::Directory => paths::split(path()?).0.into(),
            Self::Path => path()?.clone(),
        })
    }
}

/// Percent-encodes a value. Encoding commas is not enough, because the HSM daemon's `find_tag` also
/// recognizes `NAME=` after any other punctuation.
fn push_encoded(data: &mut Vec<u8>, value: &[u8]) {
    for byte in value {
        if byte.is_ascii_alphanumeric() || b"_-./:".contains(byte) {
            data.push(*byte);
        } else {
            data.extend_from_slice(format!("%{byte:02X}").as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(template: &str, path: &[u8]) -> Result<String, HintsError> {
        let mut file = Details { paths: Some(vec![b"zz".into(), path.into()]), ..Details::default() };
        file.attributes.uid = 7;
        Ok(String::from_utf8(Hints::parse(template)?.render(&file)?).unwrap())
    }

    #[test]
    fn placeholders_are_replaced() {
        let data = render("tag=u{uid}-{gid},d={directory},n={name},f={fid},fast", b"a/b/c.h5");
        assert_eq!(data.unwrap(), "tag=u7-0,d=a/b,n=c.h5,f=0x0:0x0:0x0,fast");
    }

    #[test]
    fn a_file_name_cannot_add_a_hint() {
        assert_eq!(render("p={path}", b"a,tag=x %\n\xff").unwrap(), "p=a%2Ctag%3Dx%20%25%0A%FF");
    }

    #[test]
    fn errors_name_their_cause() {
        for (template, message) in [
            ("a=1,{name}=1", "in the value"),
            ("a=1, b=2", "without spaces"),
            ("a={uid", "braces"),
            ("a=uid}", "braces"),
            ("a={projet}", "did you mean `project`"),
            ("a={project}", "which is unknown"),
            ("a={path}", "1802 bytes"),
        ] {
            let error = render(template, &[b' '; 600]).unwrap_err().to_string();
            assert!(error.contains(message), "{template}: {error}");
        }
    }
}
