//! Tests a cluster with several managers.

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::ha::{Cluster, Etcd, Shape};

use crate::support::page::WebUi;

#[test]
fn the_web_ui_follows_the_leader() {
    let mut page = WebUi::new();
    let mut cluster = Cluster::new(Shape::pair().set("web", "operate"));
    let tls = page.directory.join("ca");
    let address = cluster.address().to_owned();
    let authority = Authority::create(&tls, "test").unwrap();
    authority.issue(&Request::new("web", Role::Web)).unwrap();
    authority
        .issue(&Request { addresses: vec![address.parse().unwrap()], ..Request::new("api", Role::Server) })
        .unwrap();
    let mut etcd = Etcd::new(cluster.directory(), &address, 1);
    etcd.start();
    cluster.use_etcd(&etcd.urls());
    cluster.start_agents();
    let [first, second] = [5126, 5127].map(|port| format!("{address}:{port}"));
    for (name, api) in [("old", &second), ("manager", &first)] {
        cluster.join_manager(
            name,
            &["--advertise", name, "--api-listen", api, "--tls-dir", tls.to_str().unwrap()],
        );
    }
    page.start(&format!("ha: {first}+{second}\ncertificate: ca/web.crt"));
    page.wait_for_text("/ha", "old is the leader. manager is on standby.");
    page.post(&format!("/order?at={first}&on=cluster&do=clear"), "reason=first");
    assert_eq!(cluster.wait_event("clear", "cluster"), "first");

    cluster.manager("old").kill();
    page.wait_for_text("/ha", "manager is the leader.");
}
