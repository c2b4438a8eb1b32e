//! Checks every type of page with axe-core, and that its controls fit on a phone screen.

use crate::support::browser::{Browser, Input};
use crate::support::site::PAGES;
use crate::{PLAN, between};

#[test]
fn no_page_has_a_serious_accessibility_problem() {
    PLAN.run(|site| {
        crate::support::disks::add_file_system_and_free_disks(&site.cluster.lock());
        let browser = Browser::start(site.page, Input::Mouse);
        browser.open("/login");
        let mut problems = browser.accessibility_problems();
        browser.log_in("admin", "/");
        // A failover puts alerts, events and all status colors on the pages.
        site.page.wait_for_text("/server?name=oss2", "OST0001");
        site.crash("oss2");
        site.page.wait_for_text("/ha", "oss2 → oss1");
        // The file systems `testfs0` and `home` have four groups each.
        site.page.wait_for_ha_states("groups", "running", 8);
        site.page.wait_for_text("/data", " id=\"age\"");
        let mut check = |path: &str| {
            browser.open(path);
            problems.extend(browser.accessibility_problems());
        };
        for (list, link) in [
            ("/alerts", "/alert?key="),
            ("/incidents", "/incident?id="),
            ("/incidents", "/incident/silence?"),
        ] {
            check(&format!(
                "{link}{}",
                between(&site.page.wait_for_text(list, link), link, "\"").replace("&amp;", "&")
            ));
        }
        let others = [
            "/accounts",
            "/account?name=viewer",
            "/password",
            "/search?find=oss",
            "/dashboard?name=Overview",
            "/forget?name=testfs0-OST0001",
            "/requests?name=testfs0",
            "/heat?from=yesterday",
            "/missing",
            &format!("/heat?to={}", coordinatool_web::time::now()),
            &format!("/order?at={}&on=host&name=mds2&do=fence", site.manager),
        ];
        PAGES.into_iter().map(|(_, path)| path).chain(others).for_each(check);
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    });
}
