//! How movers find the active daemon.

use coordinatool_tls::pki::authority::Request as CertificateRequest;
use coordinatool_tls::pki::{Authority, Role};
use harness::{FailoverGroup, FileSet, Gate, MoverSettings, Peer, Redis, Request, Testbed, json};

use super::{
    A, B, MOVER_MOUNT, RUNNING_PER_MOVER, check_archived_once, received, settings, start_pair, wait_archives,
};

/// The mover knows only the address of B, and uses the C version's messages.
#[test]
fn a_c_mover_works_through_a_standby_and_claims_its_request_from_the_successor() {
    let bed = Testbed::start("fo-c-mover");
    let redis = Redis::start(&bed);
    let mut group = start_pair(&bed, &settings(&redis));
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::default());
    wait_archives(&bed, &group, A, 2, 0);
    let receive_one = |mover: &mut Peer| {
        mover.ask_for_work(1);
        let reply = mover.receive();
        let [item] = &reply["hsm_action_list"]["list"].as_array().unwrap()[..] else { panic!("{reply}") };
        item.clone()
    };
    let mut mover = Peer::connect(group.address(B)).unwrap();
    mover.ehlo("c_mover");
    let running = receive_one(&mut mover);
    wait_archives(&bed, &group, A, 1, 1);

    // The connection to a hung daemon stays open, so B must close it.
    group.process(A).freeze();
    assert!(mover.is_closed());
    let mut mover = Peer::connect(group.address(B)).unwrap();
    let ehlo = json!({"command": "ehlo", "fsname": "testfs0", "id": "c_mover", "hai_list": [running]});
    assert_eq!(mover.ask(&ehlo), json!({"command": "ehlo"}));
    wait_archives(&bed, &group, B, 1, 1);
    mover.done(&running, 0);
    assert_eq!(mover.receive(), json!({"command": "done"}));
    assert_ne!(receive_one(&mut mover)["hai_fid"], running["hai_fid"]);
}

#[test]
fn tls_movers_find_the_active_daemon_in_their_host_list() {
    let bed = Testbed::start("fo-tls");
    let redis = Redis::start(&bed);
    let directory = bed.directory().join("tls");
    let authority = Authority::create(&directory, "lustre").unwrap();
    let mut group = FailoverGroup::local(&bed, 2);
    let settings = settings(&redis)
        .line("tls on")
        .line("plain_role read_only")
        .line(format!("tls_ca {}", directory.join("ca.crt").display()));
    let with_certificate = |request: &CertificateRequest| {
        let paths = authority.issue(request).unwrap();
        let certificate = format!("tls_cert {}", paths.certificate.display());
        settings.clone().line(certificate).line(format!("tls_key {}", paths.key.display()))
    };
    group.configure(&with_certificate(&CertificateRequest::new("m0", Role::Mover)));
    for node in [A, B] {
        let name = format!("hsm{node}");
        let addresses = vec![group.address(node).ip()];
        let request = CertificateRequest { addresses, ..CertificateRequest::new(&name, Role::Server) };
        group.configure_daemon(node, &with_certificate(&request));
    }
    group.start();
    // The mover's first host is then a standby.
    group.switch_over(A, B);
    let gate = Gate::closed_for_all(&bed, "copies");
    let mover = MoverSettings::new(&bed, "m0", MOVER_MOUNT).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..10);
    files.archive(&Request::default());
    wait_archives(&bed, &group, B, files.len() - RUNNING_PER_MOVER, RUNNING_PER_MOVER);
    bed.wait("the mover is copying", || received(&[&mover], "ARCHIVE").len() == RUNNING_PER_MOVER);

    group.process(B).freeze();
    gate.open();
    check_archived_once(&files, &[&mover]);
}
