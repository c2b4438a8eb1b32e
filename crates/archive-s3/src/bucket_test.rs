//! Tests how a server treats a damaged upload and a delete, for `ctool doctor`.

use coordinatool_archive::{Error, Result};
use hyper::Method;
use hyper::body::Bytes;
use object_store::Attributes as Headers;

use crate::OpenError;
use crate::client::{Client, Retry};
use crate::evidence::{Digests, Receipt};
use crate::failure::if_found;
use crate::lifecycle::Lifecycle;
use crate::request::{S3Request, receipt_of};
use crate::settings::{OldVersions, Settings};
use crate::xml;
use coordinatool_archive::bucket::keys::MARKER;

/// The reaction of a server to an upload whose data does not match its digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagedUpload {
    Rejected,
    /// The server stores the data. The mover notices the damage, because the response does not confirm the
    /// upload.
    Stored,
    /// The server stores the data, and reports the digest of the undamaged data.
    Confirmed,
}

pub struct BucketTest {
    client: Client,
}

impl BucketTest {
    /// Parses the URL and reads the credentials. Does not contact the server.
    pub fn new(url: &str, fsname: &str) -> std::result::Result<Self, OpenError> {
        let settings =
            Settings::parse(url, fsname, &|name| std::env::var(name).ok()).map_err(OpenError::InvalidUrl)?;
        Ok(Self { client: Client::new(settings)? })
    }

    /// Sends a damaged upload, and deletes the object if the server stores it.
    pub fn damaged_upload(&self) -> Result<DamagedUpload> {
        const INTENDED: &[u8] = b"coordinatool tests this server: 0";
        const DAMAGED: &[u8] = b"coordinatool tests this server: 1";
        let client = &self.client;

        // Some servers create a missing bucket at the first upload. Read first, which fails if the bucket is
        // missing.
        client.content(MARKER)?;

        let key = format!("upload-test-{:08x}", crate::client::random());
        let digests = Digests::of([INTENDED]);
        let request = S3Request::to_object(&client.settings, Method::PUT, &key, "")
            .creating(&Headers::new())
            .with_data(INTENDED.len() as u64, &digests);
        let receipt =
            client.call_with_retries(Retry::Briefly, "write", &key, async |session| {
                match request.send(session, Bytes::from_static(DAMAGED)).await {
                    Ok(response) => receipt_of(&response).map(Some),
                    Err(failure) if failure.is_digest_mismatch() => Ok(None),
                    Err(failure) => Err(failure),
                }
            })?;
        let Some(receipt) = receipt else { return Ok(DamagedUpload::Rejected) };

        if let Err(error) = client.delete(&key) {
            tracing::warn!("{error}");
        }
        if receipt.confirms(&Receipt::expected_for(&digests)) {
            Ok(DamagedUpload::Confirmed)
        } else {
            Ok(DamagedUpload::Stored)
        }
    }

    /// Returns whether the bucket has versions, and neither the mover nor a lifecycle rule is known to delete
    /// the old ones.
    pub fn keeps_deleted_objects(&self) -> Result<bool> {
        if self.client.settings.old_versions == OldVersions::Delete || !self.is_versioned()? {
            return Ok(false);
        }
        Ok(!self.lifecycle()?.expires_old_versions)
    }

    /// Returns whether a lifecycle rule is known to delete current copies.
    pub fn expires_copies(&self) -> Result<bool> {
        Ok(self.lifecycle()?.expires_copies)
    }

    fn lifecycle(&self) -> Result<Lifecycle> {
        let Some(rules) = self.configuration("lifecycle")? else { return Ok(Lifecycle::default()) };
        Lifecycle::parse(&rules, &self.client.settings.prefix).ok_or_else(|| Error::Other {
            errno: libc::EPROTO,
            message: format!("cannot parse the lifecycle rules of {}", self.client.settings.name()),
        })
    }

    fn is_versioned(&self) -> Result<bool> {
        if let Some(document) = self.configuration("versioning")? {
            return Ok(xml::element(&document, "Status").is_some());
        }

        // The mover's key need not have the permission for that request, but it can read the marker.
        let marker = self.client.call_with_retries(Retry::Briefly, "read", MARKER, async |session| {
            if_found(session.head(&self.client.settings.path(MARKER)).await)
        })?;
        Ok(marker.is_some_and(|marker| marker.meta.version.is_some_and(|id| id != "null")))
    }

    /// Returns one of the bucket's configurations, or `None` if it does not exist or may not be read.
    fn configuration(&self, name: &str) -> Result<Option<Bytes>> {
        let request = S3Request::to_bucket(&self.client.settings, Method::GET, &format!("?{name}="));
        let verb = format!("read the {name} configuration of");
        match self.client.call_with_retries(Retry::Briefly, &verb, "", async |session| {
            request.fetch(session, Bytes::new()).await
        }) {
            Ok(document) => Ok(Some(document)),
            Err(Error::Other { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
