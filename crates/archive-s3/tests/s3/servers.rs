//! Runs the tests whose result depends on the server against three implementations of S3.
#![allow(clippy::unnecessary_mut_passed, reason = "some of the tests change the site")]

use coordinatool_archive::Error;

use super::*;

macro_rules! on_each_server {
    ($($module:ident::$test:ident,)*) => {
        $(
            #[test]
            fn $test() {
                let Some(mut site) = Site::start() else { return };
                $module::$test(&mut site);
            }
        )*

        /// Runs the tests on one server, because SeaweedFS and Ceph take about 15 seconds to start.
        fn run_all(mut site: Site, omitted: &[&str]) {
            $(
                if !omitted.contains(&stringify!($test)) {
                    println!("{}", stringify!($test));
                    site = site.emptied();
                    $module::$test(&mut site);
                }
            )*
        }
    };
}

#[test]
fn all_tests_also_pass_with_seaweedfs() {
    let Some(site) = Site::start_product(Product::SeaweedFs) else { return };
    run_all(site, &[]);
}

#[test]
fn the_tests_also_pass_with_ceph() {
    let Some(site) = Site::start_product(Product::Ceph) else { return };
    // Ceph encrypts objects only with a separate key server.
    run_all(site, &["an_encrypted_bucket_is_reached_by_its_host_name_through_a_proxy"]);
}

#[test]
fn a_ceph_bucket_that_has_reached_its_quota_can_be_emptied() {
    let Some(site) = Site::start_product(Product::Ceph) else { return };
    site.server.set_quota(site.server.keys("").len() + 3);
    let fid = |oid| Fid { oid, ..FID };
    let is_full = |oid| matches!(site.store(fid(oid), b"data"), Err(Error::Full(_)));
    let first_refused = (1..10).find(|oid| is_full(*oid)).expect("the quota has no effect");

    assert_eq!(site.archive.remove(fid(1)), Ok(true));
    site.store(fid(first_refused), b"later").unwrap();
    assert_eq!(site.restore(fid(first_refused)).unwrap(), b"later");
    assert_eq!(site.restore(fid(2)).unwrap(), b"data");
}

// The last test changes the bucket's configuration.
on_each_server! {
    objects::an_object_holds_the_unchanged_bytes_and_survives_a_rebind,
    objects::replaced_and_removed_copies_stay_until_no_file_needs_them,
    objects::the_copy_of_an_earlier_file_survives_a_remove_and_can_be_rebound,
    objects::a_rebind_never_uses_the_key_of_a_copy_in_the_trash,
    objects::a_listing_names_each_file_once_and_omits_the_trash,
    objects::format_1_is_read_and_written,
    objects::long_paths_wide_layouts_and_holes_are_kept,
    objects::damage_is_detected_even_without_metadata,
    objects::a_small_file_needs_one_request_in_each_direction,
    objects::a_trash_pass_in_which_nothing_expires_needs_no_request_per_copy,
    sparse::holes_take_no_space_and_survive_a_rebind,
    sparse::a_packed_object_is_verified_even_without_metadata,
    sparse::the_stored_sample_is_restored,
    buckets::a_damaged_upload_is_rejected_and_repeated,
    buckets::an_encrypted_bucket_is_reached_by_its_host_name_through_a_proxy,
    buckets::a_rule_that_expires_copies_is_found,
    buckets::versions_are_deleted_only_on_request_and_unless_they_are_locked,
}
