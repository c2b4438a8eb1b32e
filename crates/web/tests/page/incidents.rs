//! Checks in a browser that the dashboard names the cause of each demo incident in time, and that one click
//! shows the evidence. The observers use their default periods. Four incidents are played at once, which also
//! checks that unrelated incidents stay apart. `ctool status` and Prometheus must have the same alerts.

use std::time::Instant;

use crate::PLAN;
use crate::one_verdict::Monitors;
use crate::support::browser::{Browser, Input};
use crate::support::incidents::Incident;
use crate::support::site::{Plan, Site};
use crate::support::wait;

const DEFAULT_PERIODS: Plan = Plan { short_periods: false, ..PLAN };

#[test]
fn the_dashboard_names_the_causes_of_slowdowns() {
    DEFAULT_PERIODS.run(|site| {
        let browser = play(
            site,
            [Incident::SlowOst, Incident::MetadataStorm, Incident::FailingDisk, Incident::ArchiveFull],
        );
        site.page.wait_for_alert("target_slow", "scratch-OST0005");
        browser.open("/");
        browser.assert_text("#incidents", "Likely effect on scratch-OST0005: target is slow");
    });
}

#[test]
fn the_dashboard_names_the_causes_of_outages() {
    DEFAULT_PERIODS.run(|site| {
        let browser = play(
            site,
            [Incident::ServerCrash, Incident::StalledOst, Incident::FullOst, Incident::SilentObserver],
        );
        assert!(
            browser.text("#incidents li:first-child").contains("scratch-OST0003"),
            "a stall has the highest impact"
        );

        browser.wait_for_text(".bars tr:first-child", "scratch-OST0009");
        wait("the end of the recovery", || {
            let status = site.page.site_status();
            let target = status["targets"].as_array()?.iter().find(|one| one["name"] == "testfs0-MDT0001")?;
            (target["server"] == "mds1" && target["recovering"] == false).then_some(())
        });
        browser.open("/");
        browser.assert_text("#incidents", "testfs0-MDT0001 is serving clients on mds1");
        browser.press_in(&Incident::ServerCrash.entry(), "Acknowledge…");
        browser.press("Acknowledge");
        let status = site.page.site_status();
        let alerts = status["alerts"].as_array().unwrap();
        let acknowledged = alerts.iter().filter(|alert| alert["silence"]["by"] == "operator");
        let mut faults: Vec<_> = acknowledged.map(|alert| alert["fault"].as_str().unwrap()).collect();
        faults.sort_unstable();
        assert_eq!(faults, ["host_state", "no_failover_host", "observer_silent", "server_down"]);
        site.page.wait_for_all("/ha", &["detection <b>", "recovery <b>"]);
    });
}

/// Plays the incidents and checks each one. Returns a browser that shows the dashboard.
fn play(site: &Site<'_>, incidents: [Incident; 4]) -> Browser {
    let monitors = Monitors::start(site);
    let browser = Browser::start(site.page, Input::Mouse);
    browser.log_in("operator", "/");
    browser.wait_for_text("#systems", "scratch healthy");
    site.wait_for_rates();
    let started = Instant::now();
    incidents.iter().for_each(|incident| incident.start(site));
    let mut pending = incidents.to_vec();
    while let Some(limit) = pending.iter().map(|incident| incident.time_limit()).min() {
        let shown = harness::poll(limit.saturating_sub(started.elapsed()), || {
            pending.iter().position(|incident| incident.is_diagnosed(site) && browser.has(&incident.entry()))
        });
        let Some(shown) = shown else {
            panic!("{pending:?} not shown in time: {}", browser.text("#incidents"))
        };
        let incident = pending.remove(shown);
        println!("{incident:?} was named after {} s", started.elapsed().as_secs());

        // The live update with the latest facts may not have arrived yet.
        browser.open("/");
        assert!(browser.has(&incident.entry_with_cause()), "{incident:?}: {}", browser.text("#incidents"));
    }
    for incident in incidents {
        browser.press_in(&incident.entry(), "Evidence");
        for (selector, text) in evidence(incident) {
            browser.wait_for_text(selector, text);
        }
        wait("a mark on the charts", || {
            browser.has(r#"//div[@class="marks"]//*[name()="rect"]"#).then_some(())
        });
        browser.open("/");
    }

    let alerts = monitors.wait_for_agreement();
    for incident in incidents {
        let (_, subject) = incident.fault_and_subject();
        assert!(alerts.iter().any(|[.., about]| about == subject), "{incident:?}: {alerts:?}");
    }
    monitors.wait_for_the_same_lists();
    browser
}

/// Returns the CSS selectors and texts that the incident's page must have.
fn evidence(incident: Incident) -> &'static [(&'static str, &'static str)] {
    match incident {
        Incident::SlowOst => &[(".legend", "scratch-OST0002"), ("h2", "Comparison with peers")],
        Incident::StalledOst => {
            &[("h2", "Comparison with peers"), ("#log", "was inactive for 40.312 seconds")]
        }
        Incident::MetadataStorm => &[("#jobs tbody tr:first-child", crate::support::job_files::STORM_JOB)],
        Incident::FullOst => &[(".legend", "scratch-OST0009 100 %")],
        Incident::ServerCrash => &[("#timeline", "mds2 was fenced"), ("#failovers", "detection")],
        Incident::SilentObserver => {
            &[("#timeline", "Connection refused"), ("#targets", "scratch-OST0000 unknown")]
        }
        Incident::FailingDisk => &[("table", "/dev/md0"), ("#log", "critical medium error")],
        Incident::ArchiveFull => &[("#movers", "mover1"), ("#timeline", "No space left")],
    }
}
