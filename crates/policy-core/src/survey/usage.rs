//! Makes and loads the summary of a survey, which the web UI polls.

use coordinatool_policy_api::survey::profiles::{OwnerTotals, Profiles};
use coordinatool_policy_api::survey::totals::{AGE_DAYS, SIZE_BYTES, Totals};
use coordinatool_policy_api::survey::usage::{AgeClass, Headline, Owner, Owners, SizeClass, Tally, Usage};

use crate::documents;
use crate::ports::{Index, Result};

const TOP_OWNERS: usize = 20;

pub const USAGE_KEY: &str = "usage";

/// Returns `None` until the first survey has ended.
pub fn load_usage(index: &dyn Index) -> Result<Option<Usage>> {
    documents::load(index, USAGE_KEY)
}

pub(super) fn summarize(headline: Headline, profiles: &Profiles) -> Usage {
    let ages = AGE_DAYS.into_iter().zip(profiles.by_age.iter().map(tally));
    let sizes = SIZE_BYTES.into_iter().zip(profiles.by_size.iter().map(tally));
    Usage {
        headline: Headline { total: profiles.total.all, ..headline },
        by_state: profiles.by_state.iter().map(|(state, totals)| (*state, totals.all)).collect(),
        by_age: ages.map(|(min_days, tally)| AgeClass { min_days, tally }).collect(),
        by_size: sizes.map(|(min_bytes, tally)| SizeClass { min_bytes, tally }).collect(),
        by_user: top_owners(&profiles.by_user),
        by_group: top_owners(&profiles.by_group),
        by_project: top_owners(&profiles.by_project),
    }
}

fn tally(totals: &Totals) -> Tally {
    Tally {
        files: totals.all.files,
        bytes: totals.all.bytes,
        allocated_bytes: totals.allocated_bytes(),
        released_bytes: totals.released_bytes,
        unarchived_bytes: totals.without_copy.bytes,
    }
}

fn top_owners(all: &OwnerTotals) -> Owners {
    let (top, others) = all.split_after(TOP_OWNERS);
    let top = top.iter().map(|owner| Owner { id: owner.id, tally: tally(&owner.totals) });
    Owners { top: top.collect(), others: tally(&others) }
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::time::Timestamp;

    use super::*;
    use crate::file::Attributes;
    use crate::survey::report::{MAX_OWNERS, ProfileSums};
    use crate::survey::totals;

    #[test]
    fn owners_are_bounded_and_still_add_up() {
        let mut sums = ProfileSums::default();
        let small_files = (0..MAX_OWNERS as u32 + 10).map(|uid| (uid, 1));
        for (uid, size) in small_files.chain([(77, u64::MAX)]) {
            let file = Attributes { uid, size, ..Attributes::default() };
            sums.add(&file, &totals::of_file(&file), Timestamp(0));
        }

        let profiles = sums.finish(Timestamp(0), true);
        assert_eq!(profiles.by_user.owners.len(), MAX_OWNERS);
        let Usage { headline, by_user, by_project, .. } = summarize(Headline::default(), &profiles);
        assert_eq!((by_user.top[0].id, by_user.top[0].tally.bytes), (77, u64::MAX));
        assert_eq!(by_user.others.files + TOP_OWNERS as u64 + 1, headline.total.files);
        assert_eq!(by_project.others.files, headline.total.files);
    }
}
