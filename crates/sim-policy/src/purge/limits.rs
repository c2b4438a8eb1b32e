//! The usage of the file system, and the checks of watermarks and caps.

use coordinatool_policy_core::purge::batch::BatchState;

use super::Check;
use super::checker::Watch;
use super::files::Inode;
use super::scenario::Resource;
use super::site::Site;

impl Site {
    /// Returns the inodes in use, or the percentage of the space.
    pub fn usage(&self, resource: Resource) -> u64 {
        let inodes = self.namespace.inodes.values();
        let count = inodes.filter(|inode| resource == Resource::Inodes || !inode.is_directory()).count();
        count as u64 + self.other_usage
    }

    /// The engine sends a request to remove the names of a due file.
    pub fn check_limits(&mut self, watch: &mut Watch) {
        watch.files_of_run += 1;
        watch.step.files += 1;
        let (files, max_files) = (watch.files_of_run, watch.safeguards.max_files);
        self.require(Check::RunKeepsCap, files <= max_files, format_args!("{files} files in one run"));
        let Some(watermark) = self.scenario.watermark else { return };

        // The engine can have measured at any time in this step, so this is the highest usage in it.
        let usage = self.usage(watermark.resource) + self.namespace.freed_inodes - watch.step.freed_inodes;
        let will_be_freed = |inode: &&Inode| {
            inode.history.was_purged_before(&watch.step)
                && inode.batches().any(|id| self.namespace.batches[&id].name.state != BatchState::Stranded)
        };
        let quarantined = self.namespace.inodes.values().filter(will_be_freed).count() as u64;
        let is_needed = usage - quarantined >= watermark.low + watch.step.files;
        self.require(
            Check::WatermarkNeedsFile,
            is_needed && self.peak_usage >= watermark.high,
            format_args!("file {} of a batch at {usage}, with {quarantined} quarantined", watch.step.files),
        );
    }
}
