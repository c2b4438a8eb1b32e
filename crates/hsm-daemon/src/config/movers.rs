//! Names of movers in a line: separated by blanks or commas, `mover[0-3,07-09]` for several.

use coordinatool_base::config::nodeset::NodeSet;

/// The names, in their order.
///
/// # Errors
/// Says which word cannot be read.
pub(crate) fn names(text: &str) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    let mut inside = false;
    let separates = |c: char| {
        inside = (inside || c == '[') && c != ']';
        c.is_whitespace() || (c == ',' && !inside)
    };
    for word in text.split(separates).filter(|word| !word.is_empty()) {
        // Only brackets make it a set: a name may have any sign.
        if word.contains('[') {
            let set: NodeSet = word
                .parse()
                .map_err(|why| format!("`{word}`: {why}, as in `mover[0-3]` or `mover[08-11,15]`"))?;
            names.extend(set.names());
        } else {
            names.push(word.to_owned());
        }
    }
    Ok(names)
}

/// What is more likely a slip than a part of a name.
pub(crate) fn doubt(name: &str) -> Option<String> {
    let odd = name.find(['=', '"', '\'', ';', '<', '>', '(', ')', '#'])?;
    let sign = &name[odd..=odd];
    Some(format!("`{name}` is taken for a name, `{sign}` included"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_ranges_are_unfolded_in_their_order() {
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
    fn what_is_no_range_is_refused() {
        for (text, want) in [
            ("m[0-3", "`m[0-3`: a bracket is not closed"),
            ("m[a-b]", "\"a\" is no number"),
            ("m[3-1]", "\"3-1\" is no range"),
            ("m[0-9999]n[0-9999]", "more than"),
        ] {
            let error = names(text).unwrap_err();
            assert!(error.contains(want), "{text}: {error}");
        }
    }

    #[test]
    fn slips_in_names_are_doubted() {
        assert_eq!(doubt("mover-0.ib_1"), None);
        assert_eq!(doubt("tag=n1").as_deref(), Some("`tag=n1` is taken for a name, `=` included"));
    }
}
