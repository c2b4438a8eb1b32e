//! The messages on a connection.
//!
//! A frame is a [`FrameType`], a big-endian length of four bytes, and the content. The client sends a request
//! and a credential. The service sends output and diagnostics, and ends with an exit code or a refusal.

use std::{fmt, io};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub const VERSION: u32 = 1;
pub const MAX_FRAME_BYTES: usize = 1 << 16;
const EXPORTER_LABEL: &[u8] = b"EXPERIMENTAL coordinatool user access";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameType {
    /// A [`Request`] in JSON.
    Request = 1,
    /// A MUNGE credential whose payload is the result of [`credential_payload`].
    Credential = 2,
    /// A part of the standard output.
    Output = 3,
    /// A part of the standard error.
    Diagnostics = 4,
    /// The exit code of the command, in one byte.
    ExitCode = 5,
    /// A [`Refusal`] in JSON.
    Refusal = 6,
}

impl FrameType {
    const ALL: [Self; 6] =
        [Self::Request, Self::Credential, Self::Output, Self::Diagnostics, Self::ExitCode, Self::Refusal];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    Hsm,
    Policy,
}

impl Service {
    pub fn default_port(self) -> u16 {
        match self {
            Self::Hsm => 5130,
            Self::Policy => 5131,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hsm => "HSM daemon",
            Self::Policy => "policy engine",
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Request<C> {
    pub version: u32,
    pub service: Service,
    /// The name of the file system, if the client's mount table has it.
    pub fsname: Option<String>,
    pub command: C,
}

/// The reason why a service did not start a command, or did not finish it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub kind: RefusalKind,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    InvalidRequest,
    Unauthenticated,
    /// The command has not started, and another host of the service may be able to run it.
    Unavailable,
    /// Too many commands are running, either for this user or in total.
    Busy,
    /// The command has taken too long, or has produced too much output.
    LimitReached,
    #[serde(other)]
    Failed,
}

impl RefusalKind {
    pub fn because(self, message: impl fmt::Display) -> Refusal {
        Refusal { kind: self, message: message.to_string() }
    }
}

/// Derives a value from the secrets of one TLS connection and from the request (RFC 8446, section 7.5).
///
/// A credential with this payload is useless for another request, service or host. munged's replay check
/// alone would not achieve that, because each host has its own.
pub fn credential_payload<D>(
    connection: &rustls::ConnectionCommon<D>,
    request: &[u8],
) -> io::Result<[u8; 32]> {
    connection.export_keying_material([0; 32], EXPORTER_LABEL, Some(request)).map_err(io::Error::other)
}

pub async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    frame_type: FrameType,
    content: &[u8],
) -> io::Result<()> {
    if content.len() > MAX_FRAME_BYTES {
        return Err(too_long());
    }
    let length = (content.len() as u32).to_be_bytes();
    stream.write_all(&[&[frame_type as u8], &length[..], content].concat()).await?;
    stream.flush().await
}

pub async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(FrameType, Vec<u8>)> {
    let number = stream.read_u8().await?;
    let frame_type = FrameType::ALL.into_iter().find(|known| *known as u8 == number);
    let frame_type = frame_type.ok_or_else(unexpected_frame)?;

    let length = stream.read_u32().await? as usize;
    if length > MAX_FRAME_BYTES {
        return Err(too_long());
    }
    let mut content = vec![0; length];
    stream.read_exact(&mut content).await?;
    Ok((frame_type, content))
}

pub(crate) fn unexpected_frame() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the peer uses another protocol")
}

fn too_long() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a message is longer than {MAX_FRAME_BYTES} bytes"))
}
