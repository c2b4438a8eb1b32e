//! The [`Coordinator`] port, over the HSM daemon's API.

use std::io;
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::error::{self, Context};
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::remote::Remote;
use coordinatool_hsm_api::{FileActivities, FileActivity, LastRequest, MAX_QUERIED_FILES, Workload};
use coordinatool_http::local_socket::usual_socket;
use coordinatool_http_client::address::{HSM_PORT, split};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::config::{Config, HsmDaemon};
use coordinatool_policy_core::file::ArchiveId;
use coordinatool_policy_core::ports::{
    Completion, Coordinator, Error, FileRequests, HistoryId, Load, RequestKind, RequestResult, Result,
};
use coordinatool_tls::pki::{Identity, Paths};
use nix::libc::{EALREADY, ENOENT};
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

/// A blocking client. It must be neither used nor dropped in asynchronous code.
#[derive(Debug)]
pub(crate) struct DaemonClient {
    api: Api,
    runtime: Runtime,
    fsname: String,
    configured_mdt_limit: Option<u64>,
}

pub(crate) fn tls_paths(config: &Config) -> error::Result<Paths> {
    let files = config.tls.clone().ok_or("TLS needs `tls_ca`, `tls_cert` and `tls_key`")?;
    Ok(Paths { authority: files.ca, certificate: files.cert, key: files.key })
}

fn remote_daemon(config: &Config, hosts: &[String]) -> error::Result<Remote> {
    let identity = Identity::load(&tls_paths(config)?)?;
    let mut servers = Vec::new();
    for host in hosts {
        servers.push(split(host, HSM_PORT).ok_or_else(|| format!("hsm_daemon: invalid host {host:?}"))?);
    }
    Ok(Remote::new(servers, identity))
}

impl DaemonClient {
    /// Does not connect yet.
    pub(crate) fn new(config: &Config, fsname: &str) -> error::Result<Self> {
        let certificate = config.tls.as_ref().map(|files| files.cert.clone());
        let api = match &config.hsm_daemon {
            None => Api::hsm(Some(usual_socket(fsname)), None, certificate),
            Some(HsmDaemon::Socket(path)) => Api::hsm(Some(path.clone()), None, certificate),
            Some(HsmDaemon::Tls(hosts)) => Api::hsm(None, Some(remote_daemon(config, hosts)?), None),
        };

        Ok(Self {
            // Do not wait for a standby daemon. The rule's worker repeats its step, and shows the reason in
            // the meantime.
            api: api.with_takeover_timeout(Duration::ZERO),
            runtime: coordinatool_system::runtime().context("cannot create the client of the HSM daemon")?,
            fsname: fsname.to_owned(),
            configured_mdt_limit: config.mdt_max_requests,
        })
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let request = self.api.request(axum::http::Method::GET, path, None, Duration::ZERO);
        self.runtime.block_on(request).map_err(|failure| Error::Coordinator(describe(failure)))
    }

    /// Fails if the daemon serves another file system. FIDs are unique only within one file system, so its
    /// replies would be about other files.
    fn check_fsname(&self, served: &str) -> Result<()> {
        if served == self.fsname {
            return Ok(());
        }
        Err(Error::Coordinator(format!(
            "the HSM daemon serves {served:?}, not {:?}; correct `hsm_daemon` in the policy file",
            self.fsname
        )))
    }
}

impl Coordinator for DaemonClient {
    fn query_load(&self) -> Result<Load> {
        let workload: Workload = self.get("/api/v1/hsm/workload")?;
        self.check_fsname(&workload.fsname)?;
        if workload.history_size == 0 {
            let text = "the HSM daemon does not keep the results of requests; remove `history_size 0` from \
                 coordinatool.conf";
            return Err(Error::Coordinator(text.to_owned()));
        }
        let Workload { queued, running, .. } = workload;
        Ok(Load {
            dispatching: workload.dispatching,
            paused_archives: workload.paused_archives.into_iter().map(ArchiveId).collect(),
            archives_awaiting_trial: workload.archives_awaiting_trial.into_iter().map(ArchiveId).collect(),
            background_requests: queued.archive + queued.remove + running.archive + running.remove,
            // The daemon may have read the settings of only some MDTs.
            mdt_limit: workload.max_requests.into_iter().chain(self.configured_mdt_limit).min(),
        })
    }

