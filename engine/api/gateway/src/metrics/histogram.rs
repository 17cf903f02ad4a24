//! A compact histogram of durations, with logarithmic buckets.
//!
//! There are eight buckets per octave, from 1 µs to 71 minutes. The relative error of a quantile is at most
//! 1/16.

/// Buckets of a histogram.
pub const BUCKETS: usize = 240;
/// Buckets of an octave, as a power of two.
const OCTAVE_BITS: u32 = 3;

/// The bucket of a duration in µs.
pub fn bucket(us: u64) -> usize {
    if us < 1 << OCTAVE_BITS {
        return us as usize;
    }
    let shift = us.ilog2() - OCTAVE_BITS;
    // The leading 1 bit carries into the octave.
    let bucket = ((shift as usize) << OCTAVE_BITS) + (us >> shift) as usize;
    bucket.min(BUCKETS - 1)
}

/// The time in the middle of a bucket, µs.
fn middle(bucket: usize) -> u64 {
    if bucket < 1 << OCTAVE_BITS {
        return bucket as u64;
    }
    let shift = (bucket >> OCTAVE_BITS) - 1;
    let first = (bucket - (shift << OCTAVE_BITS)) as u64;
    (first << shift) + (1 << shift) / 2
}

/// The quantile `part`, µs; `None` for an empty histogram.
pub fn quantile(counts: &[u32], part: f64) -> Option<u64> {
    let all: u64 = counts.iter().map(|count| u64::from(*count)).sum();
    let rank = ((all as f64 * part).ceil() as u64).max(1);
    let mut seen = 0;
    let reached = counts.iter().position(|count| {
        seen += u64::from(*count);
        seen >= rank
    });
    reached.map(middle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_holds_what_is_near_its_middle_and_none_is_passed_over() {
        let mut last = 0;
        for us in (0..10_000).chain((14..32).map(|octave| (1 << octave) + 1)) {
            let bucket = bucket(us);
            assert!(bucket == last || us > 9_999 || bucket == last + 1, "{us}");
            last = bucket;
            assert!(middle(bucket).abs_diff(us) <= us / 16 + 1, "{us}");
        }
        assert_eq!(bucket((1 << 32) - 1), BUCKETS - 1);
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_are_those_of_a_sorted_list() {
        let mut counts = [0; BUCKETS];
        assert_eq!(quantile(&counts, 0.5), None);
        for us in 1..=1000 {
            counts[bucket(us)] += 1;
        }
        for (part, expected) in [(0.5, 500), (0.9, 900), (0.99, 990), (1.0, 1000)] {
            let found = quantile(&counts, part).unwrap();
            assert!(found.abs_diff(expected) <= expected / 12, "{part}: {found}");
        }
    }
}
