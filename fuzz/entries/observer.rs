//! Fuzzes the parsers of the observer and the web UI. Job and client names in Lustre's statistics are
//! untrusted input.

use coordinatool_observer::formats::{
    block_stat, changelog, histogram, job_id, job_stats, multipath, network, nrs, quota, recovery, stats,
    zpool,
};
use coordinatool_observer::logs::entry::{Entry, MAX_TEXT_BYTES, Stream};
use coordinatool_observer::metrics::{Family, Metrics};
use coordinatool_observer::plugins;
use coordinatool_observer::ranking::{Baseline, Ranker};
use coordinatool_observer_api::storage::Component;
use coordinatool_web::activity::ranking::Selection;
use coordinatool_web::activity::record::Record;
use coordinatool_web::config::Config;
use coordinatool_web::logs::explain;
use coordinatool_web::site::Server;
use coordinatool_web::url::Url;
use coordinatool_web::widget::Widget;

static FOUND: Family = Family::counter("found_total", "Values found in the fuzz input");

/// Parses the input in every statistics format, and checks that each value becomes exactly one valid
/// Prometheus line.
pub fn statistics(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut metrics = Metrics::default();
    let mut values = 0;
    let mut add = |labels: &[(&str, &str)], value| {
        metrics.add(&FOUND, labels, value);
        values += 1;
    };
    for operation in stats::operations(&text) {
        add(&[("name", operation.name), ("unit", operation.unit)], operation.samples);
    }
    for bucket in histogram::buckets(&text) {
        add(&[("title", bucket.title)], bucket.reads);
    }
    let mut baseline = Baseline::decode(data);
    let mut jobs = Vec::new();
    for seconds in [1, 2] {
        let mut ranker = Ranker::new(baseline, text.lines().next().and_then(job_id::UserField::of));
        let now = std::time::Duration::from_secs(seconds);
        jobs = ranker.rank_target("a", now, job_stats::entries(data)).unwrap().busiest;
        baseline = ranker.finish();
    }
    assert!(jobs.iter().all(|job| jobs.iter().filter(|other| other.id == job.id).count() == 1));
    for job in &jobs {
        for operation in &job.operations {
            add(&[("job", &job.id), ("name", &operation.name)], operation.samples);
        }
    }
    for (id, [first, _]) in quota::records(&text, ["kbytes", "inodes"]) {
        add(&[("id", &id.to_string())], first);
    }
    for interface in network::interfaces(&text) {
        add(&[("nid", &interface.nid)], interface.send_count.unwrap_or(0));
    }
    for user in changelog::parse(&text).users {
        add(&[("user", &user.id)], user.index);
    }
    if let Some(disk) = block_stat::parse(&text) {
        add(&[("name", "completed")], disk.completed);
    }
    for (name, number) in network::numbers(&text) {
        add(&[("name", name)], number);
    }
    for route in network::routes(&text) {
        add(&[("gateway", &route.gateway)], 1);
    }
    if let Some([sent, _]) = network::tcp_segments(&text) {
        add(&[("name", "sent")], sent);
    }
    add(&[("name", "active")], nrs::requests(&text).active);
    recovery::measure(&recovery::parse(&text), "ost", &text, &mut Metrics::default());

    let written = metrics.text();
    let lines = written.split_terminator('\n').filter(|line| !line.starts_with('#'));
    assert_eq!(lines.clone().inspect(|line| assert!(is_series(line), "{line:?}")).count(), values);
}

/// Fuzzes the parsers for the output of storage plugins, `zpool` and `dmsetup`. Accepted plugin output must
/// survive a round trip.
pub fn storage(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    assert!(multipath::failed_paths(&text).all(|path| path.contains(':')));
    let pools = zpool::components(&text, |_| None);
    let is_listed = |id: &String| pools.iter().any(|one| one.id == *id);
    assert!(pools.iter().flat_map(|one| &one.depends_on).all(is_listed));
    if let Ok(components) = plugins::output::parse(data) {
        let again = serde_json::to_vec(&serde_json::json!({ "components": components })).unwrap();
        let names =
            |all: &[Component]| all.iter().map(|one| (one.id.clone(), one.wwid.clone())).collect::<Vec<_>>();
        assert_eq!(names(&plugins::output::parse(&again).unwrap()), names(&components));
    }
}

/// Feeds the web UI one observer response per input line. Rates are computed from two consecutive responses.
pub fn answer(data: &[u8]) {
    let mut server = Server::default();
    for answer in data.split(|byte| *byte == b'\n') {
        server = server.next("oss1", answer, 1000).unwrap_or(server);
    }
}

/// Parses an entry of the systemd journal and explains its message.
pub fn journal_entry(data: &[u8]) {
    let Ok(entry) = serde_json::from_slice::<Entry>(data) else { return };
    for line in [Stream::Kernel, Stream::Daemons].into_iter().filter_map(|stream| entry.line(stream)) {
        assert!(line.text.len() <= MAX_TEXT_BYTES);
        assert!(explain::message(&line.text).is_none_or(|text| !text.contains("{nid}")));
        assert!(explain::errno(&line.text).is_none_or(|text| text.starts_with('-')));
    }
}

/// Checks that every error in `web.conf` is reported with its location.
pub fn page_config(data: &[u8]) {
    if let Err(why) = Config::parse("web.conf".as_ref(), data) {
        assert!(why.to_string().starts_with("web.conf:"), "{why}");
    }
}

/// Checks that a web UI URL survives a round trip and never selects a range of more than a year.
pub fn page_address(data: &[u8]) {
    let url = Url::new(&String::from_utf8_lossy(data));
    assert_eq!(Widget::from_url(&Url::new(&url.to_string())), Widget::from_url(&url));
    let range = coordinatool_web::time::range(&url, 1_800_000_000);
    assert!((60..=366 * 86_400).contains(&(range.end - range.start)));
}

/// Decodes the body of an activity history record, and checks that encoding it gives a valid record.
pub fn activity_record(data: &[u8]) {
    let Some(record) = Record::decode_body(data, Selection::All) else { return };
    let slot = record.encode(256);
    assert!(slot.len() <= 256);
    assert_eq!(Record::decode(&slot, Selection::All).unwrap().encode(256), slot);
}

/// Returns whether a line has the form `name{label="text",...} number`, with every quote and backslash in a
/// label value escaped.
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
