//! Runs the assessments that are too slow or too stateful for the alert rules.

use std::sync::Arc;
use std::time::Duration;

use super::SharedState;
use crate::history::SLOT_SECONDS;
use crate::site::{Health, quotas};
use crate::time::now;

/// The delay between the poll of the observers and the assessment. It lets the observers respond, so that
/// each target is compared with current readings of its peers.
const DELAY_SECONDS: u64 = 2;
/// A second assessment in each slot covers the observers that responded late.
const PERIOD_SECONDS: u64 = SLOT_SECONDS / 2;
/// How often the quotas are checked. The usage itself changes less often: each observer reads it once a
/// minute.
const QUOTA_PERIOD: Duration = Duration::from_secs(15);

pub(crate) async fn assess_forever(state: Arc<SharedState>) {
    let mut health = Health::default();
    loop {
        let elapsed = now().saturating_sub(DELAY_SECONDS) % PERIOD_SECONDS;
        tokio::time::sleep(Duration::from_secs(PERIOD_SECONDS - elapsed)).await;
        health.assess(&state.snapshot().site.servers, now());
        let result = Arc::new(health.clone());
        state.change_metrics(|site| site.health = result);
    }
}

pub(crate) async fn check_quotas_forever(state: Arc<SharedState>) {
    loop {
        tokio::time::sleep(QUOTA_PERIOD).await;
        let snapshot = state.snapshot();
        match tokio::task::spawn_blocking(move || quotas::find_exceeded(&snapshot.site, now())).await {
            Ok(exceeded) => state.change_metrics(|site| site.exceeded_quotas = exceeded.into()),
            Err(error) => tracing::error!("cannot check the quotas: {error}"),
        }
    }
}
