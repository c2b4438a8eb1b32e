//! A client of munged, which vouches for the user id of a process on any host that has the same key.
//!
//! This module uses munged's socket directly, so that no program needs libmunge, and every call has a
//! timeout. The messages have version 4 of MUNGE's format (src/libcommon/m_msg.c). All numbers are
//! big-endian.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// The environment variable that overrides `DEFAULT_SOCKET`.
pub const SOCKET_VARIABLE: &str = "COORDINATOOL_MUNGE_SOCKET";
const DEFAULT_SOCKET: &str = "/var/run/munge/munge.socket.2";
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a credential is valid. The clocks of the client and the server may also differ by at most this
/// much.
const TIME_TO_LIVE_SECONDS: u32 = 60;
const MAX_REPLY_BYTES: u64 = 1 << 16;

const MAGIC: u32 = 0x0060_6d4b;
const VERSION: u8 = 4;
const ENCODE_REQUEST: u8 = 2;
const ENCODE_REPLY: u8 = 3;
const DECODE_REQUEST: u8 = 4;
const DECODE_REPLY: u8 = 5;
/// Selects munged's own choice of a cipher, a MAC or a compression.
const DEFAULT_ALGORITHM: u8 = 1;
const ANY_ID: u32 = u32::MAX;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot reach munged at {}: {source}", socket.display())]
    Unreachable { socket: PathBuf, source: io::Error },
    #[error("munged has sent a reply in an unknown format")]
    Format,
    /// munged has returned an error, for example because a credential is forged, expired or replayed.
    #[error("munged reports: {0}")]
    Rejected(String),
}

/// The content of a valid credential.
#[derive(Debug, PartialEq, Eq)]
pub struct Decoded {
    pub uid: u32,
    pub payload: Vec<u8>,
}

/// Returns a credential for the user of this process.
pub async fn encode(payload: &[u8]) -> Result<Vec<u8>, Error> {
    let realm_length = 0;
    let mut body = vec![DEFAULT_ALGORITHM, DEFAULT_ALGORITHM, DEFAULT_ALGORITHM, realm_length];
    // The user id and the group id could restrict who may decode the credential. `ANY_ID` allows everybody.
    for number in [TIME_TO_LIVE_SECONDS, ANY_ID, ANY_ID] {
        body.extend(number.to_be_bytes());
    }
    append_data(&mut body, payload);
    parse_encode_reply(&exchange(ENCODE_REQUEST, &body).await?)
}

/// Verifies a credential. munged accepts each one only once.
pub async fn decode(credential: &[u8]) -> Result<Decoded, Error> {
    let mut body = Vec::new();
    append_data(&mut body, credential);
    parse_decode_reply(&exchange(DECODE_REQUEST, &body).await?)
}

fn append_data(message: &mut Vec<u8>, data: &[u8]) {
    message.extend((data.len() as u32).to_be_bytes());
    message.extend(data);
}

async fn exchange(message_type: u8, body: &[u8]) -> Result<Vec<u8>, Error> {
    // Never mark a request as a retry, because munged would then skip its replay check.
    let retry = 0;
    let mut request = MAGIC.to_be_bytes().to_vec();
    request.extend([VERSION, message_type, retry]);
    append_data(&mut request, body);

    // munged closes the connection after its reply.
    let socket = std::env::var_os(SOCKET_VARIABLE).map_or(DEFAULT_SOCKET.into(), PathBuf::from);
    let exchange = async {
        let mut stream = UnixStream::connect(&socket).await?;
        stream.write_all(&request).await?;
        let mut reply = Vec::new();
        stream.take(MAX_REPLY_BYTES).read_to_end(&mut reply).await?;
        Ok(reply)
    };
    let result = tokio::time::timeout(TIMEOUT, exchange).await;
    let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    result.map_err(|source| Error::Unreachable { socket, source })
}

pub fn parse_encode_reply(reply: &[u8]) -> Result<Vec<u8>, Error> {
    Ok(Fields::of_successful_reply(reply, ENCODE_REPLY)?.data()?.to_vec())
}

pub fn parse_decode_reply(reply: &[u8]) -> Result<Decoded, Error> {
    let mut fields = Fields::of_successful_reply(reply, DECODE_REPLY)?;
    let _algorithms = fields.bytes(3)?;
    let _realm = fields.short_data()?;
    let _time_to_live = fields.number()?;
    let _address = fields.short_data()?;
    let _times = fields.bytes(8)?;
    let uid = fields.number()?;
    let _gid_and_restrictions = fields.bytes(12)?;
    Ok(Decoded { uid, payload: fields.data()?.to_vec() })
}

/// The unread rest of a message.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Reads the header and the result. munged also returns the user id for an expired or replayed
    /// credential, so nothing after an error may be used.
    fn of_successful_reply(reply: &'a [u8], expected_type: u8) -> Result<Self, Error> {
        let mut header = Self(reply);
        if header.number()? != MAGIC || header.bytes(2)? != [VERSION, expected_type] {
            return Err(Error::Format);
        }
        let _retry = header.byte()?;

        let mut body = Self(header.data()?);
        let error_number = body.byte()?;
        let error_text = body.short_data()?;
        if error_number != 0 {
            return Err(Error::Rejected(String::from_utf8_lossy(error_text).replace(char::is_control, "")));
        }
        Ok(body)
    }

    fn bytes(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..length).ok_or(Error::Format)
    }

    fn byte(&mut self) -> Result<u8, Error> {
        self.0.split_off_first().copied().ok_or(Error::Format)
    }

    fn number(&mut self) -> Result<u32, Error> {
        self.bytes(4)?.first_chunk().copied().map(u32::from_be_bytes).ok_or(Error::Format)
    }

    /// Reads a one-byte length, and then that many bytes.
    fn short_data(&mut self) -> Result<&'a [u8], Error> {
        let length = self.byte()?;
        self.bytes(length.into())
    }

    /// Reads a four-byte length, and then that many bytes.
    fn data(&mut self) -> Result<&'a [u8], Error> {
        let length = self.number()?;
        self.bytes(length as usize)
    }
}
