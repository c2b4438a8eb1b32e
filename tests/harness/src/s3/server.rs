//! An S3 server with one bucket. Tests inspect and damage its objects with curl, which shares no code with the
//! mover.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::ceph::CephCluster;
use super::product::Product;
use crate::process::Process;
use crate::wait::{poll, wait_limit};

pub const BUCKET: &str = "archive";
pub const ACCESS_KEY: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";
/// The server also accepts the host name `BUCKET.DOMAIN`. It never resolves, so requests need a proxy.
pub const DOMAIN: &str = "s3.invalid";
/// The name of MinIO's key for SSE-KMS.
pub const KMS_KEY: &str = "test-key";

/// A running server, killed on drop.
#[derive(Debug)]
pub struct S3Server {
    product: Product,
    bucket: &'static str,
    program: PathBuf,
    directory: PathBuf,
    address: SocketAddr,
    process: Process,
    cluster: Option<CephCluster>,
    _reservation: UdpSocket,
}

impl S3Server {
    /// Starts MinIO. See [`Self::start_product`].
    pub fn start(directory: &Path) -> Option<Self> {
        Self::start_product(Product::Minio, directory)
    }

    /// Starts a server with the empty bucket [`BUCKET`], and with its files in the test's `directory`. If it is
    /// not installed, records the test as skipped and returns `None`.
    pub fn start_product(product: Product, directory: &Path) -> Option<Self> {
        let Some(program) = product.find_program() else {
            crate::skip(&format!("{} is not installed", product.program_name()));
            return None;
        };
        let bucket = BUCKET;
        let (address, _reservation) = product.reserve_address();
        let cluster =
            if product == Product::Ceph { Some(CephCluster::start(directory, address)) } else { None };
        let process = product.spawn(&program, directory, address);
        let server = Self {
            product,
            bucket,
            program,
            directory: directory.to_owned(),
            address,
            process,
            cluster,
            _reservation,
        };

        let keys =
            format!("[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n");
        fs::write(server.credentials(), keys).expect("cannot write the credentials");
        fs::set_permissions(server.credentials(), fs::Permissions::from_mode(0o600)).expect("chmod failed");
        server.wait_for_success(&["--request", "PUT"]);
        Some(server)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the path of a credentials file that the server accepts.
    pub fn credentials(&self) -> PathBuf {
        self.directory.join("s3-credentials")
    }

    /// Returns the mover's destination for a prefix in the bucket.
    pub fn url(&self, prefix: &str) -> String {
        self.url_through(self.address, prefix)
    }

    /// Like [`Self::url`], with the address of a proxy.
    pub fn url_through(&self, address: SocketAddr, prefix: &str) -> String {
        format!(
            "s3://{}/{prefix}?endpoint=http://{address}&credentials={}",
            self.bucket,
            self.credentials().display()
        )
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server again with its stored objects.
    pub fn start_again(&mut self) {
        self.process = self.product.spawn(&self.program, &self.directory, self.address);
        self.wait_for_success(&["--head"]);
    }

    /// Restarts MinIO with HTTPS only, and does not wait for it. The arguments are in PEM format.
    pub fn restart_with_tls(&mut self, certificate: &str, key: &str) {
        self.kill();
        for (name, text) in [("public.crt", certificate), ("private.key", key)] {
            fs::write(self.directory.join(".minio/certs").join(name), text)
                .expect("cannot write a certificate");
        }
        self.process = self.product.spawn(&self.program, &self.directory, self.address);
    }

    /// Returns the first 1000 keys that start with `prefix`, sorted.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        self.listing(&format!("?list-type=2&prefix={}", encode(prefix).replace('/', "%2F")))
    }

    /// Returns the keys of the unfinished multipart uploads that were begun since the server started.
    pub fn unfinished_uploads(&self) -> Vec<String> {
        self.listing("?uploads=")
    }

    /// Returns an object's content, or `None` if it does not exist.
    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.curl(&format!("/{}", encode(key)), &[])
    }

    /// Returns the key of each version and delete marker that starts with `prefix`.
    pub fn versions(&self, prefix: &str) -> Vec<String> {
        self.listing(&format!("?prefix={}&versions=", encode(prefix).replace('/', "%2F")))
    }

