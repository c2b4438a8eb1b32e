//! Addresses of pages. All that can be chosen on a page is in its address, so every view can be shared by link.

use std::fmt;
use std::str::FromStr;

/// A path with parameters. Names and values are kept as text, and encoded when the address is shown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Address {
    path: String,
    parameters: Vec<(String, String)>,
}

impl Address {
    /// Of `PATH` or `PATH?QUERY`.
    pub fn new(text: &str) -> Self {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let parameters = form_urlencoded::parse(query.as_bytes()).filter(|(_, value)| !value.is_empty());
        Self {
            path: path.to_owned(),
            parameters: parameters.map(|(name, value)| (name.into(), value.into())).collect(),
        }
    }

    /// Of the page of a file system, target or server.
    pub(crate) fn of(path: &str, name: &str) -> Self {
        Self::new(path).with("name", name)
    }

    /// Of the page of a manager's command.
    pub(crate) fn of_command(at: &str, id: impl ToString) -> Self {
        Self::new("/command").with("at", at).with("id", id)
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn parameters(&self) -> &[(String, String)] {
        &self.parameters
    }

    /// A parameter; empty if it is not there.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.parameters.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name).parse().ok()
    }

    /// The same with another value of a parameter. An empty one takes it away.
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut other = self.clone();
        other.parameters.retain(|(known, _)| known != name);
        other
            .parameters
            .extend(Some((name.to_owned(), value.to_string())).filter(|(_, value)| !value.is_empty()));
        other
    }

    /// The same with some parameters of another address.
    pub(crate) fn taking(&self, names: &[&str], of: &Self) -> Self {
        names.iter().fold(self.clone(), |address, name| address.with(name, of.get(name)))
    }

    /// The same parameters at another path.
    pub(crate) fn at(&self, path: &str) -> Self {
        Self { path: path.to_owned(), parameters: self.parameters.clone() }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.parameters).finish();
        write!(f, "{}{}{query}", self.path, if query.is_empty() { "" } else { "?" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_values() {
        let address = Address::new("/a?b=1&c=2").with("c", "x&b=3#\n?").with("d", "");
        assert_eq!(address.to_string(), "/a?b=1&c=x%26b%3D3%23%0A%3F");
        assert_eq!(Address::new(&address.to_string()), address);
    }
}
