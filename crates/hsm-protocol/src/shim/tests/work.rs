//! Tests of requesting work and decoding the replies.

use super::*;

#[test]
fn work_is_requested_once_and_only_when_needed() {
    for eager in [false, true] {
        let mut fixture = Fixture::ready(ShimConfig { eager, ..ShimConfig::default() }, Duration::ZERO);
        assert_eq!(recvs(&fixture.sent()), usize::from(eager));
        fixture.feed(Event::WorkWanted);
        fixture.feed(Event::WorkWanted);
        assert_eq!(recvs(&fixture.sent()), usize::from(!eager));
        fixture.work(vec![item(Action::Archive, 1)]);
        assert_eq!(recvs(&fixture.sent()), 0);
        assert_eq!(fixture.take(), [1]);
        fixture.feed(Event::Tick);
        assert_eq!(recvs(&fixture.sent()), usize::from(eager));
    }
}

#[test]
fn lists_are_decoded_for_any_chunk_size() {
    for size in [1, 2, 3, 7, 64, 10_000] {
        let mut fixture = Fixture::ready(ShimConfig { eager: true, ..ShimConfig::default() }, Duration::ZERO);
        for n in 1..4 {
            let mut bytes = Vec::new();
            let items = vec![item(Action::Archive, n), item(Action::Remove, n + 10)];
            write_work(
                &WorkList { archive_id: 1, flags: 0, items, binary_data: true },
                "testfs0",
                &mut bytes,
            );
            bytes.extend_from_slice(b" \n");
            bytes.chunks(size).for_each(|chunk| fixture.receive(chunk));
            assert_eq!(fixture.take(), [u64::from(n), u64::from(n) + 10], "chunk size {size}");
            assert!(fixture.take().is_empty());
            fixture.feed(Event::Tick);
        }
    }
}

#[test]
fn item_lengths_are_padded_unless_configured_as_exact() {
    for (item_length, want) in [(ItemLength::Padded, 80), (ItemLength::Exact, 75)] {
        let mut fixture = Fixture::ready(ShimConfig { item_length, ..ShimConfig::default() }, Duration::ZERO);
        fixture.dispatch(vec![item(Action::Archive, 1)]);
        let bytes = fixture.shim.take_list(fixture.now).unwrap();
        assert_eq!(u32::from_ne_bytes(bytes[40..44].try_into().unwrap()), want);
    }
}

#[test]
fn a_copytool_gets_the_whole_file_for_a_request_with_an_extent() {
    for (action, requested, delivered) in [
        (Action::Archive, (0, 4096), (0, u64::MAX)),
        (Action::Archive, (0, 0), (0, u64::MAX)),
        (Action::Archive, (4096, u64::MAX), (0, u64::MAX)),
        (Action::Restore, (0, 4096), (0, u64::MAX)),
        (Action::Remove, (0, 4096), (0, 4096)),
    ] {
        let mut fixture = Fixture::ready(ShimConfig::default(), Duration::ZERO);
        let (extent_offset, extent_length) = requested;
        fixture.dispatch(vec![ActionItem { extent_offset, extent_length, ..item(action, 1) }]);

        let bytes = fixture.shim.take_list(fixture.now).unwrap();
        let item = &ActionList::parse(&bytes).unwrap().items[0];
        assert_eq!((item.extent_offset, item.extent_length), delivered, "{action} of {requested:?}");
    }
}

#[test]
fn a_running_request_is_not_delivered_twice() {
    let mut fixture = Fixture::running(&[1]);
    fixture.dispatch(vec![item(Action::Archive, 1), item(Action::Archive, 2)]);
    assert_eq!(fixture.take(), [2]);
    // The copytool read this request but never began it, so a second dispatch is accepted.
    fixture.dispatch(vec![item(Action::Archive, 2)]);
    assert_eq!(fixture.take(), [2]);
}

#[test]
fn an_invalid_reply_closes_the_connection_but_keeps_requests() {
    let unsolicited: &[u8] =
        b"{\"command\": \"recv\", \"hsm_action_list\": {\"hal_version\": 1, \"hal_archive_id\": 1, \
        \"hal_flags\": 0, \"hal_fsname\": \"testfs0\", \"list\": []}}";
    let cases: [&[u8]; 8] = [
        unsolicited,
        b"3",
        b"[]",
        b"{\"command\": \"dance\"}",
        b"{\"command\": \"status\"}",
        b"{\"command\": \"ehlo\"}",
        b"{\"command\": \"recv\"}",
        b"{\"command\": \"lease\", \"status\": 22}",
    ];
    for bytes in cases {
        let mut fixture = Fixture::running(&[1]);
        let conn = fixture.conn();
        fixture.receive(bytes);
        assert!(
            fixture.take_effects().contains(&Effect::Close { conn }),
            "{}",
            String::from_utf8_lossy(bytes)
        );
        fixture.wait(Duration::from_secs(6));
        fixture.connect();
        assert_eq!(fixture.accept_handshake(Duration::ZERO, Vec::new()).hai_list.unwrap().len(), 1);
    }
}

/// The copytool would treat the items as files of its own file system. A NUL in the name would also make it
/// read the items at the wrong offset.
#[test]
fn work_for_another_file_system_is_rejected() {
    for (fsname, taken) in [("testfs0", true), ("testfs1", false), ("testfs0\\u0000", false), ("", false)] {
        let mut fixture = Fixture::ready(ShimConfig::default(), Duration::ZERO);
        fixture.feed(Event::WorkWanted);
        let conn = fixture.conn();
        let list = format!(
            "{{\"command\": \"recv\", \"hsm_action_list\": {{\"hal_version\": 1, \"hal_archive_id\": 1, \
             \"hal_flags\": 0, \"hal_fsname\": \"{fsname}\", \"list\": []}}}}"
        );
        fixture.receive(list.as_bytes());
        assert_eq!(!fixture.take_effects().contains(&Effect::Close { conn }), taken, "{fsname:?}");
    }
}
