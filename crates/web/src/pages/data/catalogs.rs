//! The table of catalogs, with one row per destination of the archive. A catalog describes the whole
//! namespace, so that a lost file system can be rebuilt.

use coordinatool_policy_api::status::{CatalogStatus, Status};
use maud::Html;

use super::size;
use crate::pages::View;
use crate::pages::cell::Cell;
use crate::pages::parts::{badge, or_dash};
use crate::pages::tone::Tone;
use crate::time::span;

pub(crate) fn table(view: &View<'_>, status: &Status) -> Html {
    view.table("catalogs", "Catalogs", &["Destination", "State", "Age", "Size"]).render(
        &status.catalogs,
        |catalog| catalog.destination.clone(),
        |catalog| {
            let latest = catalog.latest.as_ref();
            vec![
                Cell::header(&catalog.destination),
                Cell::plain(state(catalog)),
                Cell::plain(or_dash(latest.map(|latest| span(latest.age_seconds)))),
                Cell::plain(or_dash(latest.map(|latest| size(latest.bytes)))),
            ]
        },
    )
}

fn state(catalog: &CatalogStatus) -> Html {
    if catalog.overdue {
        badge(Tone::Warning, "overdue")
    } else if catalog.error.is_some() {
        badge(Tone::Warning, "last attempt failed")
    } else if catalog.latest.is_some() {
        badge(Tone::Ok, "current")
    } else if catalog.writing_full {
        badge(Tone::Plain, "being written")
    } else {
        badge(Tone::Plain, "waiting for the index")
    }
}
