//! The envelope rule, which decides whether a series of samples is flat in its second half.
//!
//! The envelope of a period is its 10th and its 90th percentile. A series is flat if neither rises from the third
//! quarter of the run to the fourth by more than the tolerance. Snapshots and segments make a sawtooth, whose mean and
//! slope depend on where a period cuts it; its envelope does not.

/// The usual range of the samples of one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The 10th percentile.
    pub low: u64,
    /// The 90th percentile.
    pub high: u64,
}

impl Envelope {
    fn of(samples: &[u64]) -> Option<Self> {
        let mut sorted = samples.to_vec();
        sorted.sort_unstable();
        let last = sorted.len().checked_sub(1)?;
        Some(Self {
            low: sorted[last / 10],
            high: sorted[last - last / 10],
        })
    }
}

/// The envelopes of the second half of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// Of the third quarter.
    pub before: Envelope,
    /// Of the fourth quarter.
    pub after: Envelope,
}

impl Growth {
    /// Of samples taken at equal intervals; `None` if a quarter would be empty.
    pub fn of(samples: &[u64]) -> Option<Self> {
        let quarter = samples.len() / 4;
        let (third, fourth) = samples[samples.len() - 2 * quarter..].split_at(quarter);
        Some(Self {
            before: Envelope::of(third)?,
            after: Envelope::of(fourth)?,
        })
    }

    /// The greater rise of the two edges; 0 if neither rose.
    pub fn rise(&self) -> u64 {
        let low = self.after.low.saturating_sub(self.before.low);
        low.max(self.after.high.saturating_sub(self.before.high))
    }

    /// The envelope rule.
    pub fn is_flat(&self, tolerance: u64) -> bool {
        self.rise() <= tolerance
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: u64 = 50;

    fn growth(sample: impl Fn(u64) -> u64) -> Growth {
        Growth::of(&Vec::from_iter((0..1000).map(sample))).unwrap()
    }

    #[test]
    fn steady_growth_is_flat_only_within_the_tolerance() {
        let growing = growth(|at| at);
        assert_eq!(growing.rise(), 250);
        assert!(growing.is_flat(250) && !growing.is_flat(249));
    }

    #[test]
    fn a_sawtooth_is_flat_in_any_phase() {
        for (period, phase) in [(7, 0), (50, 13), (120, 60), (125, 1), (250, 100)] {
            let sawtooth = growth(|at| 1000 + (at + phase) % period * 500 / period);
            assert!(sawtooth.is_flat(TOLERANCE), "{period}: {sawtooth:?}");
        }
    }

    #[test]
    fn a_sawtooth_does_not_hide_a_rise_of_either_edge() {
        let both = growth(|at| at % 50 * 100 + at / 2);
        let high = growth(|at| at % 50 * at / 50);
        let low = growth(|at| if at % 2 == 0 { 5000 } else { at });
        for growing in [both, high, low] {
            assert!(!growing.is_flat(TOLERANCE), "{growing:?}");
        }
    }

    #[test]
    fn a_step_counts_unless_it_is_in_the_first_half() {
        let step = |from| growth(|at| if at < from { 0 } else { 1000 });
        assert!(step(490).is_flat(TOLERANCE));
        for from in [550, 750, 950] {
            assert!(!step(from).is_flat(TOLERANCE), "{from}");
        }
    }

    #[test]
    fn warming_up_a_short_peak_and_a_fall_are_flat() {
        assert_eq!(growth(|at| at.min(400)).rise(), 0);
        assert_eq!(growth(|at| 9000 * u64::from(at / 10 == 90)).rise(), 0);
        assert_eq!(growth(|at| 1000 - at).rise(), 0);
    }

    #[test]
    fn too_few_samples_have_no_envelope() {
        assert_eq!(Growth::of(&[]), None);
        assert_eq!(Growth::of(&[1, 2, 3]), None);
        assert_eq!(Growth::of(&[1, 2, 3, 5]).unwrap().rise(), 2);
    }
}
