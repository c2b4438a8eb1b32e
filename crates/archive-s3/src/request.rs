//! Builds and signs the requests that object_store cannot send. object_store sets no `Content-MD5`, holds
//! each part in memory, and hides the headers of responses.

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::{BodyExt, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request};
use object_store::aws::AwsAuthorizer;
use object_store::client::{HttpRequest, HttpRequestBody, HttpResponse};
use object_store::{Attribute, Attributes as Headers};

use crate::evidence::{Digests, Receipt, SHA256_HEADER};
use crate::failure::{AttemptResult, Failure};
use crate::session::Session;
use crate::settings::{Encryption, Settings};

const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// A request without its body. It can be sent any number of times.
pub(crate) struct S3Request<'a> {
    settings: &'a Settings,
    method: Method,
    url: String,
    headers: Vec<(String, String)>,
    body_length: u64,
    body_sha256: Option<[u8; 32]>,
}

impl<'a> S3Request<'a> {
    /// `query` is empty, or starts with `?`.
    pub(crate) fn to_object(settings: &'a Settings, method: Method, key: &str, query: &str) -> Self {
        Self::to_bucket(settings, method, &format!("/{}{query}", settings.encoded_key(key)))
    }

    pub(crate) fn to_bucket(settings: &'a Settings, method: Method, suffix: &str) -> Self {
        let url = format!("{}{suffix}", settings.bucket_url());
        Self { settings, method, url, headers: Vec::new(), body_length: 0, body_sha256: None }
    }

    pub(crate) fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Adds the properties of a new object: its metadata, storage class and encryption.
    pub(crate) fn creating(mut self, headers: &Headers) -> Self {
        for (attribute, value) in headers {
            let name = match attribute {
                Attribute::Metadata(name) => format!("x-amz-meta-{name}"),
                Attribute::StorageClass => "x-amz-storage-class".to_owned(),
                _ => continue,
            };
            self = self.header(&name, value.as_ref());
        }

        let settings = self.settings;
        match &settings.encryption {
            Encryption::BucketDefault => self,
            Encryption::ServerKey => self.header("x-amz-server-side-encryption", "AES256"),
            Encryption::Kms { key: None } => self.header("x-amz-server-side-encryption", "aws:kms"),
            Encryption::Kms { key: Some(key) } => self
                .header("x-amz-server-side-encryption", "aws:kms")
                .header("x-amz-server-side-encryption-aws-kms-key-id", key),
        }
    }

    /// Sets the length and the digests of the request's body, so that the server can reject a body that was
    /// damaged on the way. A bucket with Object Lock accepts no data without `Content-MD5`.
    pub(crate) fn with_body(mut self, length: u64, digests: &Digests) -> Self {
        self.body_length = length;
        self.body_sha256 = Some(digests.sha256);
        self.header("content-md5", BASE64_STANDARD.encode(digests.md5))
    }

    /// Like [`Self::with_body`], for the data of an object or a part.
    pub(crate) fn with_data(self, length: u64, digests: &Digests) -> Self {
        let request = self.with_body(length, digests);
        if request.settings.needs_sha256_receipts() {
            request.header(SHA256_HEADER, BASE64_STANDARD.encode(digests.sha256))
        } else {
            request
        }
    }

    /// Returns the signed request with an empty body, which the caller replaces.
    pub(crate) async fn sign(&self, session: &Session) -> AttemptResult<HttpRequest> {
        let mut builder = Request::builder().method(&self.method).uri(&self.url);
        if !self.method.is_safe() {
            builder = builder.header("content-length", self.body_length);
        }
        for (name, value) in &self.headers {
            builder = builder.header(name, value);
        }
        let mut request = builder.body(HttpRequestBody::empty()).map_err(Failure::transport)?;

        let keys = session.store.credentials().get_credential().await?;
        let sha256 = self.body_sha256.as_ref().map(|digest| &digest[..]);
        AwsAuthorizer::new(&keys, "s3", &self.settings.region).try_authorize(&mut request, sha256)?;
        Ok(request)
    }

    pub(crate) async fn send(
        &self,
        session: &Session,
        body: impl Into<HttpRequestBody>,
    ) -> AttemptResult<HttpResponse> {
        let request = self.sign(session).await?;
        session.transport.send(request.map(|_| body.into())).await
    }

    /// Sends the request, and returns the body of the response.
    pub(crate) async fn fetch(&self, session: &Session, body: Bytes) -> AttemptResult<Bytes> {
        let response = self.send(session, body).await?;
        let body = Limited::new(response.into_body(), MAX_DOCUMENT_BYTES).collect().await;
        Ok(body.map_err(Failure::transport)?.to_bytes())
    }

    /// Sends a request whose receipt is in the body of the response. The server sends the status 200 before
    /// it does the work, so the body can also be an error.
    pub(crate) async fn fetch_receipt(&self, session: &Session, body: Bytes) -> AttemptResult<Receipt> {
        let document = self.fetch(session, body).await?;
        Receipt::from_document(&document).ok_or_else(|| Failure::unexpected_document(&document))
    }
}

/// Returns the receipt for the data of an object or a part.
pub(crate) fn receipt_of(response: &HttpResponse) -> AttemptResult<Receipt> {
    Receipt::from_headers(response.headers())
        .ok_or_else(|| Failure::transport("the response has no ETag; check the endpoint"))
}
