//! Authentication and limits. Some tests use the protocol directly, to send what `ctool` never would.

use std::ffi::OsStr;
use std::fs;
use std::io::Read;
use std::net::TcpStream;

use coordinatool_tls::pki::Authority;
use coordinatool_user_access::client::{Address, receive};
use coordinatool_user_access::protocol::{FrameType, RefusalKind, Service, credential_payload, write_frame};
use harness::{Control, Munge, Process, Signal, Testbed, Value, json};

use super::{ALICE, BOB, LoginNode, ROOT, Site, start_bed};

/// Sends `request` with the credential that `credential` returns for the right payload. Returns the exit code
/// and the output.
fn send(
    bed: &Testbed,
    service: Service,
    request: &Value,
    credential: impl FnOnce(&[u8]) -> Vec<u8>,
) -> Result<(u8, String), RefusalKind> {
    let host = (bed.address().ip().into(), service.default_port());
    let address =
        Address { service, hosts: Vec::new(), authority: bed.directory().join("ca.crt"), fsname: None };
    let request = request.to_string().into_bytes();

    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut stream = address.connect(&host).await.unwrap();
        let credential = credential(&credential_payload(stream.get_ref().1, &request).unwrap());
        write_frame(&mut stream, FrameType::Request, &request).await.unwrap();
        write_frame(&mut stream, FrameType::Credential, &credential).await.unwrap();

        let mut output = String::new();
        let result = receive(&mut stream, &mut |_, bytes| output += &String::from_utf8_lossy(bytes)).await;
        Ok((result.unwrap().map_err(|refusal| refusal.kind)?, output))
    })
}

fn send_as(
    bed: &Testbed,
    munge: &Munge,
    uid: u32,
    service: Service,
    request: &Value,
) -> Result<(u8, String), RefusalKind> {
    send(bed, service, request, |payload| munge.credential(Some(uid), payload))
}

fn file_request(verb: &str, paths: &[&str]) -> Value {
    let paths: Vec<&[u8]> = paths.iter().map(|path| path.as_bytes()).collect();
    json!({"version": 1, "service": "hsm", "command": {"verb": verb, "paths": paths}})
}

fn find_request(mount: &str, path: &str) -> Value {
    let search =
        json!({"path": OsStr::new(path), "deleted": false, "purge": false, "common": {"json": false}});
    let verb = json!({"find": {"long": false, "null": false, "search": search}});
    json!({"version": 1, "service": "policy", "command": {"mount": OsStr::new(mount), "verb": verb}})
}

#[test]
fn a_credential_is_good_for_one_request_of_one_ordinary_user() {
    let Some((bed, munge)) = start_bed("users-credentials") else { return };
    let mut node = LoginNode::start(&bed, &munge, "");
    for log in [node.site._daemon.log(), node.site.engine.process().log()] {
        assert!(log.contains("event=\"user_listen\""));
    }

    for (service, request) in
        [(Service::Hsm, file_request("explain", &[])), (Service::Policy, find_request("/m", "/m"))]
    {
        let mut payload = Vec::new();
        let mut used = Vec::new();
        let first = send(&bed, service, &request, |right| {
            payload = right.to_vec();
            used = munge.credential(Some(ALICE), right);
            used.clone()
        });
        assert_eq!(first.unwrap().0, 0);

        let of_other_connection = munge.credential(Some(ALICE), &payload);
        for credential in
            [used, of_other_connection, munge.credential(Some(ALICE), b""), b"MUNGE:x:".to_vec(), Vec::new()]
        {
            assert!(send(&bed, service, &request, |_| credential).is_err());
        }
        assert_eq!(send_as(&bed, &munge, ROOT, service, &request), Err(RefusalKind::Unauthenticated));
        assert!(!matches!(send_as(&bed, &munge, 3_000_000, service, &request), Ok((0, _))));

        for (field, value) in [("version", json!(2)), ("fsname", json!("other")), ("command", json!("pause"))]
        {
            let mut invalid = request.clone();
            invalid[field] = value;
            assert_eq!(send_as(&bed, &munge, ALICE, service, &invalid), Err(RefusalKind::InvalidRequest));
        }
    }
    let misdirected = send_as(&bed, &munge, ALICE, Service::Policy, &file_request("explain", &[]));
    assert_eq!(misdirected, Err(RefusalKind::InvalidRequest));
}

