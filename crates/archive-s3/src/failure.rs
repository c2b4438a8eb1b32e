//! Classifies the failure of one request: whether to retry it, and how to report it.

use coordinatool_archive::Error;
use coordinatool_base::text::one_line;
use hyper::StatusCode;

use crate::xml;

/// The error codes of temporary conditions that servers send with a status below 500.
const TRANSIENT_CODES: [&str; 9] = [
    "ConditionalRequestConflict",
    "IncompleteBody",
    "InternalError",
    "KMS.ThrottlingException",
    "OperationAborted",
    "RequestLimitExceeded",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
];

/// The result of one attempt.
pub(crate) type AttemptResult<T> = Result<T, Failure>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Failure {
    /// No valid response arrived. The server may have executed the request.
    #[error("{0}")]
    Transport(String),
    /// `code` is empty if the response has no S3 error document, as with every HEAD request.
    #[error("{}", format!("{status} {code}: {message}").trim_end_matches([' ', ':', '.']))]
    Response { status: StatusCode, code: String, message: String },
    /// The request was cancelled, or the Lustre file is at fault.
    #[error(transparent)]
    Local(#[from] Error),
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        // object_store hides the status and the S3 error code, so find the transport's own error.
        std::iter::successors(Some(&error as &dyn std::error::Error), |error| (*error).source())
            .find_map(|cause| cause.downcast_ref::<Self>().cloned())
            .unwrap_or_else(|| Self::transport(&error))
    }
}

impl Failure {
    pub(crate) fn transport(cause: impl ToString) -> Self {
        Self::Transport(one_line(&cause.to_string()))
    }

    pub(crate) fn response(status: StatusCode, body: &[u8]) -> Self {
        let element = |name| one_line(&xml::element(body, name).unwrap_or_default());
        Self::Response { status, code: element("Code"), message: element("Message") }
    }

    /// Describes a response that has the status 200, but not the expected document.
    pub(crate) fn unexpected_document(body: &[u8]) -> Self {
        if xml::element(body, "Code").is_some() {
            return Self::response(StatusCode::OK, body);
        }
        Self::transport("the response is not the expected S3 document; check the endpoint")
    }

    /// Returns whether S3 reports that the object or upload does not exist. The status 404 alone can also
    /// come from a gateway that has lost its server, or from the instance metadata service.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self.code(), "NoSuchKey" | "NoSuchUpload" | "NoSuchVersion")
    }

    /// Returns whether the object ends before the requested range.
    pub(crate) fn is_beyond_the_end(&self) -> bool {
        matches!(self, Self::Response { status: StatusCode::RANGE_NOT_SATISFIABLE, .. })
    }

    /// Returns whether the server has rejected data that was damaged on the way.
    pub(crate) fn is_digest_mismatch(&self) -> bool {
        matches!(self.code(), "BadDigest" | "XAmzContentSHA256Mismatch" | "XAmzContentChecksumMismatch")
    }

    /// Returns whether the same request can succeed a moment later.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Transport(_) => true,
            Self::Response { status, code, .. } => {
                // 501 is "Not Implemented", and 507 is "Insufficient Storage".
                matches!(status.as_u16(), 408 | 429 | 499 | 500 | 502..=506 | 508..=599)
                    || TRANSIENT_CODES.contains(&code.as_str())
                    || self.is_digest_mismatch()
            }
            Self::Local(_) => false,
        }
    }

    /// Returns the error code of S3, or an empty string.
    pub(crate) fn code(&self) -> &str {
        match self {
            Self::Response { code, .. } => code,
            _ => "",
        }
    }

    /// Converts the failure to an [`Error`]. `operation` completes the sentence "cannot ...". A failed
    /// request is never reported as a lost copy.
    pub(crate) fn into_error(self, operation: &str) -> Error {
        let (status, code) = match &self {
            Self::Local(error) => return error.clone(),
            Self::Response { status, code, .. } if !self.is_transient() => (status.as_u16(), code.as_str()),
            _ => return Error::Unavailable(format!("cannot {operation}: {self}")),
        };

        let (class, explanation) = self.diagnose(status, code);
        let message = match explanation {
            Some(explanation) => format!("cannot {operation}: {explanation} ({self})"),
            None => format!("cannot {operation}: {self}"),
        };

        match class {
            ErrorClass::Unavailable => Error::Unavailable(message),
            ErrorClass::Full => Error::Full(message),
            ErrorClass::Refused { errno } => Error::Other { errno, message },
        }
    }

    /// Classifies a response that a retry would not change, and explains it if the cause is known.
    fn diagnose(&self, status: u16, code: &str) -> (ErrorClass, Option<&'static str>) {
        if let Some(explanation) = configuration_fault(status, code) {
            return (ErrorClass::Unavailable, Some(explanation));
        }

        match (status, code) {
            // If the object holds the copy of a file, `cold::explain_refusal` later replaces this error.
            (_, "InvalidObjectState") => (
                ErrorClass::Refused { errno: libc::ENOMEDIUM },
                Some("the object is in cold storage; run `aws s3api restore-object` and retry"),
            ),
            _ if status == 507 || code.ends_with("QuotaExceeded") => {
                (ErrorClass::Full, Some("the bucket is full"))
            }
            // An object or an upload that vanishes during an operation does not prove that a copy is lost.
            _ if self.is_not_found() || code == "InvalidPart" => (ErrorClass::Unavailable, None),
            (407, _) => (ErrorClass::Unavailable, Some("the proxy demands a password")),
            (401 | 403 | 404, "") => (ErrorClass::Unavailable, Some("the response is not from an S3 server")),
            (401 | 403, _) => (
                ErrorClass::Refused { errno: libc::EACCES },
                Some("access is denied; check the credentials and the bucket policy"),
            ),
            _ => (ErrorClass::Refused { errno: libc::EIO }, None),
        }
    }
}

