//! Identifies the caller on a Unix socket, and checks its permissions.

use std::fmt;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use nix::unistd::{Gid, Uid};
use tokio::net::UnixStream;

use super::envelope::Problem;
use crate::access::Access;
use crate::local_socket;
pub use crate::local_socket::Groups;

/// The timeout for looking up a user's name and groups, which may query a directory server. It also limits
/// the time spent reading the body of a refused request.
const USER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of bytes that are read and discarded from the body of a refused request.
const MAX_DISCARDED_BYTES: usize = 64 * 1024;

/// The extractors of a handler that changes state: the API's context and the caller.
pub type Operator<C> = (axum::extract::State<C>, ConnectInfo<Caller>);

/// The user at the other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    name: String,
    /// `None` denies all access.
    access: Option<Access>,
}

impl Caller {
    /// Identifies the caller from the peer credentials that the kernel reports, which the caller cannot
    /// forge.
    pub async fn of(stream: &UnixStream, groups: Groups) -> Self {
        let Ok(peer) = stream.peer_cred() else {
            return Self { name: "unknown".to_owned(), access: None };
        };
        let uid = Uid::from_raw(peer.uid());
        if uid.is_root() {
            return Self { name: "root (uid 0)".to_owned(), access: Some(Access::Admin) };
        }

        // If the user lookup fails or times out (LDAP may hang), only the caller's primary group is used.
        let primary = Gid::from_raw(peer.gid());
        let found = tokio::task::spawn_blocking(move || local_socket::user(uid));
        let (name, mut member_of) = match tokio::time::timeout(USER_LOOKUP_TIMEOUT, found).await {
            Ok(Ok(Some((name, groups)))) => (format!("{name} (uid {uid})"), groups),
            _ => (format!("uid {uid}"), Vec::new()),
        };
        member_of.push(primary);
        let owns = uid == Uid::effective();
        Self { name, access: access(owns, &member_of, groups) }
    }

    /// Creates a caller for a request that has already been authorized. Only its name is used.
    pub(super) fn named(name: String) -> Self {
        Self { name, access: None }
    }
}

/// Returns the role of a user who is in the groups `member_of`. `owns` is true for the daemon's own user.
fn access(owns: bool, member_of: &[Gid], groups: Groups) -> Option<Access> {
    if groups.read_only.is_none() {
        // Without a viewer group, the socket's file mode lets only its owner and the admin group connect.
        return Some(Access::Admin);
    }
    let is_in = |group: Option<Gid>| group.is_some_and(|group| member_of.contains(&group));
    if owns || is_in(groups.admin) {
        Some(Access::Admin)
    } else if is_in(groups.read_only) {
        Some(Access::ReadOnly)
    } else {
        None
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Middleware that enforces the caller's role. Viewers may use only GET and HEAD.
pub async fn guard(ConnectInfo(caller): ConnectInfo<Caller>, request: Request, next: Next) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let why = match caller.access {
        Some(access) if reads || access == Access::Admin => return next.run(request).await,
        Some(_) => "has the role viewer and may only read",
        None => "is not in a group that may use this socket",
    };
    let method = request.method();
    let path = request.uri().path();
    tracing::warn!(event = "request_refused", %caller, %method, path, "request refused: the caller {why}");
    refuse(request, format!("{caller} {why}")).await
}

/// Responds with 403 Forbidden.
pub(super) async fn refuse(request: Request, why: String) -> Response {
    // Drain the body, so that a client that is still writing gets the response instead of a broken pipe.
    let body = axum::body::to_bytes(request.into_body(), MAX_DISCARDED_BYTES);
    let _ = tokio::time::timeout(USER_LOOKUP_TIMEOUT, body).await;
    Problem::new(ErrorKind::Forbidden, why).into_response()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::routing::get;
    use hyper::service::Service;
    use hyper_util::service::TowerToHyperService;

    use super::*;

    #[test]
    fn group_membership_determines_the_role() {
        let admin = Gid::from_raw(10);
        let reader = Gid::from_raw(11);
        let other = Gid::from_raw(12);
        let groups = Groups { admin: Some(admin), read_only: Some(reader) };
        assert_eq!(
            access(true, &[other], groups),
            Some(Access::Admin),
            "the daemon's own user is an administrator"
        );
        assert_eq!(access(false, &[other, admin, reader], groups), Some(Access::Admin));
        assert_eq!(access(false, &[other, reader], groups), Some(Access::ReadOnly));
        assert_eq!(access(false, &[other], groups), None);
        assert_eq!(access(false, &[other], Groups { admin: None, ..groups }), None);
        assert_eq!(access(false, &[other], Groups { read_only: None, ..groups }), Some(Access::Admin));
    }

    #[tokio::test]
    async fn viewers_can_only_read() {
        for (access, reads, acts) in
            [(Some(Access::Admin), 200, 200), (Some(Access::ReadOnly), 200, 403), (None, 403, 403)]
        {
            let router = Router::new().route("/", get(async || "").post(async || ""));
            let router = router.layer(axum::middleware::from_fn(guard));
            let caller = Caller { name: "somebody".to_owned(), access };
            let service = TowerToHyperService::new(router.layer(axum::Extension(ConnectInfo(caller))));
            for (method, want) in [(Method::GET, reads), (Method::POST, acts), (Method::PATCH, acts)] {
                let request = Request::builder().method(method.clone()).uri("/").body(Body::empty()).unwrap();
                let code = service.call(request).await.unwrap().status().as_u16();
                // The router has no PATCH route, so an administrator gets 405. Other callers are refused
                // before routing.
                let want = if method == Method::PATCH && want == 200 { 405 } else { want };
                assert_eq!(code, want, "{access:?} {method}");
            }
        }
    }
}
