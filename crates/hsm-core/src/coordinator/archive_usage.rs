//! Records which archive ids have ever held a copy, for [`UsedArchives`].
//!
//! The evidence is a successful ARCHIVE, or any RESTORE or REMOVE. A queued ARCHIVE is no evidence, because
//! it may be the first request for a new archive.

use coordinatool_hsm_protocol::report::UsedArchives;

use crate::context::Context;
use crate::effect::Effects;

const RECORD: &str = "used/";

#[derive(Debug, Default)]
pub(super) struct ArchiveUsage {
    used: UsedArchives,
    /// The ids that have no store record yet.
    unstored: Vec<u32>,
}

impl ArchiveUsage {
    pub(crate) fn used(&self) -> UsedArchives {
        self.used.clone()
    }

    pub(crate) fn mark_used(&mut self, archive_id: u32) {
        // The MDT sends id 0 if it does not know the archive.
        if archive_id != 0 && self.used.insert(archive_id) {
            self.unstored.push(archive_id);
        }
    }

    pub(crate) fn persist(&mut self, cx: &Context, effects: &mut Effects) {
        while cx.config.store_used_archives
            && !cx.store_full
            && let Some(archive_id) = self.unstored.pop()
        {
            effects.record(format!("{RECORD}{archive_id}"), Some("1".to_owned()));
        }
    }

    /// Loads a `used` store record. Returns `false` for any other record.
    pub(crate) fn recover(&mut self, name: &str) -> bool {
        let Some(archive_id) = name.strip_prefix(RECORD).and_then(|id| id.parse().ok()) else {
            return false;
        };
        self.used.insert(archive_id);
        true
    }
}