    fn requests(&self, fids: &[Fid]) -> Result<Vec<FileRequests>> {
        let mut requests = Vec::with_capacity(fids.len());
        for batch in fids.chunks(MAX_QUERIED_FILES) {
            let names: Vec<_> = batch.iter().map(|fid| fid.file_name()).collect();
            let response: FileActivities = self.get(&format!("/api/v1/hsm/files?fid={}", names.join(",")))?;
            self.check_fsname(&response.fsname)?;
            if !response.files.iter().map(|file| &file.fid.0).eq(batch) {
                return Err(Error::Coordinator(
                    "the HSM daemon's response does not list the files that were queried".to_owned(),
                ));
            }
            for FileActivity { archiving, removing, copy_in_doubt, last, .. } in response.files {
                requests.push(FileRequests {
                    has_pending_archive: archiving,
                    has_pending_remove: removing,
                    copy_may_be_removed: copy_in_doubt,
                    last: last.and_then(completion),
                    history: HistoryId(response.started),
                });
            }
        }
        Ok(requests)
    }
}

fn completion(request: LastRequest) -> Option<Completion> {
    let kind = match request.action.as_str() {
        "ARCHIVE" => RequestKind::Archive,
        "REMOVE" => RequestKind::Remove,
        _ => return None,
    };
    let cause = io::Error::from_raw_os_error(request.status);
    let result = match (kind, request.outcome.as_str(), request.status) {
        (_, "done", 0)
        | (RequestKind::Archive, "dropped", EALREADY)
        | (RequestKind::Remove, "done", ENOENT) => RequestResult::Succeeded,
        (_, "done", _) => RequestResult::Failed(format!("the mover failed: {cause}")),
        (_, "cancelled", _) => RequestResult::Failed("the request was cancelled".to_owned()),
        (_, _, 0 | ENOENT) => RequestResult::Forgotten,
        _ => RequestResult::Failed(format!("the HSM daemon dropped the request: {cause}")),
    };
    Some(Completion { kind, cookie: request.cookie.0, result })
}

fn describe(failure: Failure) -> String {
    match failure.error {
        _ if failure.kind == Some(ErrorKind::UnknownPath) => {
            "the HSM daemon is too old for the policy engine; upgrade and restart it".to_owned()
        }
        ApiError::Refused { .. } if failure.kind == Some(ErrorKind::Standby) => {
            "only a standby HSM daemon responds; if this lasts, set `api_listen` for each daemon, and list \
             them all in `hsm_daemon` of the policy file, with `tls_ca`, `tls_cert` and `tls_key`"
                .to_owned()
        }
        ApiError::NoManager { socket, why } | ApiError::Forbidden { socket, why } => format!(
            "cannot connect to the HSM daemon at {}: {why}; start it, or set `hsm_daemon` in the policy file",
            socket.display()
        ),
        ApiError::Lost(cause) => format!("lost the connection to the HSM daemon: {cause}"),
        ApiError::Refused { errors, .. } => format!("cannot query the HSM daemon: {}", errors.join("; ")),
        ApiError::Strange(cause) => format!("invalid response from the HSM daemon: {cause}"),
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::Cookie;

    use super::*;

    #[test]
    fn a_request_succeeds_only_if_its_goal_is_reached() {
        for (action, outcome, status, has_succeeded) in [
            ("ARCHIVE", "done", 0, true),
            ("ARCHIVE", "dropped", EALREADY, true),
            ("ARCHIVE", "done", ENOENT, false),
            ("ARCHIVE", "dropped", 0, false),
            ("REMOVE", "done", ENOENT, true),
            // The MDT has forgotten the request, and the copy still exists.
            ("REMOVE", "dropped", ENOENT, false),
            ("REMOVE", "cancelled", 0, false),
            ("REMOVE", "done", 9999, false),
        ] {
            let request =
                LastRequest { action: action.into(), cookie: Cookie(1), outcome: outcome.into(), status };
            assert_eq!(
                completion(request).unwrap().result == RequestResult::Succeeded,
                has_succeeded,
                "{action} {outcome} {status}"
            );
        }
    }
}
