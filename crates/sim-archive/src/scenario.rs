//! The choices that hold for a whole seed. Most seeds enable only a few kinds of faults, so that the effects
//! of those faults can accumulate.

use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;

use super::storage::Kind;

/// The calls around which the product has to be most careful. A seed makes one of them freeze often.
const SLOW_CALLS: [&str; 6] = [
    "look for a request",
    "read the flags",
    "create an xattr",
    "publish the copy",
    "put a copy into the trash",
    "delete a copy",
];
/// The calls that are most dangerous if they take effect after they have failed.
const LATE_CALLS: [&str; 5] =
    ["delete a copy", "delete a copy", "create an xattr", "put a copy into the trash", "publish the copy"];

/// What users do to mtimes.
///
/// If another tool has written a copy without a record, only the mtime identifies that copy. In a seed with
/// such copies, `OfAllFiles` and `Reused` would make a restore choose the wrong one. See "Limits" in
/// `docs/internals/archive-format.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mtimes {
    /// A write sets a new mtime or keeps the old one. Without a write, only a released file can get a new
    /// mtime.
    OfReleasedFiles,
    /// Any file can get a new mtime.
    OfAllFiles,
    /// Any file can also get the mtime of one of its earlier versions.
    Reused,
}

#[derive(Debug, Clone)]
pub struct Scenario {
    pub lustre: LustreVersion,
    pub destinations: Vec<Kind>,
    pub max_files: usize,
    pub steps: u64,
    pub grace_seconds: u64,
    pub mtimes: Mtimes,
    /// On average, one in this many calls freezes its caller.
    pub freeze_interval: u64,
    /// On average, one in this many calls fails.
    pub error_interval: u64,
    pub slow_call: &'static str,
    pub late_call: &'static str,

    pub has_wrong_clocks: bool,
    pub has_lhsmtool_posix: bool,
    pub has_previous_mover: bool,
    /// The first destination stores `trusted` xattrs, so `lhsmtool_posix` copies the reference.
    pub has_trusted_xattrs: bool,
    pub damages_copies: bool,
    pub loses_xattrs: bool,
    pub restores_destinations: bool,
    pub restores_mdt: bool,
    pub reformats: bool,
    /// Root's tools back up, copy back and delete the xattrs of files.
    pub edits_xattrs: bool,
    pub trash_needs_room: bool,
    /// A directory is on a local disk, where the mover publishes a copy with other calls than on NFS.
    pub has_local_disk: bool,
    pub has_cold_objects: bool,
    /// A directory stores no xattrs, as on NFSv3. Its records are separate files, and it has no data versions.
    pub lacks_xattrs: bool,
}

impl Scenario {
    pub fn new(seed: u64, lustre: LustreVersion) -> Self {
        let mut rng = Rng::stream(seed, "scenario");
        let mut destinations = Vec::new();
        for _ in 0..rng.between(1, 2) {
            destinations.push(if rng.one_in(2) { Kind::Directory } else { Kind::Bucket });
        }

        let has_lhsmtool_posix = destinations[0] == Kind::Directory && rng.one_in(4);
        let loses_xattrs = destinations.contains(&Kind::Directory) && rng.one_in(5);

        let lacks_xattrs = destinations.contains(&Kind::Directory) && !loses_xattrs && rng.one_in(4);

        let scenario = Self {
            lacks_xattrs,
            lustre,
            destinations,
            max_files: rng.between(1, 2) as usize,
            steps: rng.between(30, 120),
            grace_seconds: if rng.one_in(3) { 20 } else { 0 },
            mtimes: Mtimes::Reused,
            freeze_interval: rng.between(8, 60),
            error_interval: rng.between(15, 150),
            slow_call: rng.pick(&SLOW_CALLS).copied().unwrap_or_default(),
            late_call: rng.pick(&LATE_CALLS).copied().unwrap_or_default(),
            has_wrong_clocks: rng.one_in(3),
            has_lhsmtool_posix,
            has_previous_mover: rng.one_in(5) && !lacks_xattrs,
            has_trusted_xattrs: rng.one_in(2) && !lacks_xattrs,
            damages_copies: rng.one_in(2),
            loses_xattrs,
            restores_destinations: rng.one_in(4),
            restores_mdt: rng.one_in(4),
            reformats: rng.one_in(4),
            edits_xattrs: rng.one_in(3),
            trash_needs_room: rng.one_in(3),
            has_local_disk: rng.one_in(2),
            has_cold_objects: rng.one_in(10),
        };

        let mtimes = if loses_xattrs && scenario.has_other_tools() {
            Mtimes::OfReleasedFiles
        } else if has_lhsmtool_posix {
            Mtimes::OfAllFiles
        } else {
            Mtimes::Reused
        };

        // A copy from the earlier version of the mover can be compared with a file's reference only by
        // timestamps. The manual therefore requires correct clocks at a site that runs that version.
        Self {
            has_wrong_clocks: scenario.has_wrong_clocks && !scenario.has_previous_mover,
            mtimes,
            ..scenario
        }
    }

    pub fn has_other_tools(&self) -> bool {
        self.has_lhsmtool_posix || self.has_previous_mover
    }

    pub fn can_set_references_back(&self) -> bool {
        self.restores_mdt || self.edits_xattrs
    }

    /// Returns whether two versions of a file can have the same mtime.
    pub fn writes_keep_mtimes(&self) -> bool {
        // Avoid equal mtimes in most runs that restore the MDT from a backup. The restore could return a file
        // to an earlier version that has the same mtime as the copy of a later version.
        self.mtimes == Mtimes::Reused || !self.restores_mdt
    }
}
