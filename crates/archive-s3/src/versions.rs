//! Deletes the versions of an object. In a versioned bucket, a plain delete only hides them.

use coordinatool_archive::{Error, Result};
use coordinatool_http_client::address::segment;
use hyper::Method;
use hyper::body::Bytes;

use crate::client::{Client, Retry};
use crate::failure::{Failure, if_found};
use crate::request::S3Request;
use crate::xml::{self, VERSIONS_PER_PAGE};

pub(crate) enum Versions {
    Deleted,
    /// The server refuses to delete a version, usually because of Object Lock.
    Protected(Error),
}

pub(crate) fn delete_all(client: &Client, key: &str) -> Result<Versions> {
    let mut previous_page = Vec::new();
    loop {
        let page = list(client, key)?;
        if !page.is_empty() && page == previous_page {
            let location = client.settings.location(key);
            return Err(Error::Unavailable(format!("the server still lists deleted versions of {location}")));
        }

        // Delete the current version last, so that a listing still shows the object after an interruption.
        for id in page.iter().rev() {
            match delete(client, key, id) {
                Err(error @ Error::Other { .. }) => return Ok(Versions::Protected(error)),
                result => result?,
            }
        }

        if page.len() < VERSIONS_PER_PAGE {
            return Ok(Versions::Deleted);
        }
        previous_page = page;
    }
}

fn list(client: &Client, key: &str) -> Result<Vec<String>> {
    let path = client.settings.path(key);
    let query = format!("?max-keys={VERSIONS_PER_PAGE}&prefix={}&versions=", segment(path.as_ref()));
    let request = S3Request::to_bucket(&client.settings, Method::GET, &query);
    client.call_with_retries(Retry::Briefly, "list the versions of", key, async |session| {
        let document = request.fetch(session, Bytes::new()).await?;
        xml::version_ids(&document, path.as_ref()).ok_or_else(|| Failure::unexpected_document(&document))
    })
}

fn delete(client: &Client, key: &str, id: &str) -> Result<()> {
    let query = format!("?versionId={}", segment(id));
    let request = S3Request::to_object(&client.settings, Method::DELETE, key, &query);
    client.call_with_retries(Retry::Briefly, "delete a version of", key, async |session| {
        if_found(request.fetch(session, Bytes::new()).await).map(drop)
    })
}
