//! Tests from time to time that an MDT records changes, with all the types of records that the engine needs.

use std::time::{Duration, Instant};

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Uptime;
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::Cursor;
use coordinatool_policy_core::ports::{Index, Result};
use coordinatool_policy_lustre::Prober;

use super::engine::Engine;

const INTERVAL: Duration = Duration::from_secs(3600);
/// The interval after a probe that has found a fault, or could not be made.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Probe {
    mdt: MdtIndex,
    /// The first value of [`Cursor::read_to_end_at`].
    first_read_to_end_at: Uptime,
    next_probe: Instant,
    last_error: Option<String>,
}

impl Probe {
    pub(super) fn new(mdt: MdtIndex, index: &dyn Index) -> Result<Self> {
        let cursor: Cursor = documents::load(index, &Cursor::key(mdt))?;
        Ok(Self {
            mdt,
            first_read_to_end_at: cursor.read_to_end_at,
            next_probe: Instant::now(),
            last_error: None,
        })
    }

    pub(super) fn step(&mut self, engine: &Engine, index: &dyn Index) -> Result<()> {
        if Instant::now() < self.next_probe {
            return Ok(());
        }

        // Probe only after the reader has reached the end of the log. The reader can detect a wrong changelog
        // user only from records that are written after that.
        let cursor: Cursor = documents::load(index, &Cursor::key(self.mdt))?;
        if cursor.read_to_end_at == self.first_read_to_end_at {
            return Ok(());
        }

        let delay = self.probe(engine, &cursor);
        self.next_probe = Instant::now() + delay;
        Ok(())
    }

    /// Returns the delay before the next probe.
    fn probe(&mut self, engine: &Engine, cursor: &Cursor) -> Duration {
        let from = cursor.position.map_or(0, |position| position.index);
        match engine.lustre.probe_changelog(self.mdt, from, Prober::Engine) {
            Ok(None) => {
                engine.changelog_faults.lock().remove(&self.mdt);
                INTERVAL
            }
            Ok(Some(fault)) => {
                engine.changelog_faults.lock().insert(self.mdt, fault);
                RETRY_INTERVAL
            }
            // A probe that cannot run raises no alert. The changelog may be fine, and an MDT can be
            // configured to always reject `lfs mkdir`.
            Err(error) => {
                let error = error.to_string();
                if self.last_error.as_ref() != Some(&error) {
                    tracing::warn!("{error}");
                }
                self.last_error = Some(error);
                RETRY_INTERVAL
            }
        }
    }
}

/// Causes some changelog records before the changelog is first read. The first record of a changelog triggers
/// a scan, so a new engine would otherwise scan twice.
pub(super) fn prepare_first_read(engine: &Engine, index: &dyn Index, mdt: MdtIndex) -> Result<()> {
    let cursor: Cursor = documents::load(index, &Cursor::key(mdt))?;
    if cursor.user.is_empty()
        && let Err(error) = engine.lustre.cause_records(mdt, Prober::FirstRead)
    {
        tracing::debug!("{error}");
    }
    Ok(())
}
