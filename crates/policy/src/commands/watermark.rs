//! The state of a rule's watermark, for previews and explanations.

use std::collections::BTreeSet;

use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::policy::{Rule, Watermark};
use coordinatool_policy_core::ports::{FileSystem, Result};
use coordinatool_policy_core::runner::space_to_free::{SpaceToFree, used_percent};
use serde::Serialize;

use super::site::Site;

#[derive(Debug, Serialize)]
pub(super) struct WatermarkLevel {
    pub reached: bool,
    /// The usage in percent. If the watermark applies to each OST, this is the usage of the fullest OST.
    used_percent: f64,
    high_percent: f64,
    low_percent: f64,
    /// If the watermark is not reached, this is the space to free if all OSTs were at the watermark.
    #[serde(skip)]
    pub space_to_free: SpaceToFree,
}

impl WatermarkLevel {
    /// Returns `None` for a rule without a watermark.
    pub(super) fn measure(site: &Site, rule: &Rule) -> Result<Option<Self>> {
        let Some(watermark) = rule.action.watermark() else { return Ok(None) };
        let Watermark { high_percent, low_percent, .. } = *watermark;
        let osts = site.lustre.osts()?;
        let mut space_to_free =
            SpaceToFree::measure(watermark, &osts, &site.rule_state(rule)?.unwrap_or_default().full_osts)?;
        let reached = !space_to_free.needs_no_more_files();
        let used_percent = used_percent(watermark, &osts)?;
        if !reached {
            let all: BTreeSet<_> = osts.iter().map(|ost| ost.index).collect();
            let filled: Vec<_> = osts.into_iter().map(|ost| filled_to(ost, high_percent)).collect();
            space_to_free = SpaceToFree::measure(watermark, &filled, &all)?;
        }
        space_to_free.spare_mirrors_kept_by(&rule.action);
        Ok(Some(Self { reached, used_percent, high_percent, low_percent, space_to_free }))
    }

    pub(super) fn describe(&self) -> String {
        let Self { used_percent, high_percent, low_percent, .. } = self;
        if self.reached {
            format!(
                "usage is {used_percent:.1}%, and the rule frees space until usage is down to \
                 {low_percent}%"
            )
        } else {
            format!("usage is {used_percent:.1}%, below the watermark of {high_percent}%")
        }
    }
}

fn filled_to(ost: Ost, percent: f64) -> Ost {
    let total = ost.used_bytes.saturating_add(ost.available_bytes);
    let used_bytes = (total as f64 * percent / 100.0) as u64;
    Ost { used_bytes, available_bytes: total.saturating_sub(used_bytes), ..ost }
}
