//! Runs a fuzz target on consecutive seeds and reports the seed that makes it panic.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Runs `target` on inputs that `make` generates from consecutive seeds, until the time limit is reached.
pub(crate) fn run<I>(make: impl Fn(&mut Random) -> I, show: impl Fn(&I) -> String, target: impl Fn(&I)) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.subsec_nanos());
    let mut seed = number("WINDLASS_FUZZ_SEED").unwrap_or_else(|| u64::from(now) << 32);
    let time = Duration::from_secs(number("WINDLASS_FUZZ_SECONDS").unwrap_or(2));
    let began = Instant::now();
    let mut cases = 0;
    loop {
        let input = make(&mut Random(seed));
        if catch_unwind(AssertUnwindSafe(|| target(&input))).is_err() {
            panic!("WINDLASS_FUZZ_SEED={seed} panics on:\n{}", show(&input));
        }
        cases += 1;
        seed += 1;
        if began.elapsed() >= time {
            break;
        }
    }
    println!("{cases} cases up to seed {seed}");
}

/// A SplitMix64 generator (Steele, Lea, Flood 2014). Each seed produces one independent test case.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % end.max(1) as u64).unwrap_or_default()
    }

    pub(crate) fn one_of<'t, T>(&mut self, items: &'t [T]) -> &'t T {
        &items[self.below(items.len())]
    }
}
