//! The state of a rule's watermark, for previews and explanations.

use std::collections::BTreeSet;

use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::policy::{Rule, Watermark};
use coordinatool_policy_core::ports::{FileSystem, Result};
use coordinatool_policy_core::runner::pressure::{Pressure, used_percent};
use serde::Serialize;

use super::site::Site;

#[derive(Debug, Serialize)]
pub(super) struct WatermarkLevel {
    pub reached: bool,
    /// Of the fullest OST, if the watermark applies to each OST.
    used_percent: f64,
    high_percent: f64,
    low_percent: f64,
    /// If the watermark is not reached, this is the pressure that would arise with all OSTs at the watermark.
    #[serde(skip)]
    pub pressure: Pressure,
}

impl WatermarkLevel {
    /// Returns `None` for a rule without a watermark.
    pub(super) fn measure(site: &Site, rule: &Rule) -> Result<Option<Self>> {
        let Some(watermark) = rule.action.watermark() else { return Ok(None) };
        let Watermark { high_percent, low_percent, .. } = *watermark;
        let osts = site.lustre.osts()?;
        let mut pressure =
            Pressure::measure(watermark, &osts, &site.rule_state(rule)?.unwrap_or_default().full_osts)?;
        let reached = !pressure.is_relieved();
        let used_percent = used_percent(watermark, &osts)?;
        if !reached {
            let all: BTreeSet<_> = osts.iter().map(|ost| ost.index).collect();
            let filled: Vec<_> = osts.into_iter().map(|ost| filled_to(ost, high_percent)).collect();
            pressure = Pressure::measure(watermark, &filled, &all)?;
        }
        Ok(Some(Self { reached, used_percent, high_percent, low_percent, pressure }))
    }

    pub(super) fn describe(&self) -> String {
        let Self { used_percent, high_percent, low_percent, .. } = self;
        if self.reached {
            format!("usage is {used_percent:.1}%, and runs free space down to {low_percent}%")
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
