//! Tests of the shell's guarantees to peers. Each test decides when commits become durable.

use std::io::Read;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use coordinatool_hsm_core::HsmConfig;
use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::message::{Done, Ehlo, Queue, Recv};
use coordinatool_hsm_protocol::wire::outbox::Next;
use coordinatool_http::access::Access;
use lustreapi_sys::Fid;

use super::routing::MAX_IMMEDIATE_SENDS;
use super::*;
use crate::committer;
use crate::connection::PeerIdentity;
use crate::security::Principal;
use crate::transport::Transport;

fn item() -> ActionItem {
    let fid = Fid::new(0x2_0000_0401, 1, 0);
    ActionItem::new(Action::Archive, fid, 1, 1)
}

/// Registers a connection with the shell, and returns it together with the peer's socket.
async fn connect(shell: &Shell, number: u64) -> (Rc<Connection>, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let peer = listener.accept().unwrap().0;
    stream.writable().await.unwrap();
    let identity = PeerIdentity::new(Principal::Plain, Access::Admin, Arc::default());
    let connection = Connection::new(ConnId(number), Transport::plain(stream), "a:1".to_owned(), identity);
    let connection = Rc::new(connection);
    shell.connected(Rc::clone(&connection), format!("a:{number}"));
    (connection, peer)
}

fn shell_with(committer: Option<Committer>) -> Shell {
    let clock = Clock::new();
    let core = Coordinator::new(HsmConfig { fsname: "lus".into(), ..HsmConfig::default() }, 1, clock.now());
    Shell::new(core, clock, "lus".into(), committer, None, 1 << 20)
}

/// Returns a committer whose reports are discarded, so that nothing is durable until the test reports it.
fn silent_store() -> Committer {
    Committer::start(Box::new(coordinatool_hsm_store::NoStore), |_| {}).unwrap()
}

fn queue(shell: &Shell, conn: u64) {
    let queue = Queue { fsname: None, items: Some(vec![item()]), bad_items: 0 };
    shell.handle(Event::Message { conn: ConnId(conn), message: Message::Queue(queue) });
}

/// The second peer queues the same request as the first, whose commit is not durable yet. A crash at this
/// point would lose the request for both.
#[tokio::test]
async fn duplicate_is_not_acknowledged_before_the_original_is_durable() {
    let shell = shell_with(Some(silent_store()));
    let (first, mut first_peer) = connect(&shell, 1).await;
    let (second, mut second_peer) = connect(&shell, 2).await;
    queue(&shell, 1);
    queue(&shell, 2);
    assert_eq!(first.outbox.borrow_mut().next(shell.durable()), Next::Wait);
    assert_eq!(second.outbox.borrow_mut().next(shell.durable()), Next::Wait);
    shell.store_report(committer::Report::Done { upto: 1, failed: Vec::new() });
    assert_eq!(received(&mut first_peer), "{\"command\": \"queue\", \"enqueued\": 1}");
    assert_eq!(received(&mut second_peer), "{\"command\": \"queue\", \"skipped\": 1}");
}

/// Reads the output that has been sent to a peer.
fn received(peer: &mut TcpStream) -> String {
    peer.set_read_timeout(Some(std::time::Duration::from_secs(20))).unwrap();
    let mut buffer = [0; 4096];
    let read = peer.read(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..read]).into_owned()
}

fn receive(shell: &Shell, conn: u64, messages: Vec<PeerMessage>) -> Option<Message> {
    let mut messages = messages.into_iter();
    shell.receive(ConnId(conn), || messages.next())
}

fn mover_messages() -> (Message, Message, Message) {
    let ehlo = Ehlo { id: Some("m".into()), ..Ehlo::default() };
    let recv = Recv { max_archive: None, max_restore: None, max_remove: None, max_bytes: 1 << 20 };
    let done = Done { cookie: 1, dfid: item().fid, status: 0 };
    (Message::Ehlo(ehlo), Message::Recv(recv), Message::Done(done))
}

