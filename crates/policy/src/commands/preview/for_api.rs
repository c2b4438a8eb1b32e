//! The preview of a loaded rule, for the engine's API.

use coordinatool_policy_api::replies::{MAX_LISTED_FILES, NamedFile, RulePreview};
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::documents::Cursors;
use coordinatool_policy_core::paths::Paths;
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::status::index_status;

use super::{Preview, path_of};
use crate::commands::Result;
use crate::commands::site::Site;
use crate::setup;

/// Reads the whole index, and can wait for Lustre. Like a command, this function opens the index and Lustre
/// itself.
pub(crate) fn preview_rule(config: Config, rule: &Rule) -> coordinatool_base::error::Result<RulePreview> {
    Site::with_config(config).and_then(|site| count(&site, rule)).map_err(|error| error.message.into())
}

fn count(site: &Site, rule: &Rule) -> Result<RulePreview> {
    let mdts: Vec<_> = setup::changelog_users(&site.config, &site.lustre)?.into_keys().collect();
    let complete = index_status(site.indexer()?, &Cursors::load(&site.index, &mdts)?, &site.index)?.complete;

    let (mut preview, selected) = Preview::new(site, rule)?;
    let mut paths = Paths::default();
    let mut files = Vec::new();
    let candidates = preview.decide_files(site, rule, selected)?;
    for (fid, size) in preview.with_directories(&candidates).take(MAX_LISTED_FILES) {
        files.push(NamedFile { path: path_of(site, fid, &mut paths)?.to_string(), size });
    }

    let Preview { matching, next_run, at_watermark, .. } = preview;
    Ok(RulePreview {
        time: site.now,
        complete,
        matching,
        next_run,
        at_watermark,
        notes: preview.notes(),
        files,
    })
}
