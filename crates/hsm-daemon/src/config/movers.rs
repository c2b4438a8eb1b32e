//! Parses lists of mover names, separated by spaces or commas, with ranges such as `mover[0-3,07-09]`.

use coordinatool_base::config::nodeset::NodeSet;

use super::ValueError;

/// Returns the mover names in `text`, in their original order. Ranges are expanded.
///
/// # Errors
/// Fails if a word cannot be parsed. The error names that word.
pub(crate) fn names(text: &str) -> Result<Vec<String>, ValueError> {
    let mut names = Vec::new();
    let mut is_in_brackets = false;
    let is_separator = |c: char| {
        is_in_brackets = (is_in_brackets || c == '[') && c != ']';
        c.is_whitespace() || (c == ',' && !is_in_brackets)
    };

    for word in text.split(is_separator).filter(|word| !word.is_empty()) {
        // Only words with brackets are parsed as node sets, because a plain name may contain any character.
        if word.contains('[') {
            let set: NodeSet =
                word.parse().map_err(|cause| ValueError::InvalidRange { word: word.to_owned(), cause })?;
            names.extend(set.names());
        } else {
            names.push(word.to_owned());
        }
    }
    Ok(names)
}

/// Returns a warning if the name contains a character that is probably a typo.
pub(crate) fn name_warning(name: &str) -> Option<String> {
    let odd = name.find(['=', '"', '\'', ';', '<', '>', '(', ')', '#'])?;
    let sign = &name[odd..=odd];
    Some(format!("the `{sign}` becomes part of the name `{name}`; check for a typo"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_ranges_expand_in_order() {
        for (text, want) in [
            ("m1  m0\tm2", "m1 m0 m2"),
            ("m0,m1, m2,", "m0 m1 m2"),
            ("mover[0-3]", "mover0 mover1 mover2 mover3"),
            ("mover[08-10],x,a", "mover08 mover09 mover10 x a"),
            ("r[1-2]n[1,2]-ib", "r1n1-ib r1n2-ib r2n1-ib r2n2-ib"),
            ("", ""),
        ] {
            assert_eq!(names(text).map(|names| names.join(" ")), Ok(want.to_owned()), "{text}");
        }
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        for (text, want) in [
            ("m[0-3", "`m[0-3`: missing closing bracket"),
            ("m[a-b]", "\"a\" is not a number"),
            ("m[3-1]", "\"3-1\" is not a valid range"),
            ("m[0-9999]n[0-9999]", "more than"),
        ] {
            let error = names(text).unwrap_err().to_string();
            assert!(error.contains(want), "{text}: {error}");
        }
    }

    #[test]
    fn suspicious_characters_cause_a_warning() {
        assert_eq!(name_warning("mover-0.ib_1"), None);
        assert_eq!(
            name_warning("tag=n1").as_deref(),
            Some("the `=` becomes part of the name `tag=n1`; check for a typo")
        );
    }
}
