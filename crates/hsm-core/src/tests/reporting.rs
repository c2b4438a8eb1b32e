//! Reporting files.

use super::*;

fn reporting(ms: u64) -> HsmConfig {
    HsmConfig {
        reporting_hint: Some("cr=".into()),
        reporting_interval: Duration::from_millis(ms),
        client_grace: Duration::from_secs(5),
        ..config()
    }
}

const F1: &str = "[0x200000401:0x1:0x0]";

#[test]
fn the_lines_of_a_request() {
    let mut s = Session::with_mover(HsmConfig {
        host_mappings: vec![any("one", &["m0"]), any("two", &["m0", "m1"])],
        ..reporting(0)
    });
    let any = vec![format!("j: new {F1}"), format!("j: sent {F1} m0"), format!("j: done {F1} 0")];
    let mut mapped = any.clone();
    mapped.insert(1, format!("j: assign {F1} m0"));
    let cases = [
        ("cr=j", any),
        ("one,cr=j", mapped.clone()),
        ("two,cr=j", mapped),
        ("cr=not/safe", vec![]),
        ("", vec![]),
    ];
    for (data, want) in cases {
        s.visible.clear();
        s.runs(archive(1, data));
        s.done(1, 1, 1, 0);
        assert_eq!(reports(&s.visible), want, "{data}");
    }
}

/// The MDTs list only five bytes of a request's data, so `cr=re` may be the start of `cr=rep1`.
#[test]
fn a_possibly_truncated_name_is_ignored() {
    for (data, reported) in [("cr=re", false), ("cr=r,", true), ("g=cr=", false)] {
        let mut s = Session::new(reporting(0));
        s.lustre(vec![truncated(archive(1, data))]);
        assert_eq!(!reports(&s.visible).is_empty(), reported, "{data}");
    }
}

/// Ports test 61 of the C coordinatool's run_tests.sh: a file is removed one to two intervals after its last
/// request has completed, and never while it has a request.
#[test]
fn files_are_removed_when_nothing_reports_to_them() {
    let mut s = Session::with_mover(reporting(1000));
    s.runs(archive(1, "cr=j"));
    s.pass_ms(5500);
    s.visible.clear();
    s.done(1, 1, 1, 0);
    s.pass_ms(1900);
    // A new request keeps the file.
    s.runs(archive(2, "cr=j"));
    s.pass(10);
    assert!(!reports(&s.visible).contains(&"j removed".to_owned()));
    s.done(1, 2, 2, 0);
    assert_eq!(reports(&s.pass_ms(1000)), [""; 0]);
    assert_eq!(reports(&s.pass_ms(1000)), ["j removed"]);
    assert_eq!(s.core.next_deadline(), None, "an idle coordinator must have no timer");
    let mut never = Session::with_mover(reporting(0));
    never.runs(archive(1, "cr=j"));
    never.done(1, 1, 1, 0);
    assert_eq!(never.core.next_deadline(), None);
}

/// Moves the clock without a tick, so that the next event starts the scan of an expired interval.
fn skip_one_second(s: &mut Session) {
    let end = s.now.mono + Duration::from_secs(1);
    s.now.wall = s.now.wall_at(end);
    s.now.mono = end;
}

#[test]
fn a_file_is_removed_if_its_last_request_completes_during_a_scan() {
    let mut s = Session::with_mover(reporting(1000));
    s.runs(archive(1, "cr=j"));
    skip_one_second(&mut s);
    s.done(1, 1, 1, 0);
    assert_eq!(reports(&s.pass(2)), ["j removed"]);
}

#[test]
fn progress_is_reported_for_a_restore_that_arrives_during_a_scan() {
    let mut s = Session::new(reporting(1000));
    s.lustre(vec![archive(2, "cr=k")]);
    skip_one_second(&mut s);
    s.lustre(vec![restore(1, "cr=j")]);
    assert_eq!(reports(&s.pass(1)), [format!("j: progress {F1} global_queue 1/1")]);
}

/// Ports test 62 of run_tests.sh: the progress of waiting restores is reported at every interval.
#[test]
fn progress_of_waiting_restores() {
    let mut s = Session::new(reporting(1000));
    s.lustre(vec![restore(1, ""), restore(2, "cr=j"), restore(3, "cr=k"), archive(4, "cr=j")]);
    let want = [
        "j: progress [0x200000401:0x2:0x0] global_queue 2/3",
        "k: progress [0x200000401:0x3:0x0] global_queue 3/3",
    ];
    for _ in 0..3 {
        assert_eq!(reports(&s.pass(1)), want);
    }
    s.mover(1, "m0");
    assert_eq!(s.work(1, limits(0, 2, 0)), [1, 2]);
    assert_eq!(reports(&s.pass(1)), ["k: progress [0x200000401:0x3:0x0] global_queue 1/1"]);
}

/// Progress lines for more restores than one step can handle are written in slices, each exactly once.
#[test]
fn progress_in_slices() {
    let mut s = Session::with_mover(reporting(1000));
    s.lustre((1..=3000).map(|oid| restore(oid, "cr=j")).collect());
    s.now.mono += Duration::from_secs(1);
    s.visible.clear();
    s.event(Event::Tick);
    let first = reports(&s.visible).len();
    assert!((1..3000).contains(&first), "{first}");
    // Cancel the request at the scan's cursor.
    s.lustre(vec![item(Action::Cancel, first as u32 + 1, first as u64 + 1, "")]);
    s.pass_ms(10);
    let lines = reports(&s.visible);
    let progress: Vec<_> = lines.iter().filter(|line| line.starts_with("j: progress")).collect();
    let mut once = progress.clone();
    once.sort_unstable();
    once.dedup();
    assert_eq!(once.len(), progress.len());
    assert!(progress.len() >= 2999, "{}", progress.len());
}
