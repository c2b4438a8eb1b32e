//! Multipart uploads, and the removal of unfinished ones.
//!
//! Each upload has a record below [`UPLOADS`] that holds its id, so that any mover can abort it after a
//! crash. S3's own list of uploads would need another permission, and does not show whether an upload is
//! still active.
//!
//! A *receipt* is the ETag and the SHA-256 that the server returns for a part or an object that it has
//! stored.

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use coordinatool_archive::{Checksum, Control, Error, Result};
use coordinatool_http_client::address::segment;
use http_body_util::StreamBody;
use hyper::Method;
use hyper::body::{Bytes, Frame};
use object_store::Attributes as Headers;
use object_store::multipart::MultipartStore;
use parking_lot::Mutex;

use crate::client::{BackOff, Client, Retry};
use crate::download::Download;
use crate::evidence::{Digests, Receipt};
use crate::failure::{AttemptResult, Failure, if_found};
use crate::request::{S3Request, receipt_of};
use crate::xml;
use coordinatool_archive::bucket::keys::{Key, UPLOADS};

/// The record of an active upload is written again at this interval, so that it does not appear abandoned.
const RECORD_INTERVAL: Duration = Duration::from_secs(600);
/// A factor for the option `timeout`. The product is how long the mover waits for the server to assemble the
/// parts. The mover adds the time that copying the parts takes at `COMPLETION_BYTES_PER_SECOND`.
const COMPLETION_TIMEOUTS: u32 = 20;
const COMPLETION_BYTES_PER_SECOND: u64 = 100 << 20;

/// The object that an upload must result in.
pub(crate) struct Intended {
    pub length: u64,
    /// The size of the file. It differs from `length` if the object omits the file's holes.
    pub file_size: u64,
    /// The checksum of the file.
    pub checksum: Checksum,
    /// The receipt that proves the content, if there is one.
    pub receipt: Option<Receipt>,
}

/// Where the data of an upload comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parts {
    Sent,
    CopiedInServer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    /// The completion was requested, and the server may still be working on it.
    Completing,
    Completed,
}

/// How the server has answered the request to assemble the parts.
#[derive(Debug, PartialEq, Eq)]
enum Completion {
    WithReceipt(Receipt),
    /// Ceph 16.2 leaves the ETag in this response empty.
    WithoutReceipt,
    Unconfirmed,
}

impl Completion {
    /// The server sends the status 200 before it does the work, so the document can also be an error.
    fn parse(document: &[u8]) -> AttemptResult<Self> {
        if let Some(receipt) = Receipt::from_document(document) {
            return Ok(Self::WithReceipt(receipt));
        }
        if xml::root_name(document).as_deref() == Some("CompleteMultipartUploadResult") {
            return Ok(Self::WithoutReceipt);
        }
        Err(Failure::unexpected_document(document))
    }
}

/// Dropping an open upload aborts it.
pub(crate) struct Upload<'a> {
    client: &'a Client,
    control: &'a Control,
    key: Key,
    id: String,
    /// Whether each part has a SHA-256, which the completion must repeat.
    uses_sha256: bool,
    recorded_at: Mutex<Option<Instant>>,
    state: State,
}

impl<'a> Upload<'a> {
    /// Asks the server to start an upload for `key`. The object will get `headers` when the upload is
    /// completed.
    pub(crate) fn begin(
        client: &'a Client,
        key: Key,
        headers: &Headers,
        parts: Parts,
        control: &'a Control,
    ) -> Result<Self> {
        let name = key.to_string();
        let mut request =
            S3Request::to_object(&client.settings, Method::POST, &name, "?uploads=").creating(headers);

        // MinIO rejects a copied part in an upload with checksums.
        let uses_sha256 = parts == Parts::Sent && client.settings.needs_sha256_receipts();
        if uses_sha256 {
            request = request.header("x-amz-checksum-algorithm", "SHA256");
        }

        let id = client.call_with_retries(
            Retry::Transfer(control),
            "start uploading",
            &name,
            async |session| {
                let document = request.fetch(session, Bytes::new()).await?;
                xml::element(&document, "UploadId").ok_or_else(|| Failure::unexpected_document(&document))
            },
        )?;
        Ok(Self { client, control, key, id, uses_sha256, recorded_at: Mutex::default(), state: State::Open })
    }

