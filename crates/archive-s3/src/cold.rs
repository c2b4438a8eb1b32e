//! Recognizes objects in cold storage, and recalls them.
//!
//! The source is the Amazon S3 API Reference: `RestoreObject` for the request and its responses, `HeadObject`
//! for the headers, and `GetObject` for the error `InvalidObjectState`.

use std::sync::Arc;

use coordinatool_archive::{ColdCopy, ColdStorage, Error, Readiness, Result};
use hyper::body::Bytes;
use hyper::{HeaderMap, Method};

use crate::client::{Client, Object, Retry};
use crate::evidence::Digests;
use crate::failure::AttemptResult;
use crate::metadata::{self, LAYOUT};
use crate::request::S3Request;
use crate::session::Session;
use crate::settings::RecallTier;
use coordinatool_archive::bucket::Key;

/// How long a recalled object stays readable. S3 bills the object twice during that time. Three days are
/// longer than an outage over a weekend.
const RECALLED_DAYS: u32 = 3;

/// The storage state of an object, parsed from the headers of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct StorageState {
    pub readiness: Readiness,
    /// The object is in an archive tier of the class `INTELLIGENT_TIERING`.
    is_tiered: bool,
    /// The object is in the class `DEEP_ARCHIVE` or in the archive tier `DEEP_ARCHIVE_ACCESS`.
    is_deep: bool,
}

impl StorageState {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let class = header("x-amz-storage-class");
        let archive_tier = header("x-amz-archive-status");
        let restore = header("x-amz-restore");

        // An object in a cold storage class keeps that class after a recall. Intelligent-Tiering is
        // different: a recalled object leaves its archive tier.
        let is_tiered = !archive_tier.is_empty();
        let has_cold_class = matches!(class, "GLACIER" | "DEEP_ARCHIVE");
        let readiness = if restore.contains(r#"ongoing-request="true""#) {
            Readiness::Recalling
        } else if is_tiered || (has_cold_class && !restore.contains(r#"ongoing-request="false""#)) {
            Readiness::Cold
        } else {
            Readiness::Online
        };

        Self {
            readiness,
            is_tiered,
            is_deep: class == "DEEP_ARCHIVE" || archive_tier == "DEEP_ARCHIVE_ACCESS",
        }
    }

    /// Returns the body of a `RestoreObject` request.
    fn restore_request(self, tier: RecallTier) -> String {
        let tier = if self.is_deep && tier == RecallTier::Expedited { RecallTier::Standard } else { tier };
        // A recall moves an object in Intelligent-Tiering back to a warm tier. The recall does not expire, so
        // the request must not contain `<Days>`.
        let days = if self.is_tiered { String::new() } else { format!("<Days>{RECALLED_DAYS}</Days>") };
        format!(
            "<RestoreRequest xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{days}\
             <GlacierJobParameters><Tier>{}</Tier></GlacierJobParameters></RestoreRequest>",
            tier.name()
        )
    }
}

/// Returns whether a read has failed with `InvalidObjectState`.
pub(crate) fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Other { errno: libc::ENOMEDIUM, .. })
}

/// If `error` is the server's refusal to read a cold copy, looks the object up with one request and returns
/// [`Error::Cold`]. Returns any other error unchanged.
pub(crate) fn explain_refusal(client: &Arc<Client>, key: Key, error: Error) -> Error {
    if !is_refusal(&error) {
        return error;
    }

    let name = key.to_string();
    match client.head(&name) {
        Ok(object) => Error::Cold(Box::new(ColdCopy {
            location: client.settings.location(&name),
            bytes: object.size,
            is_recalling: object.state.readiness == Readiness::Recalling,
            recall_result: None,
            storage: Arc::clone(client) as Arc<dyn ColdStorage>,
        })),
        Err(error) => error,
    }
}

impl ColdStorage for Client {
    fn name(&self) -> String {
        self.settings.name()
    }

    fn daily_limit_bytes(&self) -> u64 {
        self.settings.recall_limit_bytes
    }

    fn recall(&self, location: &str) -> Result<()> {
        let key = Key::at(location, &self.settings.location(""))?;
        let name = key.to_string();
        let object = self.head(&name)?;
        recall_object(self, &name, &object)?;

        // A restore can succeed without the saved layout, so a failed recall of the layout is only a warning.
        if metadata::side_fields(&object.headers).any(|field| field == LAYOUT)
            && let Err(error) = recall_if_cold(self, &key.side_object(LAYOUT))
        {
            tracing::warn!(
                "{error}; the saved layout was not recalled from cold storage, so the restored file may get \
                 the default layout"
            );
        }
        Ok(())
    }
}