    /// Returns an object's metadata as header lines, such as `x-amz-meta-uid: 0`.
    pub fn metadata(&self, key: &str) -> Vec<String> {
        self.headers(key).into_iter().filter(|line| line.starts_with("x-amz-meta-")).collect()
    }

    /// Returns a header of an object. `name` is in lower case.
    pub fn header(&self, key: &str, name: &str) -> Option<String> {
        self.headers(key)
            .iter()
            .find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
    }

    fn headers(&self, key: &str) -> Vec<String> {
        let head = self.curl(&format!("/{}", encode(key)), &["--head"]).unwrap_or_default();
        String::from_utf8_lossy(&head)
            .lines()
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| format!("{}: {value}", name.to_lowercase()))
            .collect()
    }

    pub fn enable_versions(&self) {
        self.configure(
            "versioning",
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
        );
    }

    /// Creates a bucket with Object Lock and a default retention. All further calls use that bucket.
    pub fn switch_to_locked_bucket(&mut self) {
        self.bucket = "locked";
        self.wait_for_success(&["--request", "PUT", "--header", "x-amz-bucket-object-lock-enabled: true"]);
        self.configure(
            "object-lock",
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
             <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
        );
    }

    /// Makes SSE-KMS the default of MinIO's bucket.
    pub fn encrypt_new_objects(&self) {
        let document = format!(
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>{KMS_KEY}</KMSMasterKeyID>\
             </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
        );
        self.configure("encryption", &document);
    }

    /// Limits the number of objects in Ceph's bucket.
    pub fn set_quota(&self, objects: usize) {
        self.cluster.as_ref().expect("only Ceph has a quota of objects").set_quota(self.bucket, objects);
    }

    /// Replaces the bucket's lifecycle rules. S3 requires the MD5 of this document, in base 64.
    pub fn set_lifecycle(&self, document: &str, md5: &str) {
        let digest = format!("content-md5: {md5}");
        let arguments = [
            "--request",
            "PUT",
            "--header",
            "content-type: text/xml",
            "--header",
            &digest,
            "--data-binary",
            document,
        ];
        self.curl("?lifecycle=", &arguments).expect("cannot set the lifecycle rules");
    }

    fn configure(&self, name: &str, document: &str) {
        let arguments = ["--request", "PUT", "--header", "content-type: text/xml", "--data-binary", document];
        self.curl(&format!("?{name}="), &arguments).expect("cannot configure the bucket");
    }

    /// Creates or replaces an object. `metadata` has the format of [`Self::metadata`].
    pub fn put(&self, key: &str, content: &[u8], metadata: &[String]) {
        let file = tempfile::NamedTempFile::new_in(&self.directory).expect("cannot create a temporary file");
        fs::write(&file, content).expect("cannot write a temporary file");
        let path = file.path().to_string_lossy();
        let mut arguments = vec!["--upload-file", &path];
        arguments.extend(metadata.iter().flat_map(|line| ["--header", line]));
        self.curl(&format!("/{}", encode(key)), &arguments).expect("cannot write the object");
    }

    pub fn delete(&self, key: &str) {
        self.curl(&format!("/{}", encode(key)), &["--request", "DELETE"]).expect("cannot delete the object");
    }

    fn listing(&self, query: &str) -> Vec<String> {
        let xml = self.curl(query, &[]).expect("cannot list the bucket");
        let xml = String::from_utf8_lossy(&xml);
        xml.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0.to_owned())).collect()
    }

    fn wait_for_success(&self, arguments: &[&str]) {
        let response = poll(wait_limit(), || self.curl("", arguments));
        assert!(response.is_some(), "the S3 server did not start: {}", self.process.log());
    }

    /// Sends a request to the bucket. curl 7 signs `target` as it is, so it must be in canonical form.
    fn curl(&self, target: &str, arguments: &[&str]) -> Option<Vec<u8>> {
        let output = Command::new("curl")
            .args(["--disable", "--silent", "--fail", "--noproxy", "*", "--max-time", "60"])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")])
            .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(arguments)
            .arg(format!("http://{}/{}{target}", self.address, self.bucket))
            .output()
            .expect("cannot run curl");
        output.status.success().then_some(output.stdout)
    }
}

fn encode(key: &str) -> String {
    key.replace(':', "%3A")
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.product.clean_up(self.address);
    }
}
