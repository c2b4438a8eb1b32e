//! Reproducible random numbers for tests.

/// A seeded random number generator (splitmix64).
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number below `limit`, which must not be zero.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % limit
    }

    /// Returns content for a file. For speed it repeats, with a period that divides no block size.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        const PERIOD: usize = 4099;
        let pattern: Vec<u8> = (0..PERIOD).map(|_| self.below(256) as u8).collect();
        let mut bytes = pattern.repeat(length.div_ceil(PERIOD));
        bytes.truncate(length);
        bytes
    }

    /// Returns `true` with this probability in percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// Returns the seed from `variable`, or from `COORDINATOOL_TEST_SEED`, or else the process id. Prints the
/// seed, so that a run can be repeated.
///
/// # Panics
/// If the variable is not a number.
pub fn seed(variable: &str) -> u64 {
    let given = std::env::var(variable).or_else(|_| std::env::var("COORDINATOOL_TEST_SEED"));
    let given = given.ok().map(|text| text.parse().expect("the seed must be a number"));
    let seed = given.unwrap_or_else(|| u64::from(std::process::id()));
    println!("{variable}={seed}");
    seed
}
