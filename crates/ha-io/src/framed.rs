//! Reads and writes protocol frames ([`coordinatool_ha_model::protocol::frame`]) on a connection.

use std::io;
use std::time::Duration;

use coordinatool_ha_model::protocol::frame::Decoder;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

const READ_BUFFER_BYTES: usize = 1536;
/// The peer counts as disconnected if one write takes longer than this.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads messages and passes each to `on_message`, until the peer closes the connection or `on_message`
/// returns false.
///
/// # Errors
/// Fails if the connection breaks, with [`io::ErrorKind::UnexpectedEof`] if it is closed in the middle of a
/// message, and with [`io::ErrorKind::InvalidData`] for a malformed frame.
pub async fn read<M: DeserializeOwned>(
    mut connection: impl AsyncRead + Unpin,
    mut on_message: impl AsyncFnMut(M) -> bool,
) -> io::Result<()> {
    let mut decoder = Decoder::default();
    // The buffer is small, because a manager has one per server and most messages are short.
    let mut bytes = vec![0; READ_BUFFER_BYTES];
    let mut has_partial_frame = false;

    loop {
        let length = connection.read(&mut bytes).await?;
        let is_closed = length == 0;
        if is_closed {
            return if has_partial_frame { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) };
        }

        decoder.push(&bytes[..length]);
        let invalid_data = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        while let Some(message) = decoder.pop().map_err(invalid_data)? {
            if !on_message(message).await {
                return Ok(());
            }
        }
        has_partial_frame = !decoder.is_empty();
    }
}

/// Writes frames from the channel until the channel is closed, and then shuts the connection down.
///
/// # Errors
/// Fails if the connection breaks, or if a write does not finish within 10 s.
pub async fn write(mut to: impl AsyncWrite + Unpin, mut frames: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut batch = Vec::new();
    while frames.recv_many(&mut batch, 64).await > 0 {
        let bytes = batch.concat();
        batch.clear();
        let written = async {
            to.write_all(&bytes).await?;
            to.flush().await
        };
        tokio::time::timeout(WRITE_TIMEOUT, written).await.map_err(|_| io::ErrorKind::TimedOut)??;
    }
    tokio::time::timeout(WRITE_TIMEOUT, to.shutdown()).await.map_err(|_| io::ErrorKind::TimedOut)?
}