    /// Uploads one part without holding it in memory. Each attempt calls `read_chunks` for the data.
    ///
    /// `index` starts at 0. `length` and `digests` must describe exactly that data.
    pub(crate) fn send_part<C: Iterator<Item = Result<Bytes>>>(
        &self,
        index: usize,
        length: u64,
        digests: &Digests,
        read_chunks: impl Fn() -> C,
    ) -> Result<Receipt> {
        // From time to time, this writes the upload's record to the bucket again. Otherwise the removal of
        // unfinished uploads would abort this one.
        self.mark_as_active()?;
        let request = self.part_request(index).with_data(length, digests);
        let name = self.key.to_string();

        self.client.call_with_retries(
            Retry::Transfer(self.control),
            "upload a part of",
            &name,
            async |session| {
                // The body of the request is the receiving end of a channel.
                let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
                let body =
                    StreamBody::new(futures_util::stream::poll_fn(move |task| receiver.poll_recv(task)));
                let request = request.sign(session).await?.map(|_| body);

                // Read the file while the request is being sent. Each read is a blocking call.
                let mut chunks = read_chunks();
                let feed_body = async move {
                    while let Some(chunk) = session.blocking(|| chunks.next()) {
                        if sender.send(Ok::<_, !>(Frame::data(chunk?))).await.is_err() {
                            // The connection is closed. `send` below returns the cause.
                            break;
                        }
                    }
                    Ok(())
                };
                let ((), response) = tokio::try_join!(feed_body, session.transport.send(request))?;
                receipt_of(&response)
            },
        )
    }

    /// Copies a range of another object within the server.
    pub(crate) fn copy_part(&self, index: usize, source: Key, range: Range<u64>) -> Result<Receipt> {
        self.mark_as_active()?;
        let settings = &self.client.settings;
        let source = format!("{}/{}", settings.bucket, settings.encoded_key(&source.to_string()));
        let request = self
            .part_request(index)
            .header("x-amz-copy-source", source)
            .header("x-amz-copy-source-range", format!("bytes={}-{}", range.start, range.end - 1));

        self.client.call_with_retries(
            Retry::Transfer(self.control),
            "copy a part to",
            &self.key.to_string(),
            async |session| request.fetch_receipt(session, Bytes::new()).await,
        )
    }

