//! Tests which requests the coordinator sends, to which agent and when.

use crate::mdt_world::{CLIENT, EPOCH, List, World};
use lustre_sim::mdt::{
    Action, Answer, Behaviour, Call, CallId, ClientId, Cred, Errno, FsConfig, FsEvent, NewFile, Outcome,
    RecordStatus, UserRequest,
};
use lustreapi_sys::Fid;

const OTHER: ClientId = ClientId(2);

fn archive_to(archive_id: u32, fid: Fid, data: &[u8]) -> Call {
    Call::Request(UserRequest { archive_id, ..UserRequest::new(Action::Archive, [fid], data) })
}

/// Mounts a second client and registers a copytool for these archives.
fn with_other(world: &mut World, archives: &[u32]) {
    world.event(FsEvent::Mount { client: OTHER, uuid: "other".to_owned() });
    world.call_as(OTHER, &Cred::root(), Call::Register { receiver: 2, archives: archives.to_vec() }).unwrap();
}

fn lists_of(world: &mut World, client: ClientId) -> Vec<List> {
    world.pipes.remove(&client).unwrap_or_default().iter().map(|frame| List::parse(frame)).collect()
}

/// Compares the frames byte for byte with those that a real Lustre wrote to lhsmtool_posix's pipe.
#[test]
fn frames_match_a_real_lustre() {
    let path = format!("{}/tests/data/real/frames.txt", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    let real: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let cookie = 0x6b00_d4d5;
    let mut world = World::new(FsConfig::default(), u64::try_from(cookie - 1 - EPOCH).unwrap() * 1000);
    let [a, b] = [0x1d, 0x1e].map(|oid| {
        let file = NewFile { fid: Some(Fid::new(0x2_0000_0402, oid, 0)), ..NewFile::default() };
        let Answer::Fid(fid) = world.ok(Call::Create { mdt: 0, file }) else { panic!() };
        fid
    });
    world.register(&[1]);
    let frame = |world: &mut World| {
        world.wait(1_000);
        let bytes = world.pipes.get_mut(&CLIENT).unwrap().pop_front().unwrap();
        for item in List::parse(&bytes).items {
            world.work(&item).unwrap();
        }
        bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    };
    world.request(Action::Archive, &[a, b], b"tag=foo").unwrap();
    assert_eq!(frame(&mut world), real[0]);
    world.ok(Call::Release { fid: a });
    world.request(Action::Restore, &[a], b"r=1").unwrap();
    assert_eq!(frame(&mut world), real[1]);
    world.request(Action::Remove, &[b], b"").unwrap();
    assert_eq!(frame(&mut world), real[2]);
}

#[test]
fn nothing_is_sent_beyond_max_requests() {
    let mut world = World::single();
    world.register(&[]);
    let files: Vec<Fid> = (0..5).map(|_| world.create()).collect();
    world.request(Action::Archive, &files, b"").unwrap();
    world.advance_to(1_000);
    let list = world.read_list();
    assert_eq!(list.items.len(), 3);
    // `max_requests` also blocks cancels.
    world.request(Action::Cancel, &files[..1], b"").unwrap();
    world.advance_to(25_000);
    assert_eq!(world.lists(), 0);
    world.work(&list.items[0]).unwrap();
    assert_eq!(world.lists(), 0, "a free slot is not used before the next tick");
    world.wait(1_000);
    assert_eq!(world.read_list().items.len(), 1);
    world.set("hsm.max_requests", "10");
    world.advance_to(40_000);
    assert_eq!(world.read_list().oids().len(), 2);
}

/// If a slot was free at the start of the pass, one RESTORE may displace other requests (LU-8324).
#[test]
fn one_restore_of_a_pass_takes_the_place_of_an_archive() {
    let mut world = World::single();
    world.register(&[]);
    let released = [world.released(), world.released()];
    world.advance_to(15_000);
    let files: Vec<Fid> = (0..3).map(|_| world.create()).collect();
    world.request(Action::Archive, &files, b"").unwrap();
    world.request(Action::Restore, &released, b"").unwrap();
    world.wait(1_000);
    let sent = world.read_list();
    let oid = |fid: Fid| i64::from(fid.oid);
    assert_eq!(sent.oids(), [oid(files[0]), oid(files[1]), oid(released[0])]);
    // The scan position is now past the displaced archive, so only a housekeeping pass finds it.
    for item in &sent.items {
        world.work(item).unwrap();
    }
    assert_eq!(world.read_list().oids(), [oid(released[1])]);
    world.wait(11_000);
    assert_eq!(world.read_list().oids(), [oid(files[2])]);
}

#[test]
fn lists_hold_one_archive_each_and_at_most_five_kibibytes() {
    let mut world = World::single();
    world.set("hsm.max_requests", "1000");
    world.register(&[]);
    let files: Vec<Fid> = (0..150).map(|_| world.create()).collect();
    for chunk in files[..140].chunks(50) {
        world.request(Action::Archive, chunk, b"").unwrap();
    }
    for fid in &files[140..] {
        world.ok(archive_to(2, *fid, &[b'd'; 900]));
    }
    world.advance_to(1_000);
    let mut lists = Vec::new();
    while world.lists() > 0 {
        let bytes = world.pipes[&CLIENT][0].len() - 8;
        let list = world.read_list();
        lists.push((list.archive_id, list.items.len(), bytes));
    }
    // A list has a 40-byte header, and an item takes 72 bytes: (5120 - 40) / 72 = 70 items. With the data, an
    // item takes 976 bytes, so 5 fit.
    assert_eq!(lists, [(1, 70, 5080), (1, 70, 5080), (2, 5, 4920), (2, 5, 4920)]);
}

#[test]
fn the_least_loaded_agent_of_the_archive_gets_the_list() {
    let mut world = World::single();
    world.set("hsm.max_requests", "100");
    world.register(&[1, 2]);
    with_other(&mut world, &[1]);
    let send = |world: &mut World, archive_id| {
        let fid = world.create();
        world.ok(archive_to(archive_id, fid, b""));
        world.wait(1_000);
        (lists_of(world, CLIENT).len(), lists_of(world, OTHER).len())
    };
    assert_eq!(send(&mut world, 1), (1, 0), "the first of two idle agents gets the list");
    assert_eq!(send(&mut world, 1), (0, 1), "the idle agent gets the list");
    assert_eq!(send(&mut world, 2), (1, 0), "the only agent that serves the archive gets the list");
    assert_eq!(send(&mut world, 1), (0, 1), "the agent with fewer requests gets the list");
    assert_eq!(send(&mut world, 3), (0, 0), "no agent serves archive 3");
    assert_eq!(world.statuses().last(), Some(&RecordStatus::Waiting));
    let agents = world.fs.get_param("mdt.*.hsm.agents").unwrap();
    let lines: Vec<&str> = agents.lines().collect();
    assert_eq!(lines[0], "mdt.testfs0-MDT0000.hsm.agents=");
    assert_eq!(
        lines[1],
        format!("uuid={} archive_id=1,2 requests=[current:2 ok:0 errors:0]", crate::mdt_world::UUID)
    );
    assert_eq!(lines[2], "uuid=other archive_id=1 requests=[current:2 ok:0 errors:0]");
}

/// sanity-hsm 29d: a remove by FID of a deleted file has no archive id.
#[test]
fn a_remove_without_an_archive_id_goes_to_a_catch_all_agent_or_to_each_archive() {
    let gone = Fid::new(0x2_0000_0402, 77, 0);
    let mut world = World::single();
    world.register(&[]);
    world.request(Action::Remove, &[gone], b"x").unwrap();
    world.wait(1_000);
    let list = world.read_list();
    assert_eq!((list.archive_id, list.items[0].action, list.items[0].data.as_slice()), (0, 22, &b"x"[..]));
    world.work(&list.items[0]).unwrap();
    assert_eq!(world.statuses(), [RecordStatus::Succeed]);

    let mut world = World::single();
    world.register(&[1, 3]);
    world.request(Action::Remove, &[gone], b"x").unwrap();
    world.wait(1_000);
    assert_eq!(world.statuses(), [RecordStatus::Succeed, RecordStatus::Waiting, RecordStatus::Waiting]);
    world.advance_to(25_000);
    let lists = lists_of(&mut world, CLIENT);
    let sent: Vec<_> =
        lists.iter().map(|list| (list.archive_id, list.items[0].cookie, list.oids())).collect();
    let first = world.fs.mdts()[0].records().next().unwrap().cookie;
    assert_eq!(sent, [(1, first + 1, vec![77]), (3, first + 2, vec![77])]);
}

#[test]
fn requests_are_checked_again_when_they_are_sent() {
    let mut world = World::single();
    world.register(&[]);
    let released = world.released();
    world.ok(Call::Unregister { receiver: 1 });
    let gone = world.create();
    let copied = world.create();
    world.request(Action::Archive, &[gone, copied], b"").unwrap();
    world.request(Action::Archive, &[copied], b"").unwrap();
    world.request(Action::Restore, &[released], b"").unwrap();
    let reader = world.begin(CLIENT, &Cred::root(), Call::Access { fid: released });
    world.ok(Call::Unlink { fid: gone });
    // Mark the archived copy as lost (`HS_LOST`).
    let lost = lustre_sim::mdt::StateSet { set: 0x40, ..Default::default() };
    world.ok(Call::StateSet { fid: released, set: lost });
    world.set("hsm.max_requests", "10");
    world.register(&[]);
    world.wait(1_000);
    let list = world.read_list();
    // Lustre allows two concurrent ARCHIVEs of one file (LU-13651).
    assert_eq!(list.oids(), [i64::from(copied.oid), i64::from(copied.oid)]);
    use RecordStatus::{Failed, Started, Succeed};
    assert_eq!(world.statuses(), [Succeed, Failed, Started, Started, Failed]);
    assert_eq!(world.replies[&reader], Err(Errno::NODATA));
    assert!(!world.fs.mdts()[0].restoring(released));
}

#[test]
fn a_list_delivered_twice_completes_only_once() {
    let mut world = World::single();
    world.register(&[]);
    let fid = world.create();
    world.accepting = false;
    world.request(Action::Archive, &[fid], b"").unwrap();
    world.advance_to(1_000);
    world.outcome(Outcome::AnswerLost, true);
    assert_eq!(world.in_flight.len(), 1);
    let early = world.read_list();
    // A report may arrive before the MDT has the outcome of the delivery.
    assert_eq!(world.keepalive(fid, early.items[0].cookie), Ok(()));
    assert_eq!(world.statuses(), [RecordStatus::Waiting]);
    world.work(&early.items[0]).unwrap();
    assert_eq!(world.statuses(), [RecordStatus::Succeed]);
    world.outcome(Outcome::Accepted, true);
    assert_eq!(world.statuses(), [RecordStatus::Succeed]);
    let late = world.read_list();
    assert_eq!(early, late);
    assert_eq!(world.work(&late.items[0]), Err(Errno::NOENT));
    let entry = &world.ledger()[0];
    assert_eq!((entry.accepted_ends, entry.sent.len()), (1, 2));
    // The duplicate was rejected at COPY_START, so no completion was reported.
    assert_eq!(world.fs.mdts()[0].ledger().strays.len(), 0);
    // The outcome of an unknown delivery is ignored.
    let delivery = lustre_sim::mdt::DeliveryId { mdt: 0, number: 1 };
    world.event(FsEvent::Delivered { delivery, outcome: Outcome::Failed(Errno::PIPE) });
    assert_eq!(world.fs.mdts()[0].agents().len(), 1);
}

#[test]
fn an_undeliverable_list_is_resent_to_an_available_agent() {
    let mut world = World::single();
    world.register(&[]);
    let fid = world.create();
    world.accepting = false;
    world.request(Action::Archive, &[fid], b"").unwrap();
    world.advance_to(1_000);
    world.outcome(Outcome::Failed(Errno::IO), false);
    assert_eq!(world.statuses(), [RecordStatus::Waiting]);
    assert_eq!((world.fs.mdts()[0].running().count(), world.fs.mdts()[0].agents().len()), (0, 1));
    // The failure does not wake the coordinator, so housekeeping retries. EPIPE unregisters the agent.
    world.advance_to(11_000);
    world.outcome(Outcome::Failed(Errno::PIPE), false);
    assert_eq!(world.fs.mdts()[0].agents().len(), 0);
    world.accepting = true;
    with_other(&mut world, &[]);
    world.advance_to(12_000);
    assert_eq!(lists_of(&mut world, OTHER).len(), 1);
    assert_eq!(world.statuses(), [RecordStatus::Started]);
}

#[test]
fn the_coordinator_waits_for_each_agent() {
    let mut world = World::single();
    world.set("hsm.max_requests", "100");
    world.register(&[1]);
    with_other(&mut world, &[2]);
    let a = world.create();
    let b = world.create();
    world.ok(archive_to(1, a, b""));
    world.ok(archive_to(2, b, b""));
    world.accepting = false;
    world.advance_to(30_000);
    assert_eq!(world.in_flight.len(), 1, "a dead agent that is not evicted blocks all others");
    assert_eq!(world.fs.next_deadline(), None);
    world.event(FsEvent::Unmount { client: CLIENT });
    assert_eq!(world.in_flight.len(), 2);
    assert_eq!(world.in_flight[1].1, OTHER);
}

#[test]
fn a_list_carries_the_flags_of_its_last_item() {
    let mut world = World::single();
    world.register(&[]);
    let released = [world.released(), world.released()];
    world.set("hsm.max_requests", "10");
    world.begin(CLIENT, &Cred::root(), Call::Access { fid: released[0] });
    world.wait(1_000);
    assert_eq!(world.read_list().flags, 4);
    let plain = world.create();
    world.begin(CLIENT, &Cred::root(), Call::Access { fid: released[1] });
    world.request(Action::Archive, &[plain], b"").unwrap();
    world.wait(1_000);
    let list = world.read_list();
    assert_eq!((list.flags, list.items.len()), (0, 2));
}

#[test]
fn completed_records_stay_for_grace_delay() {
    let mut world = World::single();
    world.register(&[]);
    world.archived();
    world.set("hsm.grace_delay", "20");
    world.advance_to(20_000);
    assert_eq!(world.statuses().len(), 1);
    world.advance_to(32_000);
    assert_eq!(world.statuses().len(), 0);
    assert!(world.ledger()[0].purged.is_some());
    // Record indexes and cookies continue after the log has been emptied.
    let fid = world.create();
    world.request(Action::Archive, &[fid], b"").unwrap();
    let record = world.fs.mdts()[0].records().next().unwrap();
    assert_eq!(record.index.record, 2);
    assert_eq!(record.cookie, world.ledger()[0].cookie + 1);
}

/// Returns a file system whose MDT has handled a restore and the archive of a deleted file in one list, with the
/// released file and the call of its reader.
fn restore_beside_an_invalid_request(behaviour: Behaviour) -> (World, Fid, CallId) {
    let mut world = World::new(FsConfig { mdts: 1, behaviour, ..FsConfig::default() }, 0);
    world.register(&[1]);
    let released = world.released();
    let deleted = world.create();
    world.request(Action::Archive, &[deleted], b"").unwrap();
    world.ok(Call::Unlink { fid: deleted });
    let reader = world.begin(CLIENT, &Cred::root(), Call::Access { fid: released });
    world.wait(30_000);
    (world, released, reader)
}

#[test]
fn an_invalid_request_drops_its_list_only_up_to_lustre_2_15() {
    for (behaviour, lists) in [(Behaviour::V2_15, 0), (Behaviour::V2_17, 1)] {
        let (world, ..) = restore_beside_an_invalid_request(behaviour);
        assert_eq!(world.statuses()[1..], [RecordStatus::Failed, RecordStatus::Started]);
        assert_eq!((world.lists(), world.fs.mdts()[0].running().count()), (lists, lists));
    }
}

#[test]
fn the_cancel_of_a_dropped_restore_fails_its_reader() {
    let (mut world, released, reader) = restore_beside_an_invalid_request(Behaviour::V2_15);
    world.request(Action::Cancel, &[released], b"").unwrap();
    world.wait(2_000);
    assert_eq!(world.replies[&reader], Err(Errno::NODATA));
}

#[test]
fn a_cancel_that_no_agent_serves_makes_lustre_2_15_send_a_dropped_restore() {
    let (mut world, released, reader) = restore_beside_an_invalid_request(Behaviour::V2_15);
    world.ok(Call::Request(UserRequest {
        archive_id: 7,
        ..UserRequest::new(Action::Cancel, [released], b"")
    }));
    world.wait(30_000);
    assert_eq!(world.statuses()[2..], [RecordStatus::Started; 2]);
    assert_eq!(world.lists(), 1);
    world.process_lists(2);
    assert!(world.replies[&reader].is_ok());
}
