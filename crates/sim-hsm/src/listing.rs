//! Converts a listing of the MDT model into the steps of a reconciliation, with the product's parser and
//! adoption rule. It follows `hsm-daemon/src/reconcile/session.rs`.

use coordinatool_hsm_core::adoption::AdoptionRule;
use coordinatool_hsm_protocol::copytools::Copytools;
use coordinatool_hsm_protocol::reconcile::{Listing, Reconcile};
use coordinatool_lustre::feed::Feed;

/// Returns all steps for `text`, and the copytools that it shows. `text` covers all MDTs.
pub(crate) fn reconcile_steps(
    fsname: &str,
    source: &str,
    text: &str,
    rule: &mut AdoptionRule,
) -> (Vec<Reconcile>, Copytools) {
    let has_mount = true;
    let listing = Listing { source: source.to_owned(), all_mdts: true, adopt: rule.for_core(has_mount) };

    let mut feed = Feed::new(fsname);
    let mut steps = vec![Reconcile::Begin(listing)];
    steps.extend(feed.push(text.as_bytes()));
    steps.extend(feed.end().0);

    let copytools = feed.contents().copytools.clone();
    rule.apply_to_steps(&mut steps, &copytools);
    (steps, copytools)
}
