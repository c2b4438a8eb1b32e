//! What people do, in a browser.

use crate::support::browser::{Browser, Input};
use crate::support::site::{PAGES, SLOW_OST, Site};
use crate::support::wait;
use crate::{HOSTILE, PLAN};

#[test]
fn a_night_on_call_with_the_mouse() {
    PLAN.run(|site| {
        let browser = a_night_on_call(site, Input::Mouse);
        browser.open("/heat?only=scratch");
        // The eighth row of ten.
        browser.point("[data-map]", [0.5, 0.75], None);
        browser.sees("#bubble", &format!("{SLOW_OST} ≈"));
        browser.point("[data-map]", [0.5, 0.75], Some(0.5));
        browser.sees("h1", SLOW_OST);
        browser.sees("footer", "Log out");
        wait("the value under the pointer", || {
            browser.point("[data-times]", [0.25, 0.5], None);
            browser.text("#bubble").contains("MiB/s written").then_some(())
        });
        browser.point("[data-times]", [0.25, 0.5], Some(0.5));
        browser.sees("main", "Zoom out");
        let length = browser
            .eval("(query => query.get('to') - query.get('from'))(new URLSearchParams(location.search))", "");
        assert!(length.as_u64().unwrap().abs_diff(900) <= 30, "{length} s are no quarter of an hour");

        browser.screen(380, 800, "dark");
        for (_, path) in PAGES {
            browser.open(path);
            let state = browser
                .eval("[document.documentElement.scrollWidth <= 380, document.scripts.length].join()", "");
            assert_eq!(state, "true,1", "{path} fits a phone, and has no script but ours");
        }
        browser.open("/jobs");
        browser.sees("#jobs", &HOSTILE.replace('\u{1b}', "␛"));
        browser.sees("#users th", "1041");
        browser.sees("#clients", "10.1.0.2@o2ib");
        browser.sees("#evictions", "testfs0-OST0001 oss1 1");
        assert_eq!(browser.complaints(), Vec::<harness::Value>::new());

        let page = rustix::process::Pid::from_raw(site.page.process.as_ref().unwrap().id() as i32).unwrap();
        rustix::process::kill_process(page, harness::Signal::KILL).unwrap();
        browser.sees("#offline", "Not live");
    });
}

#[test]
fn a_night_on_call_with_the_keyboard_alone() {
    PLAN.run(|site| drop(a_night_on_call(site, Input::Keyboard)));
}

fn a_night_on_call(site: &Site<'_>, input: Input) -> Browser {
    let browser = Browser::start(site.page, input);
    browser.log_in("operator", "/");
    assert_eq!(browser.eval("performance.getEntriesByType('navigation')[0].nextHopProtocol", ""), "h2");
    browser.sees("#systems", "scratch well");
    move_a_group(site, &browser);
    retry_a_request(site, &browser);
    let widget = build_a_widget(&browser);
    browser.press("Log out");

    browser.log_in("reader", &widget);
    browser.sees(".widget h2", "Written by server");
    browser.press("Heat-maps");
    browser.sees(".outlier", &format!("{SLOW_OST} stands out"));
    browser.press(SLOW_OST);
    browser.sees("dl", "Server oss12 Standby oss11");
    browser.press("High availability");
    browser.sees("#pacemaker", "ocf:lustre:Lustre started");
    assert_eq!(browser.text(".orders"), "", "a reader is offered no order");
    watch_a_failover(site, &browser);
    browser.press("Log out");

    browser.log_in("administrator", "/ha");
    browser.press("coordinatool-client ha power on oss2");
    browser.fill("typed", "oss2");
    browser.press("Confirm");
    browser.sees("#hosts", "oss2 connected");
    browser.press("Fence mds1");
    browser.fill("typed", "mds2");
    browser.press("Confirm");
    browser.sees("main", "Nothing was done");
    assert!(!site.cluster.lock().is_off("mds1"));
    browser.fill("typed", "mds1");
    browser.press("Confirm");
    wait("mds1 to be off", || site.cluster.lock().is_off("mds1").then_some(()));
    browser
}

fn move_a_group(site: &Site<'_>, browser: &Browser) {
    browser.press("High availability");
    assert!(!browser.text(".orders").contains("Fence"));
    browser.press("Move testfs0-MDT0000");
    browser.sees("#consequences", "mds2");
    assert!(site.cluster.lock().is_placed("testfs0-MDT0000", "mds1"));
    browser.fill("reason", "a <b>fan");
    browser.press("Confirm");
    browser.sees("#groups", "testfs0-MDT0000 running mds2 not at home");
    browser.sees("#commands", "a <b>fan");
    let history = site.cluster.lock().client(&["history", "testfs0-MDT0000"]);
    crate::has(&String::from_utf8_lossy(&history.stdout), &["a <b>fan (by operator (through web))"]);
}

fn retry_a_request(site: &Site<'_>, browser: &Browser) {
    browser.press("HSM");
    browser.sees("#requests", "File too large");
    browser.press(&format!("Retry [{}]", site.failed.fids()[0].trim_matches(['[', ']'])));
    browser.press("Confirm");
    site.failed.part(0..1).wait_archived();
    assert_eq!(site.failed.archived(), 1);
}

/// Returns its address.
fn build_a_widget(browser: &Browser) -> String {
    browser.press("Dashboard");
    browser.press("New widget");
    for (field, option) in [("figure", "Wr"), ("chart", "S"), ("by", "S")] {
        browser.choose(field, option);
    }
    browser.press("Show");
    browser.sees(".legend", "oss11");
    let address = browser.address();
    browser.press("Add to a dashboard…");
    browser.fill("name", "night");
    browser.press("Create");
    assert_eq!([browser.address(), browser.text(".widget h2")], ["/?dashboard=night", "Written by server"]);
    browser.press("Overview");
    browser.press("Edit");
    browser.press("Down");
    browser.sees(".widget h2", "Metadata operations Bandwidth");
    address
}

fn watch_a_failover(site: &Site<'_>, browser: &Browser) {
    browser.fill("pacemaker", "half typed");
    site.crash("oss2");
    browser.sees("#groups", "testfs0-OST0001 running oss1 not at home");
    browser.sees("#failovers", "oss2 → oss1 lost");
    assert_eq!(browser.eval("document.activeElement.value", ""), "half typed", "without a reload");
}
