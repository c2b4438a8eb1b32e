//! Multipart uploads, and the removal of unfinished ones.
//!
//! Each upload has a record below [`UPLOADS`] that holds its id, so that any mover can abort it after a crash.
//! S3's own list of uploads would need another permission, and does not show whether an upload is still active.

use std::convert::Infallible;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use coordinatool_archive::{Control, Result};
use coordinatool_http_client::address::segment;
use http_body_util::StreamBody;
use hyper::Request;
use hyper::body::{Bytes, Frame};
use object_store::Attributes as Headers;
use object_store::aws::AwsAuthorizer;
use object_store::client::{HttpRequest, HttpRequestBody};
use object_store::multipart::{MultipartStore, PartId};
use parking_lot::Mutex;

use crate::client::{Client, Retry};
use crate::failure::{Attempt, Failure, if_found, xml_element};
use crate::keys::{Key, UPLOADS};
use crate::session::Session;

/// The record of an active upload is written again at this interval, so that it does not appear abandoned.
const RECORD_INTERVAL: Duration = Duration::from_secs(600);

/// Dropping an upload that was not completed aborts it.
pub struct Upload<'a> {
    client: &'a Client,
    control: &'a Control,
    key: Key,
    id: String,
    recorded_at: Mutex<Option<Instant>>,
    completed: bool,
}

impl<'a> Upload<'a> {
    pub fn begin(client: &'a Client, key: Key, headers: &Headers, control: &'a Control) -> Result<Self> {
        let name = key.to_string();
        let id = client.call(Retry::Transfer(control), "start uploading", &name, async |session| {
            Ok(session
                .store
                .create_multipart_opts(&client.settings.path(&name), headers.clone().into())
                .await?)
        })?;
        Ok(Self { client, control, key, id, recorded_at: Mutex::default(), completed: false })
    }

    /// Streams a part, which object_store would hold in memory. Each attempt calls `chunks` for the data. The
    /// server rejects data that does not match `sha256`.
    pub fn send_part<C: Iterator<Item = Result<Bytes>>>(
        &self,
        index: usize,
        length: u64,
        sha256: &[u8],
        chunks: impl Fn() -> C,
    ) -> Result<PartId> {
        self.add_part(index, length, &[], Some(sha256), async |session, request| {
            let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
            let body = StreamBody::new(futures_util::stream::poll_fn(move |task| receiver.poll_recv(task)));
            let mut chunks = chunks();
            let feed = async move {
                while let Some(chunk) = session.blocking(|| chunks.next()) {
                    if sender.send(Ok::<_, Infallible>(Frame::data(chunk?))).await.is_err() {
                        // The connection is closed, and the request reports the cause.
                        break;
                    }
                }
                Ok(())
            };
            let ((), response) = tokio::try_join!(feed, session.transport.send(request.map(|_| body)))?;
            Ok(response.headers().get("etag").and_then(|value| value.to_str().ok()).map(str::to_owned))
        })
    }

    /// Copies a range of another object within the server.
    pub fn copy_part(&self, index: usize, source: Key, range: Range<u64>) -> Result<PartId> {
        let headers = [
            ("x-amz-copy-source", self.client.settings.encoded_path(&source.to_string())),
            ("x-amz-copy-source-range", format!("bytes={}-{}", range.start, range.end - 1)),
        ];
        self.add_part(index, 0, &headers, None, async |session, request| {
            let body = session.transport.send(request).await?.into_body();
            Ok(xml_element(&body.bytes().await.map_err(Failure::transport)?, "ETag"))
        })
    }

    /// `send` sends the signed request and returns the part's ETag.
    fn add_part(
        &self,
        index: usize,
        length: u64,
        headers: &[(&str, String)],
        sha256: Option<&[u8]>,
        send: impl AsyncFn(&Session, HttpRequest) -> Attempt<Option<String>>,
    ) -> Result<PartId> {
        self.renew_record()?;
        let settings = &self.client.settings;
        let name = self.key.to_string();
        let query = format!("partNumber={}&uploadId={}", index + 1, segment(&self.id));
        let url = format!("{}/{}?{query}", settings.endpoint, settings.encoded_path(&name));
        self.client.call(Retry::Transfer(self.control), "upload a part of", &name, async |session| {
            let mut request = Request::put(&url).header("content-length", length);
            for (name, value) in headers {
                request = request.header(*name, value);
            }
            let mut request = request.body(HttpRequestBody::empty()).map_err(Failure::transport)?;
            let keys = session.store.credentials().get_credential().await?;
            AwsAuthorizer::new(&keys, "s3", &settings.region).try_authorize(&mut request, sha256)?;
            let etag = send(session, request).await?;
            Ok(PartId { content_id: etag.ok_or_else(|| Failure::transport("the response has no ETag"))? })
        })
    }

    fn renew_record(&self) -> Result<()> {
        // The lock is held during the request, so that no part is sent before the record exists.
        let mut recorded_at = self.recorded_at.lock();
        if recorded_at.is_none_or(|time| time.elapsed() > RECORD_INTERVAL) {
            self.client.put(Retry::Transfer(self.control), &record(self.key), self.id.as_bytes())?;
            *recorded_at = Some(Instant::now());
        }
        Ok(())
    }

    pub fn complete(mut self, parts: &[PartId]) -> Result<()> {
        let path = self.client.settings.path(&self.key.to_string());
        self.client.publish(self.key, self.control, async |session| {
            session.store.complete_multipart(&path, &self.id, parts.to_vec()).await?;
            Ok(())
        })?;
        self.completed = true;
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        let result = if self.completed {
            self.client.delete(&record(self.key))
        } else {
            abort(self.client, self.key, &self.id)
        };
        if let Err(error) = result {
            tracing::warn!("{error}; a later cleanup will try again");
        }
    }
}

/// Aborts the uploads that have been inactive for `min_age`, and returns their number.
pub fn abort_abandoned(client: &Client, min_age: Duration) -> Result<u64> {
    let cutoff = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(min_age);
    let mut count = 0;
    for object in client.list(UPLOADS, None) {
        let object = object?;
        if object.modified <= cutoff.as_secs() as i64
            && let Some(key) = object.key.strip_prefix(UPLOADS).and_then(Key::parse)
            // Without an id, a server could take the request for the deletion of the copy itself.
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
    client.call(Retry::Briefly, "abort the upload of", &name, async |session| {
        if_found(session.store.abort_multipart(&client.settings.path(&name), &id.to_owned()).await)
    })?;
    client.delete(&record(key))
}

fn record(key: Key) -> String {
    format!("{UPLOADS}{key}")
}
