//! Decides whether the response to an upload proves that the server holds the right bytes. Pure: no I/O.
//!
//! A status code proves nothing: gateways answer with 200, and some servers ignore the digests in a request.
//! A digest that the server reports for the stored data does. Without one, the caller reads the object back.

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::HeaderMap;
use md5::{Digest, Md5};
use ring::digest::{Context, SHA256};

use crate::xml;

pub(crate) const SHA256_HEADER: &str = "x-amz-checksum-sha256";

/// The digests of the body of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Digests {
    pub md5: [u8; 16],
    pub sha256: [u8; 32],
}

impl Digests {
    pub(crate) fn of(chunks: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut digester = Digester::new();
        for chunk in chunks {
            digester.add(chunk.as_ref());
        }
        digester.finish()
    }
}

pub(crate) struct Digester {
    md5: Md5,
    sha256: Context,
}

impl Digester {
    pub(crate) fn new() -> Self {
        Self { md5: Md5::new(), sha256: Context::new(&SHA256) }
    }

    pub(crate) fn add(&mut self, data: &[u8]) {
        self.md5.update(data);
        self.sha256.update(data);
    }

    pub(crate) fn finish(self) -> Digests {
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(self.sha256.finish().as_ref());
        Digests { md5: self.md5.finalize().into(), sha256 }
    }
}

/// What a server reports about an object or a part that it has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Receipt {
    /// Usually derived from the MD5 of the data, but not if the object is encrypted with a KMS key.
    pub etag: String,
    /// The SHA-256 in base64. Servers report it only if the request had the header [`SHA256_HEADER`].
    pub sha256: Option<String>,
}

impl Receipt {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let header = |name| Some(headers.get(name)?.to_str().ok()?.to_owned());
        Some(Self { etag: header("etag")?, sha256: header(SHA256_HEADER) })
    }

    /// Parses the XML response to `CompleteMultipartUpload` or `UploadPartCopy`.
    pub(crate) fn from_document(body: &[u8]) -> Option<Self> {
        Some(Self { etag: xml::element(body, "ETag")?, sha256: xml::element(body, "ChecksumSHA256") })
    }

    /// Returns the right receipt for data that was sent in one request.
    pub(crate) fn expected_for(digests: &Digests) -> Self {
        Self { etag: hex(&digests.md5), sha256: Some(BASE64_STANDARD.encode(digests.sha256)) }
    }

    /// Returns the right receipt for a multipart upload: the digest of the parts' digests, and their number.
    pub(crate) fn expected_for_parts(parts: &[Digests]) -> Self {
        let sha256 = Digests::of(parts.iter().map(|part| part.sha256)).sha256;
        Self {
            etag: multipart_etag(parts.iter().map(|part| part.md5)),
            sha256: Some(format!("{}-{}", BASE64_STANDARD.encode(sha256), parts.len())),
        }
    }

    /// Returns the receipt to expect after an object was copied in `parts` within the server. Returns `None`
    /// unless the ETag that is computed from the MD5s of the parts equals `source_etag`.
    pub(crate) fn expected_for_copy(source_etag: &str, parts: &[Self]) -> Option<Self> {
        let md5s = parts.iter().map(Self::md5).collect::<Option<Vec<_>>>()?;
        let expected = Self { etag: multipart_etag(md5s.into_iter()), sha256: None };
        if is_same_etag(&expected.etag, source_etag) { Some(expected) } else { None }
    }

    /// `false` does not mean that the data is damaged, because a server may choose any ETag.
    pub(crate) fn confirms(&self, expected: &Self) -> bool {
        is_same_etag(&self.etag, &expected.etag) || (self.sha256.is_some() && self.sha256 == expected.sha256)
    }

    /// Returns the ETag as an MD5, if it has that form.
    pub(crate) fn md5(&self) -> Option<[u8; 16]> {
        let digits = self.etag.trim_matches('"');
        if digits.len() != 32 {
            return None;
        }
        u128::from_str_radix(digits, 16).ok().map(u128::to_be_bytes)
    }
}

fn multipart_etag(md5s: impl ExactSizeIterator<Item = [u8; 16]>) -> String {
    let count = md5s.len();
    format!("{}-{count}", hex(&Digests::of(md5s).md5))
}

fn is_same_etag(one: &str, other: &str) -> bool {
    one.trim_matches('"').eq_ignore_ascii_case(other.trim_matches('"'))
}

fn hex(md5: &[u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(*md5))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MinIO and SeaweedFS return these ETags for "abc", in one request and as the only part of an upload.
    const WHOLE: &str = "\"900150983cd24fb0d6963f7d28e17f72\"";
    const ONE_PART: &str = "\"af5da9f45af7a300e3aded972f8ff687-1\"";

    fn receipt(etag: &str) -> Receipt {
        Receipt { etag: etag.to_owned(), sha256: None }
    }

    #[test]
    fn only_a_digest_of_the_data_confirms_an_upload() {
        let digests = Digests::of(["a", "bc"]);
        let expected = Receipt::expected_for(&digests);
        assert!(receipt(WHOLE).confirms(&expected));
        assert!(receipt(ONE_PART).confirms(&Receipt::expected_for_parts(&[digests])));
        assert!(Receipt { etag: "opaque".into(), ..expected.clone() }.confirms(&expected));

        for etag in ["", "opaque", ONE_PART] {
            assert!(!receipt(etag).confirms(&expected), "{etag}");
        }
        assert!(!Receipt::expected_for(&Digests::of(["abd"])).confirms(&expected));
        assert!(!receipt("one").confirms(&receipt("other")));
    }

    #[test]
    fn a_copy_is_confirmed_only_by_etags_that_depend_on_the_data() {
        assert!(Receipt::expected_for_copy(ONE_PART, &[receipt(WHOLE)]).is_some());

        let constant = "0".repeat(32);
        assert_eq!(Receipt::expected_for_copy(ONE_PART, &[receipt(&constant)]), None);
        assert_eq!(Receipt::expected_for_copy(&format!("{constant}-1"), &[receipt(&constant)]), None);
    }
}
