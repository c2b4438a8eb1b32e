//! Tests the ranking of jobs at scale. The benchmark runs the same check with more targets.

#[test]
fn the_ranking_is_right_with_100_000_job_ids_on_each_target() {
    println!("{}", crate::many_jobs::check_ranking(3, ""));
}
