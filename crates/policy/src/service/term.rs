//! A term is a period in which this engine is the active one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::config::{ChangelogUser, Config};
use coordinatool_policy_core::indexer::{self, Indexer};
use coordinatool_policy_core::ports::Result;
use coordinatool_policy_index::{Database, Journal};
use coordinatool_policy_lustre::{Claim, ClaimAttempt};
use parking_lot::Mutex;

use super::engine::Engine;

/// Each worker holds a reference, so the locks are released only after the last step has ended.
pub(super) struct Term {
    pub journal: Journal,
    pub index: Database,
    pub claim: Claim,
    pub identity: String,
    /// The MDTs that were seen during this term. None is ever removed, because an MDT that disappears from
    /// the client's list can still have unread records.
    mdts: Mutex<BTreeSet<MdtIndex>>,
    has_ended: AtomicBool,
}

pub(super) enum StartOutcome {
    Started(Arc<Term>),
    /// Another engine is active. The text names that engine.
    Standby(String),
}

impl Term {
    /// Tries to make this engine the active one. It claims the file system before it locks the index, so that
    /// a standby cannot take the index from an active engine that is reconnecting to the database.
    pub(super) fn try_start(engine: &Engine) -> Result<StartOutcome> {
        let config = engine.config();
        let lustre = &engine.lustre;
        let claim = match lustre.try_claim()? {
            ClaimAttempt::Claimed(claim) => claim,
            ClaimAttempt::HeldBy(holder) => {
                return Ok(StartOutcome::Standby(format!("the active engine is {holder}")));
            }
        };
        let Some(index) = Database::activate(&config.index(lustre.fsname()))? else {
            return Ok(StartOutcome::Standby("another engine has locked the index".to_owned()));
        };
        let identity = lustre.identity()?;
        // Creating an indexer binds a new index to this file system, and fails if the index belongs to
        // another file system.
        Indexer::new(
            indexer::Settings {
                file_system: identity.clone(),
                mdts: Vec::new(),
                scan_interval: None,
                scan_xattrs: indexer::ScanXattrs::ForReports,
            },
            indexer::Ports { index: &index, file_system: lustre, clock: &engine.clock },
        )?;
        let mdts = Mutex::new(lustre.mdts()?.into_iter().collect());
        let journal = Journal::start(index.clone(), &config.journal_dir, &identity)?;
        let term = Self { journal, index, claim, identity, mdts, has_ended: AtomicBool::new(false) };
        Ok(StartOutcome::Started(Arc::new(term)))
    }

    pub(super) fn add_mdts(&self, mdts: Vec<MdtIndex>) {
        self.mdts.lock().extend(mdts);
    }

    /// Returns the MDTs whose changelogs must be read.
    pub(super) fn changelogs(&self, config: &Config) -> Vec<MdtIndex> {
        match config.changelog_user {
            ChangelogUser::None => Vec::new(),
            _ => self.mdts.lock().iter().copied().collect(),
        }
    }

    /// No worker starts a step after this call.
    pub(super) fn end(&self, reason: impl std::fmt::Display) {
        if !self.has_ended.swap(true, Ordering::SeqCst) {
            tracing::warn!("this engine is no longer active: {reason}");
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }
}
