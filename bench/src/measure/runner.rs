//! The loop of every benchmark that alternates between subjects, and the statistics of its slices.
//!
//! The host's speed drifts, so each round takes one short slice of every subject, and a ratio is taken only within
//! a round. The order reverses from round to round, so that no subject always runs first. The result is the median
//! over the rounds, which one disturbed slice does not move.

use std::fmt;

use crate::{Result, harness::report::spread::Spread};

/// A figure's name, and its value in a slice if it has one.
pub type Figure<T> = (&'static str, fn(&T) -> Option<f64>);

/// The rounds of a comparison.
#[derive(Clone, Copy, Debug)]
pub struct Runner {
    rounds: usize,
    warms_up: bool,
}

/// The slice that is to be taken. It displays as its round.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// The subject's position, from 0.
    pub subject: usize,
    /// From 1, or 0 for the warm-up.
    round: usize,
}

impl Runner {
    /// Measures `rounds` slices of each subject, at least one.
    pub fn new(rounds: usize) -> Self {
        assert!(rounds > 0, "a comparison has a round");
        Self {
            rounds,
            warms_up: false,
        }
    }

    /// Begins with a further round, whose slices are discarded.
    #[must_use]
    pub fn with_warm_up(self) -> Self {
        Self {
            warms_up: true,
            ..self
        }
    }

    /// Returns the slices by subject and then by round. The first error ends the run.
    pub fn run<T>(
        self,
        subjects: usize,
        mut take: impl FnMut(Step) -> Result<T>,
    ) -> Result<Vec<Vec<T>>> {
        let mut slices = Vec::from_iter((0..subjects).map(|_| Vec::new()));
        let mut order = Vec::from_iter(0..subjects);
        let first = if self.warms_up { 0 } else { 1 };
        for round in first..=self.rounds {
            for &subject in &order {
                let slice = take(Step { subject, round })?;
                if round > 0 {
                    slices[subject].push(slice);
                }
            }
            order.reverse();
        }
        Ok(slices)
    }

    /// The same for `N` subjects.
    pub fn run_array<T, const N: usize>(
        self,
        take: impl FnMut(Step) -> Result<T>,
    ) -> Result<[Vec<T>; N]> {
        let mut slices = self.run(N, take)?;
        Ok(std::array::from_fn(|at| std::mem::take(&mut slices[at])))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.round {
            0 => f.write_str("warm-up"),
            round => write!(f, "round {round}"),
        }
    }
}

/// A figure's values in those of a subject's slices that have it.
pub fn spread<T>(slices: &[T], figure: impl Fn(&T) -> Option<f64>) -> Spread {
    Spread::of(slices.iter().filter_map(figure))
}

/// The median of [`spread`].
pub fn median<T>(slices: &[T], figure: impl Fn(&T) -> Option<f64>) -> Option<f64> {
    spread(slices, figure).median()
}

/// A figure of `slices` divided by that of `base`, in each round in which both have it.
pub fn ratios<T>(slices: &[T], base: &[T], figure: impl Fn(&T) -> Option<f64>) -> Spread {
    assert_eq!(slices.len(), base.len(), "both are of one run");
    let rounds = slices.iter().zip(base);
    Spread::of(rounds.filter_map(|(own, base)| Some(figure(own)? / figure(base)?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    /// Each slice is its place in the sequence of all slices.
    fn sequence<const N: usize>(runner: Runner) -> [Vec<u32>; N] {
        let mut places = 0..;
        runner.run_array(|_| Ok(places.next().unwrap())).unwrap()
    }

    #[test]
    fn the_order_reverses_after_each_round() {
        assert_eq!(sequence::<1>(Runner::new(2)), [[0, 1]]);
        assert_eq!(sequence::<2>(Runner::new(3)), [[0, 3, 4], [1, 2, 5]]);
        assert_eq!(sequence::<3>(Runner::new(2)), [[0, 5], [1, 4], [2, 3]]);
    }

    #[test]
    fn the_warm_up_runs_and_is_discarded() {
        assert_eq!(
            sequence::<2>(Runner::new(2).with_warm_up()),
            [[3, 4], [2, 5]]
        );
    }

    #[test]
    fn the_first_error_ends_the_run() {
        let mut taken = Vec::new();
        let result = Runner::new(5).with_warm_up().run(2, |step| {
            taken.push(format!("{step}: {}", step.subject));
            match taken.len() {
                3 => Err(Error::Server("ended".into())),
                _ => Ok(()),
            }
        });
        assert!(matches!(result, Err(Error::Server(_))));
        assert_eq!(taken, ["warm-up: 0", "warm-up: 1", "round 1: 1"]);
    }

    #[test]
    fn equal_subjects_are_equal_on_a_host_that_slows_down() {
        let [first, second] = sequence(Runner::new(8));
        let rate = |place: &u32| Some(0.9_f64.powf(f64::from(*place)));
        let ratio = ratios(&second, &first, rate).median().unwrap();
        assert!((ratio - 1.0).abs() < 0.01, "{ratio}");
    }

    #[test]
    fn a_ratio_needs_both_figures_of_one_round() {
        let own = [None, Some(20.0), Some(6.0), Some(900.0), Some(1.0)];
        let base = [Some(1.0), Some(10.0), Some(2.0), Some(9.0), Some(0.0)];
        let ratios = ratios(&own, &base, |it| *it);
        assert_eq!(ratios.count(), 3);
        assert_eq!(ratios.median(), Some(3.0));
        assert_eq!(median(&own, |it| *it), Some(13.0));
    }
}