/// Selects the variant of [`Error`].
enum ErrorClass {
    Unavailable,
    Full,
    Refused { errno: i32 },
}

/// Explains a response that every request to this destination would get, until an administrator corrects a
/// setting.
fn configuration_fault(status: u16, code: &str) -> Option<&'static str> {
    Some(match (status, code) {
        (_, "InvalidAccessKeyId") => "the access key id is wrong",
        (_, "SignatureDoesNotMatch") => "the secret access key is wrong",
        (_, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => {
            "the session token is wrong or has expired"
        }
        (_, "RequestTimeTooSkewed") => "the clocks of this host and the server differ",
        (_, "NoSuchBucket") => "the bucket does not exist",
        (300..=399, _) | (_, "AuthorizationHeaderMalformed") => {
            "the region or the endpoint is wrong for this bucket"
        }
        _ => return None,
    })
}

/// Turns "not found" into `None`.
pub(crate) fn if_found<T>(result: Result<T, impl Into<Failure>>) -> AttemptResult<Option<T>> {
    match result.map_err(Into::into) {
        Err(failure) if failure.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, code: &str) -> Failure {
        let body = format!("<Error><Code>{code}</Code></Error>");
        Failure::response(StatusCode::from_u16(status).unwrap(), body.as_bytes())
    }

    #[test]
    fn temporary_failures_make_the_destination_unavailable() {
        for (status, code) in [
            (503, "SlowDown"),
            (429, ""),
            (500, "InternalError"),
            (200, "InternalError"),
            (509, ""),
            (524, ""),
            (400, "BadDigest"),
            (400, "KMS.ThrottlingException"),
            (409, "OperationAborted"),
            (404, "NoSuchUpload"),
            (404, ""),
            (403, ""),
        ] {
            let error = response(status, code).into_error("read");
            assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
        }

        for (status, code) in [(403, "AccessDenied"), (501, "NotImplemented"), (400, "InvalidArgument")] {
            let error = response(status, code).into_error("read");
            assert!(matches!(error, Error::Other { .. }), "{error:?}");
        }
    }

    #[test]
    fn only_s3_can_report_a_missing_object() {
        assert!(response(404, "NoSuchKey").is_not_found());
        assert!(!response(404, "NoSuchBucket").is_not_found());
        assert!(!Failure::response(StatusCode::NOT_FOUND, b"<html>no such route</html>").is_not_found());
    }
}