/// The mover's task never runs in this test, so the shell itself must have written to the socket.
#[tokio::test]
async fn idle_mover_gets_the_request_before_the_client_gets_its_reply() {
    let shell = shell_with(None);
    let (mover, mut peer) = connect(&shell, 1).await;
    let (queuer, _) = connect(&shell, 2).await;
    let (ehlo, recv, _) = mover_messages();
    receive(&shell, 1, vec![PeerMessage::Message(ehlo), PeerMessage::Message(recv)]);
    let queue = Queue { fsname: None, items: Some(vec![item()]), bad_items: 0 };
    receive(&shell, 2, vec![PeerMessage::Message(Message::Queue(queue))]);
    let got = received(&mut peer);
    assert!(got.contains("hsm_action_list"), "{got}");
    assert!(mover.outbox.borrow().is_empty());
    assert!(!queuer.outbox.borrow().is_empty());
}

/// One event can dispatch requests to many movers. Other tasks must not have to wait until all of them are
/// sent.
#[tokio::test]
async fn a_step_sends_to_few_and_leaves_the_others_to_their_tasks() {
    let shell = shell_with(None);
    let count = MAX_IMMEDIATE_SENDS as u32 + 4;
    let mut movers = Vec::new();
    let mut peers = Vec::new();
    for number in 1..=count {
        let (mover, peer) = connect(&shell, number.into()).await;
        let recv =
            Recv { max_archive: Some(1), max_restore: Some(0), max_remove: Some(0), max_bytes: 1 << 20 };
        let ehlo = Ehlo { id: Some(format!("m{number}")), ..Ehlo::default() };
        receive(
            &shell,
            number.into(),
            vec![PeerMessage::Message(Message::Ehlo(ehlo)), PeerMessage::Message(Message::Recv(recv))],
        );
        mover.send_soon(0, &mut 1);
        assert!(mover.outbox.borrow().is_empty());
        movers.push(mover);
        peers.push(peer);
    }
    let items = (1..=count).map(|oid| {
        let fid = Fid::new(0x2_0000_0401, oid, 0);
        ActionItem { fid, dfid: fid, cookie: oid.into(), ..item() }
    });
    shell.handle(Event::Lustre { items: items.collect() });
    let left = movers.iter().filter(|mover| !mover.outbox.borrow().is_empty()).count();
    assert_eq!(left, 4);
}

#[tokio::test]
async fn consecutive_completions_share_one_commit() {
    let shell = shell_with(Some(silent_store()));
    let (_, mut peer) = connect(&shell, 1).await;
    queue(&shell, 1);
    let (ehlo, recv, done) = mover_messages();
    let before = shell.inner.borrow().gate.last();
    let refusal = Reply::Error { command: "lock", status: 1, error: "no" };
    let other = Message::Done(Done { cookie: 2, dfid: item().fid, status: 0 });
    let messages = vec![
        PeerMessage::Message(ehlo),
        PeerMessage::Message(recv.clone()),
        PeerMessage::Message(done),
        PeerMessage::Message(other),
        PeerMessage::Refused(refusal),
        PeerMessage::Message(recv),
    ];
    assert_eq!(receive(&shell, 1, messages), None);
    // One commit for the assignment and one for the completions.
    assert_eq!(shell.inner.borrow().gate.last(), before + 2);
    shell.store_report(committer::Report::Done { upto: before + 2, failed: Vec::new() });
    let text = received(&mut peer);
    let places = ["queue", "ehlo", "hsm_action_list", "\"done\"", "\"done\"", "lock"];
    let mut rest = &text[..];
    for place in places {
        let at = rest.find(place).unwrap_or_else(|| panic!("{place} is missing or out of order: {text}"));
        rest = &rest[at + place.len()..];
    }
}

#[tokio::test]
async fn nothing_is_acknowledged_after_take_outputs() {
    let shell = shell_with(Some(silent_store()));
    let (peer, _) = connect(&shell, 1).await;
    let _outputs = shell.take_outputs();
    queue(&shell, 1);
    assert!(peer.outbox.borrow().is_empty());
}
