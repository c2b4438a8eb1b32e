//! Tests the path from job and client statistics, through the observer, to the rankings and the storm alert.

use std::time::Instant;

use coordinatool_web::time::now;

use crate::support::job_files::{STORM_CLIENT, STORM_JOB, start_storm, stop_storm};
use crate::support::lustre_files::Target;
use crate::support::page::WebUi;
use crate::support::wait;
use crate::{HOSTILE, assert_contains, between};

const MDT: &str = "scratch-MDT0001";

#[test]
fn a_storm_is_attributed_while_it_runs_and_after_a_restart() {
    let mut page = WebUi::new();
    let directory = page.directory.path().to_owned();
    let mut target = Target::new(MDT.to_owned(), now());
    target.place(Some(directory.join("mds")), now());
    std::os::unix::fs::symlink("mds/sys", directory.join("sys")).unwrap();
    let (mut observer, address) = page.observe_own_directory();
    let config = format!("observe: mds={address}");
    page.start(&config);
    let mut last_step = Instant::now();
    let mut work_until = |path: &str, text: &str, is_shown: bool| {
        wait(text, || {
            let seconds = std::mem::replace(&mut last_step, Instant::now()).elapsed().as_secs_f64();
            target.work(now(), seconds, &[HOSTILE, "rsync.0", "", "a.1", "b.1", "c.1"]);
            Some(page.get(path)).filter(|answer| answer.contains(text) == is_shown)
        })
    };

    let range = format!("from={}&to={}", now(), now() + 600);
    start_storm(&directory, MDT);
    work_until("/api/v1/site", "\"job_storm\"", true);
    let dashboard = page.get("/");
    let job_page = format!("/job?name={STORM_JOB}");
    assert_contains(&dashboard, &["metadata storm: job untar_all.4105 of user 4105", &job_page]);
    assert_contains(&page.get(&job_page), &["metadata storm", "/user?name=4105", "<th>getattr", MDT]);
    assert_contains(&page.get("/user?name=4105"), &[&job_page]);
    assert_contains(&page.get(&format!("/target?name={MDT}")), &[STORM_CLIENT, "(empty job id)"]);
    assert!(!work_until("/jobs", "root (0)", true).contains("<script>"));
    assert_contains(&page.get("/user?name=root"), &["rsync.0"]);
    work_until(&format!("/jobs?{range}"), STORM_CLIENT, true);
    stop_storm(&directory, MDT);
    work_until("/api/v1/site", "\"job_storm\"", false);

    observer.kill();
    page.start(&config);
    assert_contains(&page.get("/jobs"), &["partial", "No data for this time."]);
    assert_contains(&page.get("/search?find=untar"), &[&job_page]);
    for path in
        ["/?", "/fs?name=scratch&", "/target?name=scratch-MDT0001&", "/heat?", "/widget?", "/servers?"]
    {
        let answer = page.get(&format!("{path}{range}"));
        let causes = between(&answer, "class=\"card causes\"", "</section>");
        assert_eq!(between(causes, "/job?name=", "&"), STORM_JOB, "{path}");
    }
    assert_contains(
        &page.get(&format!("/client?name={STORM_CLIENT}")),
        &["<th>getattr", "/target?name=scratch-MDT0001"],
    );
}
