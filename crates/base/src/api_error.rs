//! The kinds of error that the HTTP APIs return.

/// The `kind` member of an error response. Clients use it to tell errors apart, because messages can change.
///
/// The names are part of the API and are listed in `docs/reference/api.md`. Add kinds, but never rename one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// This manager is a standby. The `Location` header names the leader.
    NotLeader,
    /// A parameter is missing or has an invalid value.
    InvalidRequest,
    /// The caller lacks the permission, or a required confirmation is missing.
    Forbidden,
    /// The host, group, command or other object does not exist.
    NotFound,
    /// The server has no such route. It may be older than the client.
    UnknownPath,
    /// The last part of the path is not an action of this type of object.
    UnknownVerb,
    /// The route does not accept this HTTP method.
    MethodNotAllowed,
    /// The request body did not arrive in time.
    RequestTimeout,
    /// The current state does not allow the action.
    Conflict,
    /// The request body exceeds the size limit, or is incomplete.
    BodyTooLarge,
    /// The request body is not valid for this route.
    InvalidBody,
    /// The manager could not load or apply its configuration files.
    InvalidConfiguration,
    /// The server failed unexpectedly.
    Internal,
    /// A standby got no response from the leader, which may have received the request.
    LeaderUnreachable,
    /// No leader is available. The request had no effect and can be repeated.
    NoLeader,
    /// This HSM daemon is not the active one, and the request had no effect. The `Location` header names the
    /// active daemon, if its API address is known.
    Standby,
    /// The server is shutting down.
    Stopping,
    /// The maximum number of event streams is open.
    TooManyStreams,
}

impl ErrorKind {
    /// All kinds, ordered by HTTP status.
    pub const ALL: [Self; 18] = [
        Self::NotLeader,
        Self::InvalidRequest,
        Self::Forbidden,
        Self::NotFound,
        Self::UnknownPath,
        Self::UnknownVerb,
        Self::MethodNotAllowed,
        Self::RequestTimeout,
        Self::Conflict,
        Self::BodyTooLarge,
        Self::InvalidBody,
        Self::InvalidConfiguration,
        Self::Internal,
        Self::LeaderUnreachable,
        Self::NoLeader,
        Self::Standby,
        Self::Stopping,
        Self::TooManyStreams,
    ];

    /// Returns the name that is used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotLeader => "not_leader",
            Self::InvalidRequest => "invalid_request",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::UnknownPath => "unknown_path",
            Self::UnknownVerb => "unknown_verb",
            Self::MethodNotAllowed => "method_not_allowed",
            Self::RequestTimeout => "request_timeout",
            Self::Conflict => "conflict",
            Self::BodyTooLarge => "body_too_large",
            Self::InvalidBody => "invalid_body",
            Self::InvalidConfiguration => "invalid_configuration",
            Self::Internal => "internal",
            Self::LeaderUnreachable => "leader_unreachable",
            Self::NoLeader => "no_leader",
            Self::Standby => "standby",
            Self::Stopping => "stopping",
            Self::TooManyStreams => "too_many_streams",
        }
    }

    /// Returns `None` for a name that this version does not have.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns the HTTP status code of a response with this kind.
    pub fn status(self) -> u16 {
        match self {
            Self::NotLeader => 307,
            Self::InvalidRequest => 400,
            Self::Forbidden => 403,
            Self::NotFound | Self::UnknownPath | Self::UnknownVerb => 404,
            Self::MethodNotAllowed => 405,
            Self::RequestTimeout => 408,
            Self::Conflict => 409,
            Self::BodyTooLarge => 413,
            Self::InvalidBody | Self::InvalidConfiguration => 422,
            Self::Internal => 500,
            Self::LeaderUnreachable => 502,
            Self::NoLeader | Self::Standby | Self::Stopping | Self::TooManyStreams => 503,
        }
    }
}
