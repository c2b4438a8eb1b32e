//! Tests actions against a real manager and daemon, and the output for scripts and text browsers.

use std::process::Command;

use crate::support::site::PAGES;
use crate::support::{curl, wait};
use crate::{HOSTILE, PLAN, assert_contains};

#[test]
fn every_action_is_accepted_within_the_configured_role() {
    PLAN.run(|site| {
        let page = site.page;
        assert_contains(&page.wait_for_ha_states("groups", "running", 4), &["4 of 4 groups are running"]);
        page.wait_for_text("/hsm", "File too large");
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
            verbs.split(' ').for_each(|verb| {
                assert_contains(&page.get(&ha(&format!("{object}&do={verb}"))), &["\"success\":true"])
            });
        }
        for verb in ["reset", "confirm_off"] {
            assert_contains(&page.get(&ha(&format!("on=host&name=oss1&do={verb}"))), &["HTTP/2 409", "oss1"]);
        }
        let stop = ha("on=group&name=testfs0-OST0000&do=stop");
        assert_contains(&page.post(&stop, "seen=something+else"), &["have changed since the preview"]);
        for (role, action) in [("viewer", &stop), ("operator", &ha("on=host&name=oss1&do=fence"))] {
            let token = page.user(&format!("add other --token --role {role}"));
            assert_contains(
                &page.request(action, &["--oauth2-bearer", &token, "-d", "typed=oss1"]),
                &["HTTP/2 403", "This action requires the role"],
            );
        }
        assert!(
            site.cluster.lock().status().commands.is_empty(),
            "previews and rejected actions must not create a command"
        );

        let hsm = |rest: &str| page.post(&format!("/order?at={}&{rest}", site.daemon), "typed=testfs0");
        for (verb, shown) in [
            ("drain", "name=mover1&amp;do=undrain"),
            ("undrain", "name=mover1&amp;do=drain"),
            ("limit&value=777", ">777<"),
            ("limit&value=none", ""),
        ] {
            assert_contains(&hsm(&format!("on=mover&name=mover1&do={verb}")), &["\"success\":true"]);
            page.wait_for_text("/hsm", shown);
        }
        let fid = &site.failed.fids()[0];
        assert_contains(&hsm(&format!("on=request&name={fid}&do=cancel")), &["\"selected\":0"]);
        assert_contains(
            &page.get(&format!("/requests?name=testfs0&fid={fid}")),
            &["File too large", "</samp>, owner "],
        );
        let viewer = page.user("add other --token --role viewer");
        let for_viewer =
            page.request(&format!("/requests?name=testfs0&fid={fid}"), &["--oauth2-bearer", &viewer]);
        assert!(for_viewer.contains("File too large") && !for_viewer.contains("<samp>"), "{for_viewer}");
        for path in ["/hsm?name=testfs0", "/events?part=HSM"] {
            assert_contains(&page.wait_for_text(path, "<samp>"), &["</samp>, owner "]);
            let for_viewer = page.request(path, &["--oauth2-bearer", &viewer]);
            assert!(for_viewer.contains("File too large") && !for_viewer.contains("<samp>"), "{for_viewer}");
        }
        page.wait_for_text("/requests?name=testfs0&action=ARCHIVE&archive_id=1", "tag=climate");
        // The daemon is configured with `web operate`, so it rejects admin actions.
        assert_contains(
            &hsm("on=daemon&do=lock"),
            &["No changes were made", "is limited to the role operator"],
        );
        assert_contains(&hsm("on=failed&name=all&do=retry"), &["\"selected\":2"]);
        site.failed.wait_archived();

        site.cluster.lock().kill_manager();
        page.wait_for_alert("other", &format!("{} critical lost", site.manager));
        assert_contains(
            &page.get("/ha"),
            &["the HA manager is not responding", "Showing the last known state"],
        );
        assert_contains(&page.post(&stop, ""), &["No changes were made"]);
        site.cluster.lock().start_manager();
        let events = page.wait_for_text("/events.csv", &format!("{},cleared,", site.manager));
        assert_contains(&events, &["cleared,the HA manager is not responding"]);
    });
}

#[test]
fn untrusted_text_is_escaped_everywhere() {
    PLAN.run(|site| {
        let page = site.page;
        let encoded: String = form_urlencoded::byte_serialize(HOSTILE.as_bytes()).collect();
        page.wait_for_ha_states("groups", "running", 4);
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
            page.wait_for_text(path, escaped);
        }
        for (_, path) in PAGES {
            let text = page.get(path);
            assert!(
                text.starts_with("HTTP/2 200") && !text.contains("<script>") && !text.contains('\u{1b}'),
                "{text}"
            );
        }
        page.wait_for_all(
            "/events.csv?events=alert&part=HA",
            &[r#","'=1<script>alert(""x"")</script>'& [2J.77","#],
        );
        page.wait_for_text("/widget.csv?figure=read&only=scratch", "time,scratch read\n");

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
        assert_eq!(
            metrics("api"),
            "Forbidden. A certificate with the role server may only read the HSM lists.\n"
        );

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
        w3m.arg(page.url.replace("127.0.0.1", "localhost"));
        // Rates appear only after the second reading from the observers.
        wait("w3m to show scratch as healthy, with its space and throughput", || {
            let text = String::from_utf8_lossy(&w3m.output().unwrap().stdout).into_owned();
            let (scratch, _) = text.split_once("scratch")?.1.split_once("testfs0")?;
            ["healthy", "Space used", "GiB/s"].iter().all(|part| scratch.contains(part)).then_some(())
        });
    });
}