fn recall_if_cold(client: &Client, key: &str) -> Result<()> {
    let object = client.head(key)?;
    if object.state.readiness == Readiness::Cold { recall_object(client, key, &object) } else { Ok(()) }
}

/// Sends `RestoreObject`. Succeeds if the recall has started, is running or is not needed any more.
fn recall_object(client: &Client, key: &str, object: &Object) -> Result<()> {
    let state = object.state;
    client.call_with_retries(Retry::Briefly, "recall", key, async |session| {
        let tier = client.settings.recall_tier;
        let result = match send_restore(client, session, key, state.restore_request(tier)).await {
            // A slower and cheaper recall is better than none.
            Err(failure) if failure.code() == "GlacierExpeditedRetrievalNotAvailable" => {
                send_restore(client, session, key, state.restore_request(RecallTier::Standard)).await
            }
            result => result,
        };

        // The status 202 means that the recall has started, and 200 that the object was recalled before.
        let Err(failure) = result else { return Ok(()) };
        match failure.code() {
            "RestoreAlreadyInProgress" | "ObjectAlreadyInActiveTierError" => Ok(()),
            // The object has left cold storage since its read was refused.
            "InvalidObjectState" if state.readiness == Readiness::Online => Ok(()),
            _ => Err(failure),
        }
    })
}

async fn send_restore(client: &Client, session: &Session, key: &str, body: String) -> AttemptResult<()> {
    let body = Bytes::from(body);
    let digests = Digests::of([&body]);
    let request = S3Request::to_object(&client.settings, Method::POST, key, "?restore=")
        .with_body(body.len() as u64, &digests);
    request.fetch(session, body).await.map(drop)
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    const RUNNING: (&str, &str) = ("x-amz-restore", r#"ongoing-request="true""#);
    const RECALLED: (&str, &str) =
        ("x-amz-restore", r#"ongoing-request="false", expiry-date="Fri, 21 Dec 2012 00:00:00 GMT""#);
    const GLACIER: (&str, &str) = ("x-amz-storage-class", "GLACIER");
    const DEEP: (&str, &str) = ("x-amz-storage-class", "DEEP_ARCHIVE");
    const TIERING: (&str, &str) = ("x-amz-storage-class", "INTELLIGENT_TIERING");
    const ARCHIVE_TIER: (&str, &str) = ("x-amz-archive-status", "ARCHIVE_ACCESS");
    const DEEP_TIER: (&str, &str) = ("x-amz-archive-status", "DEEP_ARCHIVE_ACCESS");

    fn state(headers: &[(&'static str, &'static str)]) -> StorageState {
        let headers = headers
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        StorageState::from_headers(&headers.collect())
    }

    #[test]
    fn the_storage_class_alone_does_not_show_that_an_object_is_cold() {
        for (headers, readiness) in [
            (&[][..], Readiness::Online),
            (&[("x-amz-storage-class", "GLACIER_IR")], Readiness::Online),
            (&[GLACIER], Readiness::Cold),
            (&[GLACIER, ("x-amz-restore", "")], Readiness::Cold),
            (&[DEEP, RUNNING], Readiness::Recalling),
            (&[GLACIER, RECALLED], Readiness::Online),
            (&[TIERING], Readiness::Online),
            (&[TIERING, ARCHIVE_TIER], Readiness::Cold),
            (&[TIERING, DEEP_TIER, RUNNING], Readiness::Recalling),
        ] {
            assert_eq!(state(headers).readiness, readiness, "{headers:?}");
        }
    }

    #[test]
    fn a_request_asks_only_for_what_the_storage_class_offers() {
        for (headers, has_days, tier) in [
            (&[GLACIER][..], true, "Expedited"),
            (&[DEEP], true, "Standard"),
            (&[TIERING, ARCHIVE_TIER], false, "Expedited"),
            (&[TIERING, DEEP_TIER], false, "Standard"),
        ] {
            let body = state(headers).restore_request(RecallTier::Expedited);
            assert_eq!(crate::xml::element(body.as_bytes(), "Days").is_some(), has_days, "{body}");
            assert!(body.contains(&format!("<Tier>{tier}</Tier>")), "{body}");
        }
    }
}
