//! The files of a rule's next run. Like a run, this consults Lustre where the index cannot decide.

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_core::decision::{Decider, Reason, Verdict};
use coordinatool_policy_core::paths::Paths;
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{FileSystem, Index, Lookup, PAGE_ROWS};
use coordinatool_policy_core::runner::selection::{Candidate, Selected};

use super::Preview;
use crate::commands::Result;
use crate::commands::output::warn;
use crate::commands::site::Site;

impl Preview<'_> {
    /// Returns the files that the run takes if no action fails, and corrects the amounts of the preview.
    pub(super) fn decide_files(
        &mut self,
        site: &Site,
        rule: &Rule,
        mut selected: Selected,
    ) -> Result<Vec<Candidate>> {
        let decider = Decider { policy: &site.config.policy, rule, now: site.now };
        let mut paths = Paths::default();
        let mut eligible = Vec::new();
        for page in selected.candidates.chunks(PAGE_ROWS) {
            let verdicts = verdicts_of_uncertain_files(site, &decider, page, &mut paths)?;
            for (candidate, verdict) in page.iter().zip(verdicts) {
                if let Some(verdict) = verdict {
                    self.reclassify(candidate, verdict);
                }
                if matches!(verdict, None | Some(Verdict::Eligible)) {
                    eligible.push(*candidate);
                }
            }
        }
        selected.candidates = eligible;

        let expected = selected.into_expected(&site.index)?;
        let run = self.at_watermark.as_mut().unwrap_or(&mut self.next_run);
        *run = Amount::default();
        for candidate in &expected {
            run.add_file(candidate.size);
        }
        Ok(expected)
    }

    /// Moves a file from `uncertain` to `matching` or `waiting`, or drops it, according to `verdict`. The
    /// verdict is based on the file's attributes in Lustre.
    fn reclassify(&mut self, file: &Candidate, verdict: Verdict) {
        match verdict {
            Verdict::Unknown => return,
            Verdict::Eligible => self.matching.add_file(file.size),
            Verdict::NotBefore(_) => self.waiting.add_file(file.size),
            Verdict::Ineligible(_) => {}
        }
        self.uncertain.files = self.uncertain.files.saturating_sub(1);
        self.uncertain.bytes = self.uncertain.bytes.saturating_sub(file.size);
    }
}

/// Returns one result per candidate. It is `None` where the index has decided, as for each deleted file.
fn verdicts_of_uncertain_files(
    site: &Site,
    decider: &Decider<'_>,
    candidates: &[Candidate],
    paths: &mut Paths,
) -> Result<Vec<Option<Verdict>>> {
    let fids: Vec<_> = candidates.iter().map(|candidate| candidate.fid).collect();
    let mut uncertain = Vec::new();
    for (position, row) in site.index.rows(&fids)?.into_iter().enumerate() {
        if let Some(row) = row
            && decider.decide_from_index(&row.entry, paths, &site.index)? == Verdict::Unknown
        {
            uncertain.push((position, row.entry));
        }
    }

    let fids: Vec<_> = uncertain.iter().map(|(_, entry)| entry.fid).collect();
    let lookups = site.lustre.inspect(&fids, &decider.policy.xattrs());
    let mut verdicts = vec![None; candidates.len()];
    for ((position, entry), lookup) in uncertain.into_iter().zip(lookups) {
        verdicts[position] = Some(match lookup {
            Ok(Lookup::Found(mut file)) => {
                // Only the index has the time of the last restore.
                file.attributes.restored = entry.attributes.restored;
                decider.decide_from_lustre(&file)
            }
            Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => Verdict::Ineligible(Reason::Deleted),
            Err(error) => {
                warn(&format!("cannot test {}: {error}", entry.fid));
                Verdict::Unknown
            }
        });
    }
    Ok(verdicts)
}
