//! Brings a purged file back from the quarantine, which needs no archive.

use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::ports::Result;
use coordinatool_policy_core::purge::undelete::{FromQuarantine, QuarantineUndeleter};

use crate::commands::site::Site;

pub(super) fn undelete(
    site: &Site,
    record: &Deleted,
    target: &[u8],
    dry_run: bool,
) -> Result<FromQuarantine> {
    let undeleter = QuarantineUndeleter {
        index: &site.index,
        file_system: &site.lustre,
        rebuilder: &site.lustre,
        quarantine: &site.lustre,
        may_undelete: &|file| site.requester.as_ref().is_none_or(|requester| requester.uid() == file.uid),
        dry_run,
    };
    undeleter.undelete(record, target)
}
