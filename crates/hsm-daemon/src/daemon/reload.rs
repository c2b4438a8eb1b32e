//! Reloads the configuration on SIGHUP.

use std::rc::Rc;

use coordinatool_hsm_core::{Event, HsmConfig};
use coordinatool_system::logging::NOTICE;
use coordinatool_tls::mover::FileError;

use super::{Daemon, log_notes};
use crate::config;
use crate::config::{Lustre, Problems, Settings, System};
use crate::security::settings::SecuritySettings;
use crate::shell::Shell;

impl Daemon<'_> {
    /// Applies the settings that can change at run time, and logs those that need a restart. A standby has no
    /// `shell`.
    ///
    /// An invalid configuration changes nothing. If a certificate or key file is unusable, the daemon keeps
    /// its previous roles, certificates and keys, but applies the other settings.
    pub(super) fn reload(&mut self, shell: Option<&Rc<Shell>>) {
        let loaded = match config::load(self.options, &System) {
            Ok(loaded) => loaded,
            Err(Problems(problems)) => {
                for problem in problems {
                    tracing::error!("{problem}");
                }
                tracing::error!(
                    reload = "failed",
                    "configuration reload failed; keeping the previous configuration"
                );
                return;
            }
        };

        self.logging.set(loaded.settings.verbose);
        log_notes(&loaded.notes);
        let new = loaded.settings;
        for key in needs_restart(&self.settings, &new) {
            tracing::warn!("{key} has changed; restart the daemon to apply the change");
        }

        let hsm = self.reloadable_hsm_config(new.hsm);
        if let Some(shell) = shell {
            shell.handle(Event::Reconfigured(Box::new(hsm.clone())));
        }
        self.settings.hsm = hsm;

        let security_result = self.reload_security(new.security, shell);
        self.settings.reconcile = new.reconcile;
        self.settings.failover.evict_command = new.failover.evict_command;

        match security_result {
            Ok(()) => tracing::info!(target: NOTICE, reload = "complete", "configuration reloaded"),
            Err(error) => tracing::error!(
                reload = "partial",
                "TLS: reload failed; keeping the previous roles, certificates and keys: {error}; the other \
                 settings were applied"
            ),
        }
    }

    /// Returns the core's new settings, without the changes that need a restart.
    fn reloadable_hsm_config(&self, mut hsm: HsmConfig) -> HsmConfig {
        // The locator threads and the writer of reporting files are only created at startup.
        if self.settings.locator.is_none() {
            hsm.locating = None;
        }
        if self.settings.reporting_dir.is_none() {
            hsm.reporting_hint = None;
        }

        let has_lustre = matches!(self.settings.lustre, Lustre::Mount(_));
        HsmConfig {
            fsname: self.fsname.clone(),
            ask_lustre: has_lustre,
            store_used_archives: has_lustre,
            archive_ids: self.settings.hsm.archive_ids.clone(),
            ..hsm
        }
    }

    fn reload_security(
        &self,
        mut security: SecuritySettings,
        shell: Option<&Rc<Shell>>,
    ) -> Result<(), FileError> {
        // Opening or closing the TLS port needs a restart, but credentials and roles can be reloaded.
        security.tls = self.settings.security.tls;
        if let Some(reconciler) = &self.reconciler {
            reconciler.configure(&security, &self.settings.hsm.archive_ids);
        }

        let Some(credentials) = &self.credentials else { return Ok(()) };
        credentials.reconfigure(security.sources(), security.policy)?;
        if let Some(shell) = shell {
            shell.apply(&credentials.policy());
        }
        Ok(())
    }
}

/// Returns the changed keys that only take effect after a restart.
fn needs_restart(old: &Settings, new: &Settings) -> Vec<&'static str> {
    let has_redis_changed = old.redis_server != new.redis_server || old.redis_access != new.redis_access;
    // The thread that measures the space usage only exists if the key was set at startup.
    let needs_space_thread =
        old.hsm.archives_first_when_full.is_none() && new.hsm.archives_first_when_full.is_some();

    let changed = [
        ("host", old.host != new.host),
        ("port", old.port != new.port),
        ("lustre", old.lustre != new.lustre),
        ("fsname", old.fsname != new.fsname),
        ("store", old.store != new.store),
        ("failover", old.failover.enabled != new.failover.enabled),
        ("failover_timeout_ms", old.failover.timeout != new.failover.timeout),
        ("state_dir", old.state_dir != new.state_dir),
        ("redis_host", old.redis != new.redis),
        ("a redis connection setting (redis_*)", has_redis_changed),
        ("archive_id", old.hsm.archive_ids != new.hsm.archive_ids),
        ("reporting_dir", old.reporting_dir != new.reporting_dir),
        ("record_dir", old.record != new.record),
        ("restore_ahead", old.restore_ahead != new.restore_ahead),
        ("locator", old.locator != new.locator),
        ("archives_first_when_full", needs_space_thread),
        ("api_socket", old.api != new.api),
        ("api_listen", old.security.api_listen != new.security.api_listen),
        ("user_listen", old.security.user_listen() != new.security.user_listen()),
        ("api_group", old.api_group != new.api_group),
        ("api_read_group", old.api_read_group != new.api_read_group),
        ("metrics_listen", old.metrics_listen != new.metrics_listen),
        ("a connection limit (max_* or handshake_timeout_ms)", old.limits != new.limits),
        ("tls", old.security.tls != new.security.tls),
        ("tls_port", old.security.tls_port != new.security.tls_port),
        ("plain", old.security.plain != new.security.plain),
        ("local_socket or local_group", old.security.local != new.security.local),
    ];
    changed.into_iter().filter(|(_, changed)| *changed).map(|(key, _)| key).collect()
}
