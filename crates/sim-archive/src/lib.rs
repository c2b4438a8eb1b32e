//! The archive simulator: movers, users and administrators on one Lustre file system with one or two
//! destinations.
//!
//! It runs the shipped workers, archive, trash, rebind and destinations. Only what lies behind their calls is
//! simulated: Lustre, the file system of a directory, and the object store of a bucket.

mod administrator;
mod bucket;
mod calls;
mod checker;
mod checks;
mod client;
mod cold;
mod data;
mod directory;
mod exemptions;
mod faults;
mod lustre;
mod mover;
mod other_tools;
mod report;
mod scenario;
mod storage;
mod users;
mod world;
mod xattr_tools;

pub(crate) use checks::Check;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::simulator::Simulator;
use coordinatool_sim_common::violation::Result;
pub(crate) use exemptions::Exemption;
pub use report::Report;

pub const ARCHIVE: Simulator<Report> = Simulator {
    name: "archive",
    long_run_seeds: 2000,
    lustre: Some(LustreVersion::V2_15),
    run,
    take_coverage: || Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() },
};

/// Runs one seed, and finally restores all files. `trace` prints every event.
///
/// # Errors
/// Returns the invariant that was violated.
pub fn run(seed: u64, lustre: LustreVersion, trace: bool) -> Result<Report> {
    world::Site::new(seed, lustre, trace).run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_restores_only_the_right_bytes_and_keeps_each_needed_copy() {
        let total = ARCHIVE.short_run(300);
        let counts =
            [total.restores_from_trash, total.repairs, total.rebinds, total.deleted, total.late_calls];
        assert!(!counts.contains(&0), "the faults had no effect");
    }
}