    fn part_request(&self, index: usize) -> S3Request<'a> {
        let query = format!("?partNumber={}&uploadId={}", index + 1, segment(&self.id));
        S3Request::to_object(&self.client.settings, Method::PUT, &self.key.to_string(), &query)
    }

    fn mark_as_active(&self) -> Result<()> {
        // The lock is held during the request, so that no part is sent before the record exists.
        let mut recorded_at = self.recorded_at.lock();
        if recorded_at.is_none_or(|time| time.elapsed() > RECORD_INTERVAL) {
            self.client.put(Retry::Transfer(self.control), &record(self.key), self.id.as_bytes())?;
            *recorded_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Asks the server to assemble the parts, which makes the object visible. Succeeds only if the server's
    /// receipt or a download shows that the object has the intended content.
    ///
    /// A server can be silent for minutes while it assembles the parts, and reject a second request
    /// meanwhile. So the mover waits for the object as long as the server responds to lookups.
    pub(crate) fn complete(mut self, parts: &[Receipt], intended: &Intended) -> Result<()> {
        let (client, control) = (self.client, self.control);
        let name = self.key.to_string();
        let operation = format!("complete the upload of {}", client.settings.location(&name));

        let body = self.completion_document(parts);
        let query = format!("?uploadId={}", segment(&self.id));
        let request = S3Request::to_object(&client.settings, Method::POST, &name, &query)
            .with_body(body.len() as u64, &Digests::of([&body]));

        // The mover waits until a deadline, which is later for a longer object.
        let copy_time = Duration::from_secs(intended.length / COMPLETION_BYTES_PER_SECOND);
        let deadline = Instant::now() + client.settings.timeout * COMPLETION_TIMEOUTS + copy_time;
        let mut back_off = BackOff::default();
        loop {
            let send = async |session: &_| Completion::parse(&request.fetch(session, body.clone()).await?);
            let failure = match client.call_once(Some(control), send) {
                Ok(completion) => {
                    // From now on, dropping the upload no longer aborts it.
                    self.state = State::Completed;
                    if self.verify_stored_object(intended, completion)? {
                        return Ok(());
                    }
                    let cause = "the server has stored bytes that differ from those that the mover sent";
                    return Err(Failure::transport(cause).into_error(&operation));
                }
                Err(failure) => failure,
            };

            // If an earlier attempt has already requested the completion, "not found" is not a failure. Some
            // servers forget the id of the upload before the object appears.
            let may_be_completing = self.state == State::Completing && failure.is_not_found();
            if !failure.is_transient() && !may_be_completing {
                return Err(failure.into_error(&operation));
            }
            self.state = State::Completing;

            // The request can have succeeded although its response was lost.
            if self.verify_stored_object(intended, Completion::Unconfirmed)? {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(failure.into_error(&operation));
            }
            tracing::debug!("cannot {operation}: {failure}; waiting for the object");
            control.sleep(back_off.next_delay())?;
            self.mark_as_active()?;
        }
    }

    fn completion_document(&self, parts: &[Receipt]) -> Bytes {
        let mut document = "<CompleteMultipartUpload>".to_owned();
        for (number, part) in (1..).zip(parts) {
            document +=
                &format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag>", xml::escape(&part.etag));
            if let Some(sha256) = &part.sha256
                && self.uses_sha256
            {
                document += &format!("<ChecksumSHA256>{}</ChecksumSHA256>", xml::escape(sha256));
            }
            document += "</Part>";
        }
        (document + "</CompleteMultipartUpload>").into()
    }

    /// Returns whether the key holds the intended object. Downloads the object unless a receipt proves its
    /// content.
    fn verify_stored_object(&self, intended: &Intended, completion: Completion) -> Result<bool> {
        let name = self.key.to_string();
        let found = self.client.call_with_retries(
            Retry::Transfer(self.control),
            "look up",
            &name,
            async |session| if_found(session.head(&self.client.settings.path(&name)).await),
        )?;
        let Some(object) = found.filter(|object| object.meta.size == intended.length) else {
            return Ok(false);
        };

        let receipt = match completion {
            Completion::WithReceipt(receipt) => Some(receipt),
            Completion::WithoutReceipt => object.meta.e_tag.map(|etag| Receipt { etag, sha256: None }),
            // The ETag may belong to an older, damaged object that this upload should replace.
            Completion::Unconfirmed => None,
        };
        if let (Some(receipt), Some(expected)) = (receipt, &intended.receipt)
            && receipt.confirms(expected)
        {
            return Ok(true);
        }
        match Download::new(intended.file_size, None, self.control).read_object(self.client, &name) {
            Ok(checksum) => Ok(checksum == intended.checksum),
            Err(Error::Damaged(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        let result = match self.state {
            State::Open => abort(self.client, self.key, &self.id),
            // An abort could delete parts that the server is assembling. Keep the object that records this
            // upload, so that a later cleanup finds the upload.
            State::Completing => Ok(()),
            State::Completed => self.client.delete(&record(self.key)),
        };
        if let Err(error) = result {
            tracing::warn!("{error}; a later cleanup will try again");
        }
    }
}

/// Aborts the uploads that have been inactive for `min_age`, and returns their number.
pub(crate) fn abort_abandoned(client: &Client, min_age: Duration) -> Result<u64> {
    let cutoff = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(min_age);
    let mut count = 0;
    for object in client.list(UPLOADS, None) {
        let object = object?;
        if object.modified <= cutoff.as_secs() as i64
            && let Some(key) = object.key.strip_prefix(UPLOADS).and_then(Key::parse)
            // Skip an empty upload id. A server could treat an abort without an id as a request to delete the
            // copy itself.
            && let Some(id) = client.content(&object.key)?.filter(|id| !id.is_empty())
        {
            abort(client, key, &String::from_utf8_lossy(&id))?;
            count += 1;
        }
    }
    Ok(count)
}

fn abort(client: &Client, key: Key, id: &str) -> Result<()> {
    let name = key.to_string();
    client.call_with_retries(Retry::Briefly, "abort the upload of", &name, async |session| {
        if_found(session.store.abort_multipart(&client.settings.path(&name), &id.to_owned()).await)
    })?;
    client.delete(&record(key))
}

fn record(key: Key) -> String {
    format!("{UPLOADS}{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_result_confirms_a_completion() {
        let result = |etag| {
            format!("<CompleteMultipartUploadResult><ETag>{etag}</ETag></CompleteMultipartUploadResult>")
        };
        let receipt = Receipt { etag: "a-1".to_owned(), sha256: None };

        for (document, expected) in [
            (result("a-1"), Some(Completion::WithReceipt(receipt))),
            (result(""), Some(Completion::WithoutReceipt)),
            ("<CompleteMultipartUploadResult><ETag>".to_owned(), None),
            ("<Error><Code>InternalError</Code></Error>".to_owned(), None),
            ("<html></html>".to_owned(), None),
        ] {
            assert_eq!(Completion::parse(document.as_bytes()).ok(), expected, "{document}");
        }
    }
}
