//! Connects the writers of catalogs to the real ports.

use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Step;
use coordinatool_policy_core::catalog::{self, FULL_INTERVAL, Writer};
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::ports::{Actions, Error, Result};

use super::engine::Engine;
use super::term::Term;

/// The settings of the worker that writes catalogs to one archive destination.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CatalogJob {
    pub destination: String,
    pub mdts: Vec<MdtIndex>,
    pub interval: Duration,
    pub keep: Duration,
}

/// Returns the names of the destinations that get catalogs.
pub(super) fn destinations(engine: &Engine, config: &Config) -> Vec<String> {
    if config.catalog_interval.is_none() {
        return Vec::new();
    }
    engine.destination_names()
}

impl CatalogJob {
    /// Creates the writer, and returns the function that runs its steps.
    pub(super) fn start<'a>(
        &'a self,
        engine: &'a Engine,
        term: &'a Term,
    ) -> Result<impl FnMut() -> Result<Step> + 'a> {
        if !engine.lustre.has_user_xattrs()? {
            tracing::warn!("the catalogs will lack the `user.*` xattrs; mount Lustre with `-o user_xattr`");
        }

        let first_nonce = coordinatool_system::random()
            .map_err(|error| Error::Archive(format!("cannot choose a name for the catalog: {error}")))?;
        let settings = catalog::Settings {
            destination: self.destination.clone(),
            fsname: engine.lustre.fsname().to_owned(),
            identity: term.identity.clone(),
            mdts: self.mdts.clone(),
            interval: self.interval,
            full_interval: FULL_INTERVAL,
            keep: self.keep,
            first_nonce,
        };
        let mut writer = self.with_ports(engine, term, |ports| Writer::new(settings, ports))?;

        Ok(move || match &mut writer {
            Some(writer) => {
                Ok(self.with_ports(engine, term, |ports| writer.step(ports))?.unwrap_or(Step::Idle))
            }
            None => Err(Error::Archive(format!("{} is no longer a destination", self.destination))),
        })
    }

    /// Returns `None` if a reload has just removed the destination.
    fn with_ports<T>(
        &self,
        engine: &Engine,
        term: &Term,
        call: impl FnOnce(catalog::Ports<'_>) -> Result<T>,
    ) -> Result<Option<T>> {
        // A reload can replace the clients between two steps.
        let clients = engine.clients();
        let Some(destination) = clients.archives.owned_catalogs(&self.destination) else { return Ok(None) };
        let ports = catalog::Ports {
            index: &term.index,
            destination: &destination,
            details: &engine.lustre,
            confirm_still_active: &|| term.claim.confirm_still_active(),
            clock: &engine.clock,
        };
        call(ports).map(Some)
    }
}
