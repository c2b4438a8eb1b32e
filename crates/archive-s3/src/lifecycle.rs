//! Finds out what a bucket's lifecycle rules do to the copies. Pure: no I/O.
//!
//! The source is `GetBucketLifecycleConfiguration` in the Amazon S3 API Reference.

use roxmltree::Node;

use crate::xml;
use coordinatool_archive::bucket::keys::COPIES;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Lifecycle {
    /// A rule may delete current copies.
    pub expires_copies: bool,
    /// A rule deletes the old versions of all copies.
    pub expires_old_versions: bool,
}

impl Lifecycle {
    /// `prefix` is the start of all keys of the destination. Returns `None` for any other document.
    pub(crate) fn parse(body: &[u8], prefix: &str) -> Option<Self> {
        let document = xml::parse_flat(body)?;
        let start_of_copies = format!("{prefix}{COPIES}");

        let mut lifecycle = Self::default();
        for rule in document.root_element().children().filter(|node| node.tag_name().name() == "Rule") {
            if find(rule, "Status").and_then(|status| status.text()) == Some("Disabled") {
                continue;
            }

            // The mover sets no tags, but someone else may. So a rule with a further filter may hit any copy,
            // and need not hit all.
            let rule_prefix = find(rule, "Prefix").and_then(|prefix| prefix.text()).unwrap_or_default();
            let has_further_filter = ["Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"]
                .iter()
                .any(|name| find(rule, name).is_some());
            let covers_prefix = start_of_copies.starts_with(rule_prefix);
            let may_hit_copies = covers_prefix || rule_prefix.starts_with(&start_of_copies);

            // An `Expiration` with only `ExpiredObjectDeleteMarker` deletes no data.
            let expires_objects = find(rule, "Expiration")
                .is_some_and(|expiration| find(expiration, "Days").or(find(expiration, "Date")).is_some());
            lifecycle.expires_copies |= may_hit_copies && expires_objects;
            lifecycle.expires_old_versions |=
                covers_prefix && !has_further_filter && find(rule, "NoncurrentVersionExpiration").is_some();
        }
        Some(lifecycle)
    }
}

fn find<'a, 'input>(parent: Node<'a, 'input>, name: &str) -> Option<Node<'a, 'input>> {
    parent.descendants().find(|node| node.tag_name().name() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_enabled_rules_for_the_keys_of_copies_count() {
        const ON: &str = "<Status>Enabled</Status>";
        const EXPIRE: &str = "<Expiration><Days>35</Days></Expiration>";
        const MARKERS: &str =
            "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
        const OLD: &str =
            "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>";
        const COLD: &str = "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>";

        for (rule, expires_copies, expires_old_versions) in [
            (format!("{ON}<Filter><Prefix/></Filter>{EXPIRE}{OLD}"), true, true),
            (format!("{ON}<Prefix>hsm/</Prefix>{MARKERS}{OLD}{COLD}"), false, true),
            (format!("{ON}<Filter><Prefix>hsm/fs/0x2</Prefix></Filter>{EXPIRE}{OLD}"), true, false),
            (format!("{ON}<Filter><Prefix>logs/</Prefix></Filter>{EXPIRE}{OLD}"), false, false),
            (format!("{ON}<Filter><Tag><Key>a</Key></Tag></Filter>{EXPIRE}{OLD}"), true, false),
            (format!("<Status>Disabled</Status>{EXPIRE}{OLD}"), false, false),
        ] {
            // A bucket can have 1,000 rules.
            let rules = format!("<Rule>{rule}</Rule>").repeat(1000);
            let body = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
            let expected = Lifecycle { expires_copies, expires_old_versions };
            assert_eq!(Lifecycle::parse(body.as_bytes(), "hsm/fs/"), Some(expected), "{rule}");
        }
    }

    #[test]
    fn deep_nesting_is_rejected_before_it_can_overflow_the_stack() {
        for tag in ["<a>", "<a b='/>'>", "<a><!--</a>-->"] {
            assert_eq!(Lifecycle::parse(tag.repeat(100_000).as_bytes(), ""), None, "{tag}");
        }
    }
}
