//! Orders against a real manager and a real daemon, and what scripts and text browsers get.

use std::process::Command;

use crate::support::site::PAGES;
use crate::support::{curl, wait};
use crate::{HOSTILE, PLAN, between, has};

#[test]
fn every_order_is_understood_and_goes_no_further_than_the_ceiling() {
    PLAN.run(|site| {
        let page = site.page;
        page.shows("/ha", "4 of 4 groups run");
        page.shows("/hsm", "File too large");
        let ha = |rest: &str| format!("/order?at={}&{rest}", site.manager);
        for (object, verbs) in [
            (
                "on=group&name=testfs0-OST0000",
                "move move&value=oss2 start stop manage unmanage maintenance clear",
            ),
            ("on=resource&name=testfs0-OST0000", "start stop clear"),
            (
                "on=host&name=oss1",
                "failback deactivate activate maintenance clear power power&value=off fence&value=force",
            ),
            ("on=cluster", "maintenance clear reload takeover clear_events"),
        ] {
            verbs
                .split(' ')
                .for_each(|verb| has(&page.get(&ha(&format!("{object}&do={verb}"))), &["\"success\":true"]));
        }
        for verb in ["reset", "confirm_off"] {
            has(&page.get(&ha(&format!("on=host&name=oss1&do={verb}"))), &["HTTP/2 409", "oss1"]);
        }
        let stop = ha("on=group&name=testfs0-OST0000&do=stop");
        has(&page.post(&stop, "seen=something+else"), &["has changed since you looked"]);
        for (role, order) in [("reader", &stop), ("operator", &ha("on=host&name=oss1&do=fence"))] {
            let token = page.user(&format!("add other --token --role {role}"));
            has(
                &page.ask(order, &["--oauth2-bearer", &token, "-d", "typed=oss1"]),
                &["HTTP/2 403", "needs the role"],
            );
        }
        assert!(site.cluster.lock().status().commands.is_empty(), "none of this has done anything");

        let hsm = |rest: &str| page.post(&format!("/order?at={}&{rest}", site.daemon), "typed=testfs0");
        for (verb, shown) in [
            ("drain", "Undrain mover1"),
            ("undrain", "Drain mover1"),
            ("limit&value=777", ">777<"),
            ("limit&value=none", ""),
        ] {
            has(&hsm(&format!("on=mover&name=mover1&do={verb}")), &["\"success\":true"]);
            page.shows("/hsm", shown);
        }
        let fid = &site.failed.fids()[0];
        has(&hsm(&format!("on=request&name={fid}&do=cancel")), &["\"selected\":0"]);
        has(&page.get(&format!("/requests?name=testfs0&fid={fid}")), &["File too large"]);
        page.shows("/requests?name=testfs0&action=ARCHIVE&archive_id=1", "tag=climate");
        // The daemon has `web operate`.
        has(&hsm("on=daemon&do=lock"), &["Nothing was done", "may only operate"]);
        has(&hsm("on=failed&name=all&do=retry"), &["\"selected\":2"]);
        site.failed.wait_archived();

        site.cluster.lock().kill_manager();
        has(&page.shows("/ha", "the manager does not answer"), &["This is what was known last"]);
        has(&page.post(&stop, ""), &["Nothing was done"]);
        site.cluster.lock().start_manager();
        page.shows("/events.csv", "cleared,the manager does not answer");
    });
}

#[test]
fn text_stays_text_everywhere() {
    PLAN.run(|site| {
        let page = site.page;
        let encoded: String = form_urlencoded::byte_serialize(HOSTILE.as_bytes()).collect();
        page.shows("/ha", "4 of 4 groups run");
        page.post(&format!("/order?at={}&on=cluster&do=clear", site.manager), &format!("reason={encoded}"));
        let escaped = "=1&lt;script&gt;alert(&quot;x&quot;)&lt;/script&gt;'&amp;";
        for path in [
            "/ha",
            "/events",
            "/hsm",
            "/jobs",
            &format!("/widget?only={encoded}"),
            &format!("/servers?servers={encoded}"),
        ] {
            page.shows(path, escaped);
        }
        for (_, path) in PAGES {
            let text = page.get(path);
            assert!(
                text.starts_with("HTTP/2 200") && !text.contains("<script>") && !text.contains('\u{1b}'),
                "{text}"
            );
        }
        has(
            &page.get("/events.csv?events=alert&part=HA"),
            &[r#","'=1<script>alert(""x"")</script>'& [2J.77","#],
        );
        has(&page.get("/widget.csv?figure=read&only=scratch"), &["time,scratch read\n"]);

        let observer = site.manager.replace(":5126", ":32221");
        let metrics = |who: &str| {
            let [certificate, key] = ["crt", "key"].map(|kind| format!("{who}.{kind}"));
            let mut curl = curl();
            curl.current_dir(page.directory.join("ca")).args([
                "--cacert",
                "ca.crt",
                "--cert",
                &certificate,
                "--key",
                &key,
            ]);
            String::from_utf8(
                curl.args(["--connect-to", &format!("::{observer}"), "https://mds1/metrics"])
                    .output()
                    .unwrap()
                    .stdout,
            )
            .unwrap()
        };
        wait("the job's metrics", || metrics("web").find(r#"jobid="=1<script>alert(\"x\")</script>'&"#));
        assert_eq!(metrics("api"), "", "a certificate of another role");

        let mut w3m = Command::new("w3m");
        w3m.env("HOME", page.directory.path()).args([
            "-dump",
            "-cols",
            "200",
            "-no-proxy",
            "-header",
            &format!("Authorization: Bearer {}", page.token),
        ]);
        w3m.arg("-o").arg(format!("ssl_ca_file={}/tls/ca.crt", page.state().display()));
        let text = String::from_utf8_lossy(
            &w3m.arg(page.url.replace("127.0.0.1", "localhost")).output().unwrap().stdout,
        )
        .into_owned();
        has(between(&text, "scratch", "testfs0"), &["well", "Space", "GiB/s"]);
    });
}
