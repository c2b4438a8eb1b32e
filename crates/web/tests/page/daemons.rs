//! Tests a file system with an active HSM daemon and a standby.

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::{FailoverGroup, Redis, Settings, Testbed};

use crate::assert_contains;
use crate::support::page::WebUi;

#[test]
fn the_web_ui_follows_the_active_daemon() {
    let mut page = WebUi::new();
    let bed = Testbed::start("web-failover");
    let redis = Redis::start(&bed);
    let mut group = FailoverGroup::local(&bed, 2);
    let tls = page.directory.join("ca");
    let authority = Authority::create(&tls, "test").unwrap();
    authority.issue(&Request::new("web", Role::Web)).unwrap();
    for node in 0..2 {
        let address = group.address(node).ip();
        let name = format!("hsm{node}");
        authority.issue(&Request { addresses: vec![address], ..Request::new(&name, Role::Server) }).unwrap();
        let tls = tls.display();
        let settings =
            Settings::new().line(format!("redis_host {}", redis.host())).line("web operator").line(format!(
                "api_listen {address}:5125\ntls_ca {tls}/ca.crt\ntls_cert {tls}/{name}.crt\n\
             tls_key {tls}/{name}.key"
            ));
        group.configure_daemon(node, &settings);
    }
    group.start();
    let [first, second] = [0, 1].map(|node| group.name(node));

    page.start(&format!("hsm: {second}\ncertificate: ca/web.crt"));
    page.wait_for_alert("hsm_daemon_down", "");
    assert_contains(&page.get("/alerts"), &["join all daemons of the file system with +"]);
    assert_contains(&page.get("/data"), &["HTTP/2 200", "policy: HOST"]);

    let viewer = page.user("add watcher --token --role viewer");
    let operator = page.user("add helper --token --role operator");
    page.start(&format!("hsm: {second}+{first}\ncertificate: ca/web.crt"));
    let shown = page.wait_for_text("/hsm", &format!("do=switchover&amp;value={second}\""));
    assert_contains(&shown, &[&format!("Switch over to {second}")]);
    let for_viewer = page.request("/hsm", &["--oauth2-bearer", &viewer]);
    assert!(for_viewer.contains(&second) && !for_viewer.contains("do=switchover"), "{for_viewer}");
    let switchover = format!("/order?at={second}:5125&on=daemon&do=switchover&value={second}");
    let post = |token: &str| page.request(&switchover, &["--oauth2-bearer", token, "-d", "reason=test"]);
    assert_contains(&post(&viewer), &["HTTP/2 403"]);
    assert_contains(&post(&operator), &["HTTP/2 200", &format!(r#""to":"{second}""#)]);
    page.wait_for_text("/hsm", &format!("do=switchover&amp;value={first}\""));
    page.wait_for_text("/events.csv", ",takeover,");
    assert_contains(&page.get("/events"), &[&format!("{second} is the active daemon instead of {first}")]);

    group.process(1).kill();
    page.wait_for_alert("other", "no_standby");
    let shown = page.wait_for_text("/hsm", "unhealthy");
    assert_contains(&shown, &["no healthy standby is left"]);
    assert!(!shown.contains("do=switchover"), "{shown}");
}
