//! How to start each of the S3 servers.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::ceph;
use super::server::{ACCESS_KEY, DOMAIN, KMS_KEY, SECRET_KEY};
use crate::process::{Process, TEST_VARIABLE};
use crate::programs::Programs;
use crate::testbed::reserve_address;

/// SeaweedFS consists of these services. Each has a port for HTTP, and the following one for gRPC.
const SEAWEED_SERVICES: [&str; 4] = ["s3", "master", "volume", "filer"];
const SEAWEED_PORTS: u16 = 2 * SEAWEED_SERVICES.len() as u16;

/// An implementation of S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Product {
    Minio,
    /// Unlike MinIO, it ignores `x-amz-content-sha256`, and creates a missing bucket at the first upload.
    SeaweedFs,
    /// Ceph's gateway. It encrypts objects only with a separate key server.
    Ceph,
}

impl Product {
    pub(super) fn program_name(self) -> &'static str {
        match self {
            Self::Minio => "minio",
            Self::SeaweedFs => "weed",
            Self::Ceph => "radosgw",
        }
    }

    /// Searches `PATH`, and then the directory into which the test runner installs the servers.
    pub(super) fn find_program(self) -> Option<PathBuf> {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .chain([Programs::with(&[]).path("../tools/bin")])
            .map(|directory| directory.join(self.program_name()))
            .find(|path| path.is_file())
    }

    /// Returns an address that no other test uses while the socket is open.
    pub(super) fn reserve_address(self) -> (SocketAddr, UdpSocket) {
        match self {
            Self::Minio | Self::Ceph => reserve_address(),
            Self::SeaweedFs => reserve_seaweed_ports(),
        }
    }

    pub(super) fn spawn(self, program: &Path, directory: &Path, address: SocketAddr) -> Process {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", directory).env(TEST_VARIABLE, directory);
        match self {
            Self::Minio => configure_minio(&mut command, directory, address),
            Self::SeaweedFs => configure_seaweed(&mut command, directory, address),
            Self::Ceph => ceph::configure_gateway(&mut command, directory),
        }

        let name = self.program_name();
        Process::spawn(name, command, &directory.join(format!("{name}.log")))
    }

    /// Removes the files that a killed server leaves outside its directory.
    pub(super) fn clean_up(self, address: SocketAddr) {
        if self == Self::SeaweedFs {
            for (service, port) in seaweed_ports(address) {
                let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{}.sock", port + 1));
            }
        }
    }
}

fn configure_minio(command: &mut Command, directory: &Path, address: SocketAddr) {
    let zeros_in_base64 = "A".repeat(43) + "=";
    command
        .args(["server", "--quiet", "--address", &address.to_string()])
        .arg(directory.join("s3-data"))
        .envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_DOMAIN", DOMAIN),
        ])
        .env("MINIO_KMS_SECRET_KEY", format!("{KMS_KEY}:{zeros_in_base64}"))
        // The server must contact no other host, and listen on no other address.
        .envs([("MINIO_UPDATE", "off"), ("MINIO_CALLHOME_ENABLE", "off"), ("MINIO_BROWSER", "off")]);
}

fn configure_seaweed(command: &mut Command, directory: &Path, address: SocketAddr) {
    let data = directory.join("s3-data");
    std::fs::create_dir_all(&data).expect("cannot create the server's directory");
    command
        .current_dir(&data)
        .args(["-logtostderr", "server", "-s3", "-dir=.", "-volume.max=100", "-volume.minFreeSpace=0"])
        .args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"])
        .arg(format!("-s3.domainName={DOMAIN}"))
        .envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)])
        // After its start, the server waits 15 seconds before it creates a second volume.
        .env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1")
        // The server must contact no other host, and listen on no other address.
        .args(["-master.peers=none", "-master.telemetry=false", "-s3.port.iceberg=0"])
        .arg(format!("-ip={}", address.ip()));
    for (service, port) in seaweed_ports(address) {
        command.args([format!("-{service}.port={port}"), format!("-{service}.port.grpc={}", port + 1)]);
    }
}

fn seaweed_ports(address: SocketAddr) -> impl Iterator<Item = (&'static str, u16)> {
    SEAWEED_SERVICES.into_iter().zip((address.port()..).step_by(2))
}

/// An address of its own is not enough for SeaweedFS: it also listens on 127.0.0.1, and names sockets in `/tmp`
/// after its ports. The ports are below those that the kernel assigns to connections.
fn reserve_seaweed_ports() -> (SocketAddr, UdpSocket) {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    for first in (26_000..28_000).step_by(SEAWEED_PORTS.into()) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, first));
        if let Ok(reservation) = UdpSocket::bind(address)
            && (first..first + SEAWEED_PORTS).all(is_free)
        {
            return (address, reservation);
        }
    }
    panic!("no free ports for SeaweedFS");
}
