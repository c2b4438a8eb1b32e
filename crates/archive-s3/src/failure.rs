//! Classifies the failure of one request: whether to retry it, and how to report it.

use coordinatool_archive::Error;
use coordinatool_base::text::one_line;
use hyper::StatusCode;

/// The result of one attempt.
pub type Attempt<T> = Result<T, Failure>;

#[derive(Debug, Clone, thiserror::Error)]
pub enum Failure {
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
    pub fn transport(cause: impl ToString) -> Self {
        Self::Transport(one_line(&cause.to_string()))
    }

    pub fn response(status: StatusCode, body: &[u8]) -> Self {
        let element = |name| one_line(&xml_element(body, name).unwrap_or_default());
        Self::Response { status, code: element("Code"), message: element("Message") }
    }

    /// Returns whether the object or upload does not exist, as opposed to the bucket.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Response { status: StatusCode::NOT_FOUND, code, .. } if code != "NoSuchBucket")
    }

    pub fn is_transient(&self) -> bool {
        match self {
            Self::Transport(_) => true,
            Self::Response { status, code, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
                    || matches!(&**code, "RequestTimeout" | "IncompleteBody" | "XAmzContentSHA256Mismatch")
            }
            Self::Local(_) => false,
        }
    }

    /// `operation` completes the sentence "cannot ...". No failed request is evidence of a lost copy.
    pub fn into_error(self, operation: &str) -> Error {
        let plain = format!("cannot {operation}: {self}");
        let explain = |cause: &str| format!("cannot {operation}: {cause} ({self})");
        let (status, code) = match &self {
            Self::Local(error) => return error.clone(),
            Self::Response { status, code, .. } if !self.is_transient() => (status.as_u16(), code.as_str()),
            _ => return Error::Unavailable(plain),
        };
        match (status, code) {
            (_, "InvalidAccessKeyId") => Error::Unavailable(explain("the access key id is wrong")),
            (_, "SignatureDoesNotMatch") => Error::Unavailable(explain("the secret access key is wrong")),
            (_, "ExpiredToken" | "InvalidToken") => {
                Error::Unavailable(explain("the session token is wrong or has expired"))
            }
            (_, "RequestTimeTooSkewed") => {
                Error::Unavailable(explain("the clocks of this host and the server differ"))
            }
            (_, "NoSuchBucket") => Error::Unavailable(explain("the bucket does not exist")),
            (300..=399, _) | (_, "AuthorizationHeaderMalformed") => {
                Error::Unavailable(explain("the region or the endpoint is wrong for this bucket"))
            }
            (_, "InvalidObjectState") => Error::Other {
                errno: libc::ENOMEDIUM,
                message: explain("the object is in cold storage; run `aws s3api restore-object` and retry"),
            },
            _ if status == 507 || code.ends_with("QuotaExceeded") => {
                Error::Full(explain("the bucket is full"))
            }
            (401 | 403, _) => Error::Other {
                errno: libc::EACCES,
                message: explain("access is denied; check the credentials and the bucket policy"),
            },
            _ => Error::Other { errno: libc::EIO, message: plain },
        }
    }
}

/// Turns "not found" into `None`.
pub fn if_found<T>(result: Result<T, impl Into<Failure>>) -> Attempt<Option<T>> {
    match result.map_err(Into::into) {
        Err(failure) if failure.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the text of a child of the document's root.
pub fn xml_element(body: &[u8], name: &str) -> Option<String> {
    /// The parser recurses into nested elements. S3's documents of this kind have about ten.
    const MAX_TAGS: usize = 100;
    let text = std::str::from_utf8(body).ok().filter(|text| text.matches('<').count() <= MAX_TAGS)?;
    let document = roxmltree::Document::parse(text.trim_start()).ok()?;
    let element = document.root_element().children().find(|node| node.tag_name().name() == name)?;
    element.text().map(str::to_owned)
}
