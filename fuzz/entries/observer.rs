//! What Lustre prints of its targets. Names of jobs and clients in it are anybody's.

use coordinatool_observer::formats::{histogram, job_stats, network, quota, recovery, stats};
use coordinatool_observer::metrics::{Family, Metrics};
use coordinatool_web::site::Site;

static FOUND: Family = Family::counter("found_total", "What was found");

/// All formats: whatever was read, each figure is one line that Prometheus reads as what it is.
pub fn statistics(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut metrics = Metrics::default();
    let mut figures = 0;
    let mut add = |labels: &[(&str, &str)], value| {
        metrics.add(&FOUND, labels, value);
        figures += 1;
    };
    for operation in stats::operations(&text) {
        add(&[("name", operation.name), ("unit", operation.unit)], operation.samples);
    }
    for bucket in histogram::buckets(&text) {
        add(&[("title", bucket.title)], bucket.reads);
    }
    let (jobs, all) = job_stats::busiest(data, 3).unwrap();
    assert!(jobs.len() <= all.min(3));
    for job in &jobs {
        for operation in &job.operations {
            add(&[("job", &job.id), ("name", &operation.name)], operation.samples);
        }
    }
    for (id, [first, _]) in quota::records(&text, ["hard", "inodes"]) {
        add(&[("id", &id.to_string())], first);
    }
    for interface in network::interfaces(&text) {
        add(&[("nid", &interface.nid)], interface.send_count);
    }
    for (name, number) in network::numbers(&text) {
        add(&[("name", name)], number);
    }
    recovery::Recovery::parse(&text).measure("ost", &text, &mut Metrics::default());

    let written = metrics.text();
    let lines = written.split_terminator('\n').filter(|line| !line.starts_with('#'));
    assert_eq!(lines.clone().inspect(|line| assert!(is_series(line), "{line:?}")).count(), figures);
}

/// What an observer answers: facts in the first line, then metrics, as the page reads them. Twice, since rates follow from two.
pub fn answer(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (facts, metrics) = text.split_once('\n').unwrap_or((&text, ""));
    let mut site = Site::of(["oss1".to_owned()]);
    for now in [1000, 1010] {
        let Ok(targets) = site.heard("oss1", now, facts, metrics) else { return };
        assert!(targets.iter().all(|name| site.targets.contains_key(name)));
    }
    for problem in coordinatool_web::problems::problems(&site, 1010) {
        assert!(!problem.advice.is_empty());
    }
}

/// `name{label="text",...} number`, every quote and backslash inside a text escaped.
fn is_series(line: &str) -> bool {
    let Some((labels, value)) = line.strip_prefix("found_total{").and_then(|rest| rest.rsplit_once("} "))
    else {
        return false;
    };
    let mut escaped = false;
    let mut quotes = 0;
    for c in labels.chars() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => quotes += 1,
            _ => {}
        }
    }
    value.parse::<u64>().is_ok() && !escaped && quotes % 2 == 0
}
