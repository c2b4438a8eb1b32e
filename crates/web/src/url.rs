//! URLs of web UI pages. Every selection on a page is stored in the URL, so any view can be shared as a link.

use std::fmt;
use std::str::FromStr;

/// A URL path with query parameters. Names and values are stored decoded, and `Display` encodes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Url {
    path: String,
    parameters: Vec<(String, String)>,
}

impl Url {
    /// Parses `PATH` or `PATH?QUERY`. Parameters with an empty value are dropped.
    pub fn new(text: &str) -> Self {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let parameters = form_urlencoded::parse(query.as_bytes()).filter(|(_, value)| !value.is_empty());
        Self {
            path: path.to_owned(),
            parameters: parameters.map(|(name, value)| (name.into(), value.into())).collect(),
        }
    }

    /// Returns `path?name=NAME`, the URL of the page for a file system, target or server.
    pub(crate) fn of(path: &str, name: &str) -> Self {
        Self::new(path).with("name", name)
    }

    /// Returns the URL of the page for command `id` of the manager at the address `at`.
    pub(crate) fn of_command(at: &str, id: impl ToString) -> Self {
        Self::new("/command").with("at", at).with("id", id)
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn parameters(&self) -> &[(String, String)] {
        &self.parameters
    }

    /// Returns the value of a parameter, or an empty string if it is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.parameters.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Like [`Self::get`], with a default for a missing parameter.
    pub(crate) fn get_or<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        match self.get(name) {
            "" => default,
            value => value,
        }
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name).parse().ok()
    }

    /// Returns a copy with one parameter set to `value`. An empty value removes the parameter.
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut changed = self.clone();
        changed.parameters.retain(|(known, _)| known != name);
        let value = value.to_string();
        if !value.is_empty() {
            changed.parameters.push((name.to_owned(), value));
        }
        changed
    }

    /// Returns a copy in which the parameters in `names` are taken from another URL.
    pub(crate) fn with_parameters_from(&self, names: &[&str], of: &Self) -> Self {
        names.iter().fold(self.clone(), |url, name| url.with(name, of.get(name)))
    }

    pub(crate) fn without(&self, names: &[&str]) -> Self {
        self.with_parameters_from(names, &Self::default())
    }

    /// Returns a copy with a different path and the same parameters.
    pub(crate) fn at(&self, path: &str) -> Self {
        Self { path: path.to_owned(), parameters: self.parameters.clone() }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.parameters).finish();
        write!(f, "{}{}{query}", self.path, if query.is_empty() { "" } else { "?" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameter_values_are_encoded() {
        let url = Url::new("/a?b=1&c=2").with("c", "x&b=3#\n?").with("d", "");
        assert_eq!(url.to_string(), "/a?b=1&c=x%26b%3D3%23%0A%3F");
        assert_eq!(Url::new(&url.to_string()), url);
    }
}
