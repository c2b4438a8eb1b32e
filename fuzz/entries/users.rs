//! Fuzzes the port for ordinary users, the replies of munged, and the key `user_service`.

use coordinatool_cli::users::ServiceLine;
use coordinatool_cli_common::user_command::UserCommand;
use coordinatool_user_access::hsm::FileCommand;
use coordinatool_user_access::munge;
use coordinatool_user_access::protocol::{Refusal, Request, read_frame, write_frame};

/// Checks that frames are written as they were read, and that a command reaches the engine's child process
/// unchanged, on one line.
pub fn frames(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut rest = data;
    let mut written = Vec::new();
    while let Ok((frame_type, content)) = runtime.block_on(read_frame(&mut rest)) {
        runtime.block_on(write_frame(&mut written, frame_type, &content)).unwrap();
        parse_content(&content);
    }
    assert!(data.starts_with(&written));
    parse_content(data);
}

fn parse_content(content: &[u8]) {
    let _ = serde_json::from_slice::<Refusal>(content);
    let _ = serde_json::from_slice::<Request<FileCommand>>(content);
    if let Ok(Request { command, .. }) = serde_json::from_slice::<Request<UserCommand>>(content) {
        let line = serde_json::to_string(&command).unwrap();
        assert!(!line.contains('\n'));
        assert_eq!(
            format!("{:?}", serde_json::from_str::<UserCommand>(&line).unwrap()),
            format!("{command:?}")
        );
    }
}

pub fn munge_replies(data: &[u8]) {
    /// The result of munged follows a header of this length.
    const HEADER_BYTES: usize = 11;
    if munge::parse_encode_reply(data).is_ok() || munge::parse_decode_reply(data).is_ok() {
        assert_eq!(data[HEADER_BYTES], 0);
    }
}

pub fn service_line(data: &[u8]) {
    if let Some(line) = ServiceLine::parse(&String::from_utf8_lossy(data)) {
        assert!(line.mount.is_absolute() && !line.hosts.is_empty());
    }
}
