//! Password authentication with etcd's JSON gateway (`Documentation/dev-guide/api_grpc_gateway.md`, 3.4), and
//! advice for the errors that a wrong etcd setup causes.

use serde::Deserialize;
use serde_json::json;

use super::etcd::Error;
use super::gateway;

const NO_USER: &str = "etcdserver: user name is empty";
const PERMISSION_DENIED: &str = "etcdserver: permission denied";

/// Returns the URL path and the body of the request that exchanges a password for a token.
pub fn encode(user: &str, password: &str) -> (&'static str, String) {
    ("/v3/auth/authenticate", json!({"name": user, "password": password}).to_string())
}

/// Parses the response to [`encode`], and returns the value for the `Authorization` header.
///
/// # Errors
/// Fails if etcd returned an error, or no token that is valid in a header.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    #[derive(Deserialize)]
    struct Body {
        token: String,
    }
    match serde_json::from_slice(bytes) {
        Ok(Body { token }) if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Ok(token)
        }
        Ok(_) => Err(Error::Unavailable("etcd returned an invalid token".to_owned())),
        Err(_) => {
            gateway::decode("", bytes).and(Err(Error::Unavailable("etcd returned no token".to_owned())))
        }
    }
}

/// Returns true if the response to [`encode`] shows that etcd does not require authentication.
pub fn is_disabled(bytes: &[u8]) -> bool {
    gateway::decode("", bytes)
        == Err(Error::Unavailable("etcdserver: authentication is not enabled".to_owned()))
}

/// Returns true if etcd rejected a request, without executing it, because it needs a new token
/// (`v3rpc/rpctypes/error.go`).
pub fn needs_token(message: &str) -> bool {
    matches!(
        message,
        NO_USER | "etcdserver: invalid auth token" | "etcdserver: revision of auth store is old"
    )
}

/// Adds the fix to the message of an error that a wrong setup causes. `prefix` is the cluster's key prefix.
pub fn with_advice(message: &str, prefix: &str) -> String {
    let advice = if message == NO_USER {
        "etcd requires a user; set `cluster.etcd_user` and `cluster.etcd_password_file`".to_owned()
    } else if message == PERMISSION_DENIED {
        format!(
            "run `etcdctl role grant-permission ROLE --prefix readwrite {prefix}` for the role of the etcd \
             user"
        )
    } else if message.contains("invalid user ID or password") {
        "check `cluster.etcd_user` and `cluster.etcd_password_file`".to_owned()
    } else if message.contains("CommonName of client") {
        "if etcd has user authentication enabled, start it with `--trusted-ca-file` but without \
         `--client-cert-auth`"
            .to_owned()
    } else if message.contains("404 page not found") {
        "etcd's JSON gateway is off; add `enable-grpc-gateway: true` to etcd's configuration file".to_owned()
    } else {
        return message.to_owned();
    };
    format!("{message}; {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(body: &str) -> String {
        match decode(body.as_bytes()) {
            Err(Error::Unavailable(message)) => message,
            other => panic!("{body}: {other:?}"),
        }
    }

    /// The bodies are responses of etcd 3.4.23, with shortened headers.
    #[test]
    fn tokens_and_errors_are_decoded() {
        assert_eq!(decode(br#"{"header":{},"token":"SGPruOEo.12"}"#).as_deref(), Ok("SGPruOEo.12"));
        for (body, retries, advice) in [
            (r#"{"message":"etcdserver: user name is empty","code":3}"#, true, "set `cluster.etcd_user`"),
            (r#"{"message":"etcdserver: invalid auth token","code":16}"#, true, "invalid auth token"),
            (r#"{"message":"etcdserver: permission denied","code":7}"#, false, "readwrite /p/`"),
            (
                r#"{"message":"etcdserver: authentication failed, invalid user ID or password","code":3}"#,
                false,
                "check `cluster.etcd_user`",
            ),
            ("404 page not found\n", false, "enable-grpc-gateway"),
            (r#"{"header":{}}"#, false, "no token"),
        ] {
            let message = message(body);
            assert_eq!(needs_token(&message), retries, "{body}");
            assert!(with_advice(&message, "/p/").contains(advice), "{body}");
        }
    }

    #[test]
    fn an_invalid_token_is_rejected_without_being_quoted() {
        assert_eq!(message(r#"{"header":{},"token":"a\nb"}"#), "etcd returned an invalid token");
    }
}
