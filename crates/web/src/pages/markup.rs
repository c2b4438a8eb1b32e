//! Reads HTML that maud has rendered, to add the time range to its links and to find its visible text.
//!
//! This is not a general HTML parser. It relies on maud escaping `&`, `<`, `>` and `"` in all text and
//! attribute values, so that untrusted text can never look like a tag or an attribute.

/// A start or end tag, and the text between it and the next tag. Both are still escaped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tag<'a> {
    /// The source between `<` and `>`.
    pub source: &'a str,
    pub text: &'a str,
}

impl<'a> Tag<'a> {
    /// Returns the element name, which starts with `/` in an end tag.
    pub(crate) fn name(self) -> &'a str {
        self.source.split_once(' ').map_or(self.source, |(name, _)| name)
    }

    /// Returns the escaped value of an attribute.
    pub(crate) fn attribute(self, name: &str) -> Option<&'a str> {
        let mut parts = self.source.split('"');
        loop {
            let before = parts.next()?;
            let value = parts.next()?;
            if before.strip_suffix('=')?.rsplit(' ').next() == Some(name) {
                return Some(value);
            }
        }
    }
}

/// Splits HTML that starts with a tag.
pub(crate) fn tags(html: &str) -> impl Iterator<Item = Tag<'_>> + Clone {
    html.split('<').filter_map(|part| part.split_once('>')).map(|(source, text)| Tag { source, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_never_read_as_markup() {
        let html =
            maud::html! { a title="> href=" hidden href="/real" { "<a href=\"/fake\">" } }.into_string();
        let found: Vec<_> = tags(&html).map(|tag| (tag.name(), tag.attribute("href"))).collect();
        assert_eq!(found, [("a", Some("/real")), ("/a", None)]);
    }
}
