//! Carries a standby's configuration files to the leader, so that a command uses the files of the host on
//! which the operator runs it.
//!
//! The standby puts [`SentFiles`] as JSON in front of the request body, and their length in bytes into
//! [`FILES_LENGTH`]. The leader removes both before the limit on request bodies applies.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::Response;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::error::Result;
use coordinatool_ha_model::config::replication::VersionNumber;
use coordinatool_http::envelope::Problem;
use coordinatool_http_client::Connection;
use coordinatool_tls::pki::Role;
use tokio::net::UnixStream;

use crate::configuration::{SentFiles, WorkingCopy, blocking};

const FILES_LENGTH: &str = "coordinatool-files-length";
/// The response header with the configuration version under which the files were loaded, or 0 if they were
/// not loaded. A leader of an earlier release does not send it.
const FILES_VERSION: &str = "coordinatool-files-version";
const NOT_LOADED: u64 = 0;
/// The limit is enough for the largest configuration, plus the earlier configuration from which its files
/// were derived, with JSON's escapes.
const MAX_BODY_BYTES: usize = 64 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Extracts the files that a standby has sent with the request, if any.
pub(super) struct FilesFromStandby(pub(super) Option<Arc<SentFiles>>);

impl<S: Sync> FromRequestParts<S> for FilesFromStandby {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        Ok(Self(parts.extensions.get().cloned()))
    }
}

fn reads_files(method: &Method, path: &str) -> bool {
    let parts: Vec<&str> = path.strip_prefix("/api/v1/ha/").unwrap_or_default().split('/').collect();
    match parts[..] {
        ["reload"] | ["file-systems", _, "create" | "extend" | "nids"] => method == Method::POST,
        ["config", "diff"] | ["file-systems"] | ["file-systems", _] | ["file-systems", _, "draft"] => {
            method == Method::GET
        }
        _ => false,
    }
}

/// Makes a standby's router send the standby's files with each request that reads files.
pub(super) fn sending(router: Router, files: Arc<WorkingCopy>) -> Router {
    router.layer(from_fn_with_state(files, attach_files))
}

/// The standby's middleware: puts its configuration files in front of the body of a request that reads files,
/// so that the leader uses the files that the operator has edited. If the leader has loaded them, records the
/// resulting configuration version, so that they no longer count as edited.
async fn attach_files(
    State(working_copy): State<Arc<WorkingCopy>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if !reads_files(request.method(), request.uri().path()) {
        return Ok(next.run(request).await);
    }

    let (mut head, body) = request.into_parts();
    let body = read(body).await?;
    let working_copy_for_thread = Arc::clone(&working_copy);
    let (mut new_body, files) = blocking(move || {
        let (sent, files) = SentFiles::read(&working_copy_for_thread);
        Ok((serde_json::to_vec(&sent).map_err(|error| Problem::new(ErrorKind::Internal, error))?, files))
    })
    .await?;

    head.headers.insert(FILES_LENGTH, new_body.len().into());
    new_body.extend_from_slice(&body);
    head.headers.insert(header::CONTENT_LENGTH, new_body.len().into());
    head.headers.remove(header::TRANSFER_ENCODING);
    let mut response = next.run(Request::from_parts(head, Body::from(new_body))).await;

    // A leader of an earlier release sends no version header. It mistakes the files for a part of the request
    // body, and rejects that body.
    let is_body_rejected =
        matches!(response.status(), StatusCode::UNPROCESSABLE_ENTITY | StatusCode::PAYLOAD_TOO_LARGE);
    match response.headers_mut().remove(FILES_VERSION).as_ref().and_then(number) {
        None if is_body_rejected => {
            let why = "cannot use the configuration files on this host: the leader runs an earlier release, \
                 which can read only the files on its own host; run the command on the leader's host";
            return Err(Problem::new(ErrorKind::Conflict, why));
        }
        None | Some(NOT_LOADED) => {}
        Some(version) => {
            blocking(move || {
                working_copy.record_loaded(&files, VersionNumber(version));
                Ok(())
            })
            .await?;
        }
    }
    Ok(response)
}

/// Makes a router for the Unix socket accept files. Only the manager's own user can connect to it.
pub(super) fn receiving_locally(router: Router) -> Router {
    router.layer(from_fn(receive))
}

/// Makes a router for the TLS port accept files, but only from other managers. A configuration can run any
/// command as root on the servers, which the roles `admin` and `web` do not permit.
pub(super) fn receiving_from_managers(router: Router) -> Router {
    router.layer(from_fn(async |request: Request, next: Next| {
        if request.headers().contains_key(FILES_LENGTH) && request.extensions().get() != Some(&Role::Manager)
        {
            return Err(Problem::new(
                ErrorKind::Forbidden,
                "only a standby manager may send configuration files",
            ));
        }
        receive(request, next).await
    }))
}

