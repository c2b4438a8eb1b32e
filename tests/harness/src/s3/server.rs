//! MinIO with one bucket. Tests inspect and damage its objects with curl, which shares no code with the mover.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{Process, TEST_VARIABLE};
use crate::programs::Programs;
use crate::testbed::reserve_address;
use crate::wait::{poll, wait_limit};

pub const BUCKET: &str = "archive";
pub const ACCESS_KEY: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";

/// A running server, killed on drop.
#[derive(Debug)]
pub struct S3Server {
    program: PathBuf,
    directory: PathBuf,
    address: SocketAddr,
    process: Process,
    _reservation: UdpSocket,
}

impl S3Server {
    /// Starts a server with the empty bucket [`BUCKET`], and with its files in the test's `directory`. If MinIO
    /// is not installed, records the test as skipped and returns `None`.
    pub fn start(directory: &Path) -> Option<Self> {
        let Some(program) = find_minio() else {
            crate::skip("minio is not installed");
            return None;
        };
        let (address, reservation) = reserve_address();
        let process = spawn(&program, directory, address);
        let server =
            Self { program, directory: directory.to_owned(), address, process, _reservation: reservation };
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
            "s3://{BUCKET}/{prefix}?endpoint=http://{address}&credentials={}",
            self.credentials().display()
        )
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server again with its stored objects.
    pub fn start_again(&mut self) {
        self.process = spawn(&self.program, &self.directory, self.address);
        self.wait_for_success(&["--head"]);
    }

    /// Restarts the server with HTTPS only, and does not wait for it. The arguments are in PEM format.
    pub fn restart_with_tls(&mut self, certificate: &str, key: &str) {
        self.kill();
        for (name, text) in [("public.crt", certificate), ("private.key", key)] {
            fs::write(self.directory.join(".minio/certs").join(name), text)
                .expect("cannot write a certificate");
        }
        self.process = spawn(&self.program, &self.directory, self.address);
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

    /// Returns an object's metadata as header lines, such as `x-amz-meta-uid: 0`.
    pub fn metadata(&self, key: &str) -> Vec<String> {
        let head = self.curl(&format!("/{}", encode(key)), &["--head"]).unwrap_or_default();
        String::from_utf8_lossy(&head)
            .lines()
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| format!("{}: {value}", name.to_lowercase()))
            .filter(|line| line.starts_with("x-amz-meta-"))
            .collect()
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
        assert!(response.is_some(), "MinIO did not start: {}", self.process.log());
    }

    /// Sends a request to the bucket. curl 7 signs `target` as it is, so it must be in canonical form.
    fn curl(&self, target: &str, arguments: &[&str]) -> Option<Vec<u8>> {
        let output = Command::new("curl")
            .args(["--disable", "--silent", "--fail", "--noproxy", "*", "--max-time", "60"])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")])
            .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(arguments)
            .arg(format!("http://{}/{BUCKET}{target}", self.address))
            .output()
            .expect("cannot run curl");
        output.status.success().then_some(output.stdout)
    }
}

fn encode(key: &str) -> String {
    key.replace(':', "%3A")
}

/// Searches `PATH`, and then the directory into which the test runner installs MinIO.
fn find_minio() -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .chain([Programs::with(&[]).path("../tools/bin")])
        .map(|directory| directory.join("minio"))
        .find(|path| path.is_file())
}

fn spawn(program: &Path, directory: &Path, address: SocketAddr) -> Process {
    let mut command = Command::new(program);
    command
        .args(["server", "--quiet", "--address", &address.to_string()])
        .arg(directory.join("s3-data"))
        .env_clear()
        .env("HOME", directory)
        .envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)])
        // The server must contact no other host, and listen on no other address.
        .envs([("MINIO_UPDATE", "off"), ("MINIO_CALLHOME_ENABLE", "off"), ("MINIO_BROWSER", "off")])
        .env(TEST_VARIABLE, directory);
    Process::spawn("minio", command, &directory.join("minio.log"))
}