#[test]
fn the_services_trust_no_path_from_the_client() {
    let Some((bed, munge)) = start_bed("users-paths") else { return };
    let node = LoginNode::start(&bed, &munge, "");
    node.create(
        BOB,
        &[("bob/closed/", 0o700), ("bob/closed/open/", 0o755), ("bob/closed/open/secret", 0o666)],
    );
    std::os::unix::fs::symlink("../bob/closed/open", node.site.path("alice/link")).unwrap();
    node.site.run("policy scan --wait --timeout 2m", 0);

    let by_fid = format!(".lustre/fid/{}", node.site.fid("bob/closed/open"));
    let absolute = node.site.path("bob/closed/open").display().to_string();
    for directory in
        ["bob/closed/open", "alice/link", "alice/../bob/closed/open", "alice\0", &by_fid, &absolute]
    {
        let paths = ["secret", "absent"].map(|name| format!("{directory}/{name}"));
        let request = file_request("explain", &[&paths[0], &paths[1]]);
        let results: Value = send_as(&bed, &munge, ALICE, Service::Hsm, &request).unwrap().1.parse().unwrap();
        assert!(results[0]["Err"].is_string() && results[0] == results[1], "{directory}: {results}");

        for (mount, path) in
            [("/m", format!("/m/{directory}/")), ("", directory.to_owned()), (&absolute, absolute.clone())]
        {
            let (_, output) =
                send_as(&bed, &munge, ALICE, Service::Policy, &find_request(mount, &path)).unwrap();
            assert!(!output.contains("secret"), "{path}: {output}");
        }
    }
    let too_many = file_request("explain", &["a"; 101]);
    assert_eq!(send_as(&bed, &munge, ALICE, Service::Hsm, &too_many), Err(RefusalKind::InvalidRequest));
}

#[test]
fn access_is_off_until_it_is_configured() {
    let Some((bed, munge)) = start_bed("users-off") else { return };
    let site = Site::start(&bed, "");
    for service in [Service::Hsm, Service::Policy] {
        assert!(TcpStream::connect((bed.address().ip(), service.default_port())).is_err());
    }

    let node = LoginNode { site, munge_socket: munge.socket().to_owned() };
    fs::write(bed.directory().join("login.conf"), "api_socket none\n").unwrap();
    node.run(ALICE, "file explain file", 1);
    fs::write(bed.directory().join("login.conf"), "user_service /scratch\n").unwrap();
    node.run(ALICE, "find", 1);
}

#[test]
fn a_command_fails_without_munged_or_with_a_foreign_service() {
    let Some((bed, mut munge)) = start_bed("users-munged") else { return };
    let node = LoginNode::start(&bed, &munge, "");

    let foreign = bed.directory().join("foreign");
    Authority::create(&foreign, "foreign").unwrap();
    fs::copy(foreign.join("ca.crt"), bed.directory().join("foreign.crt")).unwrap();
    let mut command = node.command(ALICE, "find");
    let output = command.env("COORDINATOOL_TLS_CA", bed.directory().join("foreign.crt")).output().unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));

    let request = find_request("/m", "/m");
    let result = send(&bed, Service::Policy, &request, |payload| {
        let credential = munge.credential(Some(ALICE), payload);
        munge.process.freeze();
        credential
    });
    assert_eq!(result, Err(RefusalKind::Unavailable));
    node.run(ALICE, "find", 1);
    munge.process.signal(Signal::CONT);
    node.run(ALICE, "find", 0);
    munge.process.kill();
    node.run(ALICE, "find", 1);
    node.site.run("policy status", 0);
}

#[test]
fn idle_connections_and_hung_commands_of_one_user_lock_nobody_out() {
    let Some((bed, munge)) = start_bed("users-limits") else { return };
    let node = LoginNode::start(&bed, &munge, "");

    let mut idle: Vec<TcpStream> =
        (0..300).map(|_| TcpStream::connect((bed.address().ip(), 5131)).unwrap()).collect();
    node.run(BOB, "find", 0);
    idle[0].set_nonblocking(true).unwrap();
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest connection has given way");

    // Commands hang while an MDT is stopped.
    bed.lustre().client().command(&Control::StopMdt { index: 0 }, &[]).unwrap();
    let start = |user| Process::spawn("find", node.command(user, "find"), &bed.log_path("find"));
    let of_alice = [start(ALICE), start(ALICE)];
    bed.wait("both commands of Alice run", || node.running_commands() == 2);
    assert_eq!(
        send_as(&bed, &munge, ALICE, Service::Policy, &find_request("/m", "/m")),
        Err(RefusalKind::Busy)
    );
    let mut of_bob = start(BOB);
    bed.wait("the command of Bob runs too", || node.running_commands() == 3);
    assert_eq!(node.site.engine.get("/api/v1/policy/status").code, 200);

    drop(of_alice);
    bed.wait("the commands without a client are killed", || node.running_commands() == 1);
    bed.lustre().client().command(&Control::StartMdt { index: 0 }, &[]).unwrap();
    assert!(bed.wait_for("the command of Bob ends", || of_bob.status()).success());
    node.run(ALICE, "find", 0);
}
