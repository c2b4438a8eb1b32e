//! Adds the chosen time range to the links and forms of a rendered page, so that no page can forget to.
//!
//! The range is kept in URLs and not in a cookie, so each tab has its own and links can be shared.

use maud::{Html, html};

use super::markup::{Tag, tags};
use super::parts::hidden_fields;
use crate::time::RANGE_PARAMETERS;
use crate::url::Url;

/// Adds the parameters of `range` to all local links and forms, except those that have a range of their own
/// or the attribute `data-range`.
pub(crate) fn in_page(page: Html, range: &Url) -> Html {
    if range.parameters().is_empty() {
        return page;
    }
    let page = page.into_string();
    let mut output = String::with_capacity(page.len());
    let mut tags = tags(&page);
    while let Some(tag) = tags.next() {
        let mut source = None;
        let mut fields = Html::default();
        match tag.name() {
            "a" if tag.attribute("data-range").is_none() => source = in_attribute(tag, "href", range),
            "form" if tag.attribute("method") == Some("post") => source = in_attribute(tag, "action", range),
            // When a browser submits a GET form, it replaces the query in the form's URL with the form's
            // fields. The range must therefore be in hidden fields.
            "form" if !has_range_field(tags.clone()) => fields = hidden_fields(range),
            _ => {}
        }
        output.extend(["<", source.as_deref().unwrap_or(tag.source), ">", &fields.into_string(), tag.text]);
    }
    Html::from_already_escaped(output)
}

/// Returns `url` with the parameters of `range`, or `None` if it is not local or has a range of its own.
pub(crate) fn in_url(url: &str, range: &Url) -> Option<String> {
    let (page, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let url = Url::new(page);
    let is_local = page.starts_with('/') && !page.starts_with("//");
    let has_range = RANGE_PARAMETERS.iter().any(|name| !url.get(name).is_empty());
    if !is_local || has_range {
        return None;
    }
    Some(format!("{}{fragment}", url.with_parameters_from(RANGE_PARAMETERS, range)))
}

fn in_attribute(tag: Tag<'_>, name: &str, range: &Url) -> Option<String> {
    let old = tag.attribute(name)?;
    let new = html! { (in_url(&old.replace("&amp;", "&"), range)?) }.into_string();
    Some(tag.source.replacen(&format!(" {name}=\"{old}\""), &format!(" {name}=\"{new}\""), 1))
}

fn has_range_field<'a>(after_form_tag: impl Iterator<Item = Tag<'a>>) -> bool {
    after_form_tag
        .take_while(|tag| tag.name() != "/form")
        .filter_map(|tag| tag.attribute("name"))
        .any(|name| RANGE_PARAMETERS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keep(page: &str) -> String {
        in_page(Html::from_already_escaped(page.to_owned()), &Url::new("?span=1d")).into_string()
    }

    #[test]
    fn links_and_forms_get_the_range() {
        for (page, wanted) in [
            (r#"<a href="/">x</a> y"#, r#"<a href="/?span=1d">x</a> y"#),
            (r#"<a href="/fs?a=%22&amp;b=2#c">"#, r#"<a href="/fs?a=%22&amp;b=2&amp;span=1d#c">"#),
            (r#"<form method="post" action="/a">"#, r#"<form method="post" action="/a?span=1d">"#),
            (
                r#"<form></form><input name="to">"#,
                r#"<form><input type="hidden" name="span" value="1d"></form><input name="to">"#,
            ),
        ] {
            assert_eq!(keep(page), wanted);
        }
    }

    #[test]
    fn other_ranges_and_other_sites_are_left_alone() {
        for page in [
            r#"<a href="/logs?a=1&amp;from=5">"#,
            r#"<a href="/" data-range="own">"#,
            r##"<a href="#main"><a href="https://example.org/"><a href="//example.org/">"##,
            r#"<form><input name="from"></form>"#,
        ] {
            assert_eq!(keep(page), page);
        }
    }
}
