//! Tests an administrator's typical workflows in a browser.

use crate::support::browser::{Browser, Input};
use crate::support::site::{SLOW_OST, Site};
use crate::support::wait;
use crate::{HOSTILE, PLAN};

#[test]
fn on_call_workflow_works_with_the_mouse() {
    PLAN.run(|site| {
        let browser = run_on_call_workflow(site, Input::Mouse);
        browser.open("/heat?only=scratch");
        // Point at the eighth of ten rows.
        browser.point("[data-map]", [0.5, 0.75], None);
        browser.wait_for_text("#bubble", &format!("{SLOW_OST} ≈"));
        browser.point("[data-map]", [0.5, 0.75], Some(0.5));
        browser.wait_for_text("h1", SLOW_OST);
        browser.wait_for_text("footer", "Log out");
        let tooltip = wait("the chart tooltip", || {
            browser.point("[data-times]", [0.25, 0.5], None);
            Some(browser.text("#bubble")).filter(|text| text.contains("MiB/s"))
        });
        crate::assert_contains(&tooltip, &["MiB/s write throughput"]);
        browser.point("[data-times]", [0.25, 0.5], Some(0.5));
        wait("the selected range", || browser.address().contains("from=").then_some(()));
        browser.wait_for_text(".causes", "Client 10.1.0.");
        browser.assert_text("main", "Zoom out");
        let length = browser
            .eval("(query => query.get('to') - query.get('from'))(new URLSearchParams(location.search))", "");
        assert!(
            length.as_u64().unwrap().abs_diff(900) <= 30,
            "the selected range is {length} s, not 15 minutes"
        );

        browser.open("/jobs");
        browser.wait_for_text("#jobs", &HOSTILE.replace('\u{1b}', "␛"));
        browser.wait_for_text("#users th", "1041");
        browser.wait_for_text("#clients", "10.1.0.2@o2ib");
        browser.wait_for_text("#evictions", "testfs0-OST0001 oss1 1");
        assert_eq!(browser.console_errors(), Vec::<harness::Value>::new());

        let page = rustix::process::Pid::from_raw(site.page.process.as_ref().unwrap().id() as i32).unwrap();
        rustix::process::kill_process(page, harness::Signal::KILL).unwrap();
        browser.wait_for_element(r#"//*[@id="offline"][normalize-space()]"#);
        browser.assert_text("#offline", "Live updates interrupted");
        assert_eq!(browser.accessibility_problems(), [""; 0], "an outdated page must stay readable");
    });
}

#[test]
fn on_call_workflow_works_with_only_the_keyboard() {
    PLAN.run(|site| drop(run_on_call_workflow(site, Input::Keyboard)));
}

fn run_on_call_workflow(site: &Site<'_>, input: Input) -> Browser {
    let browser = Browser::start(site.page, input);
    browser.log_in("operator", "/");
    assert_eq!(browser.eval("performance.getEntriesByType('navigation')[0].nextHopProtocol", ""), "h2");
    browser.wait_for_text("#systems", "scratch healthy");
    move_a_group(site, &browser);
    retry_a_request(site, &browser);
    let widget = build_a_widget(&browser);
    browser.press("Log out");

    browser.log_in("viewer", &widget);
    browser.assert_text(".widget h2", "Write throughput by server");
    browser.press("Heat maps");
    browser.wait_for_text(".outlier", SLOW_OST);
    browser.assert_text(".outlier", &format!("{SLOW_OST} is an outlier"));
    browser.press(SLOW_OST);
    browser.wait_for_text("dl", "Server oss12 Failover servers oss11");
    browser.press("High availability");
    browser.wait_for_text("#pacemaker", "ocf:lustre:Lustre started");
    assert_eq!(browser.text(".actions"), "", "a viewer must not see action buttons");
    watch_a_failover(site, &browser);
    browser.press("Log out");

    browser.log_in("admin", "/ha");
    browser.press("Run ctool ha power on oss2");
    browser.fill("typed", "oss2");
    browser.press("Confirm");
    browser.wait_for_text("#hosts", "oss2 connected");
    browser.press("Fence mds1");
    browser.fill("typed", "mds2");
    browser.press("Confirm");
    browser.assert_text("main", "No changes were made");
    assert!(!site.cluster.lock().is_off("mds1"));
    browser.fill("typed", "mds1");
    browser.press("Confirm");
    wait("mds1 to be off", || site.cluster.lock().is_off("mds1").then_some(()));
    browser
}

fn move_a_group(site: &Site<'_>, browser: &Browser) {
    browser.press("High availability");
    assert!(!browser.text(".actions").contains("Fence"));
    browser.press("Move testfs0-MDT0000");
    browser.wait_for_text("#consequences", "mds2");
    assert!(site.cluster.lock().is_placed("testfs0-MDT0000", "mds1"));
    browser.fill("reason", "a <b>fan");
    browser.press("Confirm");
    browser.wait_for_text("#groups", "testfs0-MDT0000 running mds2");
    browser.assert_text("#groups", "testfs0-MDT0000 running mds2 not on home host");
    browser.wait_for_text("#commands", "a <b>fan");
    let history = site.cluster.lock().client(&["history", "testfs0-MDT0000"]);
    crate::assert_contains(
        &String::from_utf8_lossy(&history.stdout),
        &["a <b>fan (by operator (through web))"],
    );
}

fn retry_a_request(site: &Site<'_>, browser: &Browser) {
    browser.press("HSM");
    browser.wait_for_text("#requests", "File too large");
    browser.press(&format!("Retry [{}]", site.failed.fids()[0].trim_matches(['[', ']'])));
    browser.press("Confirm");
    site.failed.part(0..1).wait_archived();
    assert_eq!(site.failed.archived(), 1);
}

/// Builds a widget, adds it to a new dashboard and returns the widget's URL.
fn build_a_widget(browser: &Browser) -> String {
    browser.press("Dashboard");
    browser.press("New widget");
    for (field, option) in [("figure", "Wr"), ("chart", "S"), ("by", "S")] {
        browser.choose(field, option);
    }
    browser.press("Show");
    browser.wait_for_text(".legend", "oss11");
    let address = browser.address();
    browser.press_element(r#"//main//a[starts-with(@href, "/dashboard?do=add")]"#);
    browser.fill("name", "night");
    browser.press("Create");
    assert_eq!(
        [browser.address(), browser.text(".widget h2")],
        ["/?dashboard=night", "Write throughput by server"]
    );
    browser.press("Overview");
    browser.press("Edit");
    browser.press("Move down");
    browser.wait_for_text(".widget h2", "Metadata operations Throughput");
    address
}

fn watch_a_failover(site: &Site<'_>, browser: &Browser) {
    browser.fill("pacemaker", "half typed");
    site.crash("oss2");
    browser.wait_for_text("#groups", "testfs0-OST0001 running oss1");
    browser.assert_text("#groups", "testfs0-OST0001 running oss1 not on home host");
    browser.wait_for_text("#failovers", "oss2 → oss1");
    browser.assert_text("#failovers", "oss2 → oss1 oss2 stopped responding");
    assert_eq!(
        browser.eval("document.activeElement.value", ""),
        "half typed",
        "a live update must preserve typed text"
    );
}