async fn receive(request: Request, next: Next) -> Result<Response, Problem> {
    let (mut head, body) = request.into_parts();
    let Some(length) = head.headers.remove(FILES_LENGTH) else {
        return Ok(next.run(Request::from_parts(head, body)).await);
    };

    let mut body = read(body).await?;
    let files = match number(&length).and_then(|length| usize::try_from(length).ok()) {
        Some(length) if length <= body.len() => body.split_to(length),
        _ => return Err(unreadable_files("the HTTP header that gives the length of the files is invalid")),
    };
    let sent: Arc<SentFiles> =
        blocking(move || serde_json::from_slice(&files).map_err(unreadable_files)).await?;

    head.extensions.insert(Arc::clone(&sent));
    head.headers.insert(header::CONTENT_LENGTH, body.len().into());
    let mut response = next.run(Request::from_parts(head, Body::from(body))).await;
    response
        .headers_mut()
        .insert(FILES_VERSION, sent.loaded_as.get().map_or(NOT_LOADED, |version| version.0).into());
    Ok(response)
}

fn unreadable_files(why: impl std::fmt::Display) -> Problem {
    Problem::new(ErrorKind::InvalidRequest, format!("cannot read the files that the standby sent: {why}"))
}

async fn read(body: Body) -> Result<Bytes, Problem> {
    match tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(error)) => Err(Problem::new(
            ErrorKind::InvalidRequest,
            format!("cannot receive the configuration files: {error}"),
        )),
        Err(_) => {
            Err(Problem::new(ErrorKind::RequestTimeout, "the configuration files did not arrive in time"))
        }
    }
}

fn number(value: &HeaderValue) -> Option<u64> {
    value.to_str().ok()?.parse().ok()
}

/// Requests a reload through a standby's own socket, which sends its files to the leader.
///
/// # Errors
/// Returns the reasons why the configuration was not changed.
pub(crate) async fn reload_through(socket: &Path, reason: &str) -> Result {
    #[derive(serde::Deserialize)]
    struct Envelope {
        errors: Vec<String>,
    }

    let body = Bytes::from(serde_json::json!({"reason": reason}).to_string());
    let request = hyper::Request::post("/api/v1/ha/reload").header(header::HOST, "localhost").body(body)?;
    let mut connection = Connection::start(UnixStream::connect(socket).await?).await?;
    let (_, response) = connection.fetch(request, MAX_BODY_BYTES).await?;

    let Envelope { errors } = serde_json::from_slice(&response)?;
    if errors.is_empty() { Ok(()) } else { Err(errors.join("; ").into()) }
}

#[cfg(test)]
mod tests {
    use axum::Extension;
    use axum::routing::post;
    use coordinatool_http::caller::Groups;
    use coordinatool_http::serve::serve;
    use tokio::net::UnixListener;
    use tokio::task::{LocalSet, spawn_local};

    use super::*;

    /// Requests a reload through a standby whose leader is the router `leader`.
    async fn reload_with(leader: Router) -> Result<(), String> {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let files = WorkingCopy::new(directory.path().join("ha.yaml"), directory.path(), "b".to_owned());
        let standby = sending(leader, Arc::new(files));
        let request = async {
            spawn_local(serve(UnixListener::bind(&socket).unwrap(), standby, Groups::default()));
            reload_through(&socket, "test").await
        };
        LocalSet::new().run_until(request).await.map_err(|error| error.to_string())
    }

    fn mock_leader() -> Router {
        let reload = async |body: Bytes| {
            let body: serde_json::Value = coordinatool_http::body::parse(&body)?;
            Ok::<_, Problem>(coordinatool_http::envelope::success(StatusCode::ACCEPTED, body))
        };
        Router::new().route("/api/v1/ha/reload", post(reload))
    }

    #[tokio::test]
    async fn only_managers_may_send_files_over_tls() {
        for role in Role::ALL {
            let answer = reload_with(receiving_from_managers(mock_leader()).layer(Extension(role))).await;
            let refusal =
                (role != Role::Manager).then_some("only a standby manager may send configuration files");
            assert_eq!(answer.err().as_deref(), refusal, "{role}");
        }
    }

    #[tokio::test]
    async fn a_leader_of_an_earlier_release_is_named_as_the_cause() {
        assert!(reload_with(mock_leader()).await.unwrap_err().contains("the leader runs an earlier release"));
    }
}
