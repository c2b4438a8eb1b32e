use std::num::NonZeroU64;
use std::thread;
use std::time::Instant;

use super::*;

#[test]
fn a_cancel_ends_a_throttled_copy_and_leaves_nothing() {
    let site = Site::new(1);
    let file = file_with(&vec![1; 4 << 20]);
    let control = Control::new(&Limits::new(8 << 20, NonZeroU64::new(1000)));
    thread::scope(|scope| {
        let copy = scope.spawn(|| site.archive.store(FID, &file, &metadata(&file), &|| Ok(()), &control));
        while control.transferred_bytes() == 0 && !copy.is_finished() {
            thread::yield_now();
        }
        control.cancel();
        assert_eq!(copy.join().unwrap().err(), Some(Error::Cancelled));
    });
    assert_eq!((site.roots[0].stat(FID), site.delete_leftovers()), (Ok(None), 0));
}

#[test]
fn requests_share_the_bandwidth() {
    let start = Instant::now();
    let limits = Limits::new(0, NonZeroU64::new(1000));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| Control::new(&limits).advance(75).unwrap());
        }
    });
    assert!(start.elapsed() >= Duration::from_millis(299));
}

#[test]
fn reservations_stay_within_the_budget() {
    let control = Control::new(&Limits::new(100, None));
    assert!(control.reserve(101).is_err());
    let held = control.reserve(60).unwrap();
    assert!(control.try_reserve(16).is_none());
    thread::scope(|scope| {
        let waiter = scope.spawn(|| control.reserve(100));
        while control.try_reserve(15).is_some() {
            thread::yield_now();
        }
        assert!(!waiter.is_finished());
        drop(held);
        assert!(waiter.join().unwrap().is_ok());
    });
}
