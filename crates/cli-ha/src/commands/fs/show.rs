//! `ctool fs list` and `ctool fs show`.

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_api::file_system::status::Listing;

use crate::outcome::Outcome;
use crate::output::fs::{systems, targets};

/// Prints the file system `name`, or a list of all file systems.
pub(crate) async fn run(api: &Api, name: Option<&str>, json: bool) -> Outcome {
    let listing: Listing = match api.get("/api/v1/ha/file-systems?warnings=true").await {
        Ok(listing) => listing,
        Err(error) => return Outcome::failed(error),
    };
    listing.warnings.iter().for_each(|warning| print_error(&format!("warning: {}", one_line(warning))));

    match name.map(|name| listing.find(name)) {
        Some(Err(error)) => return Outcome::failed(error),
        Some(Ok(system)) if json => say(&format!("{:#}", serde_json::json!(system))),
        Some(Ok(system)) => print(&targets(system)),
        None if json => say(&format!("{:#}", serde_json::json!(listing.file_systems))),
        None if listing.file_systems.is_empty() => {
            say("no file systems found; draft one with `ctool fs discover --devices NAME`");
        }
        None => print(&systems(&listing.file_systems)),
    }
    Outcome::Done
}
