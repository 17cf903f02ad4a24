//! The median and the range of one figure over several slices.

use std::fmt;

use serde::Serialize;

use super::table::{DASH, number};

/// Fewest slices of a figure that is published.
pub const SLICES_PUBLISHED_MIN: usize = 5;

/// The values of one figure, in ascending order.
#[derive(Clone, Debug, Serialize)]
pub struct Spread(Vec<f64>);

impl Spread {
    /// Of those `values` that are finite: a ratio to nothing is no figure.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let mut values = Vec::from_iter(values.into_iter().filter(|it| it.is_finite()));
        values.sort_by(f64::total_cmp);
        Self(values)
    }

    /// The middle value, or the mean of the two in the middle.
    pub fn median(&self) -> Option<f64> {
        let upper = self.0.get(self.0.len() / 2)?;
        Some((self.0[(self.0.len() - 1) / 2] + upper) / 2.0)
    }

    /// The least and the greatest value.
    pub fn range(&self) -> Option<(f64, f64)> {
        Some((*self.0.first()?, *self.0.last()?))
    }

    /// The number of values.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((median, (least, greatest))) = self.median().zip(self.range()) else {
            return f.write_str(DASH);
        };
        let [median, least, greatest] = [median, least, greatest].map(number);
        write!(f, "{median} ({least} to {greatest})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        assert_eq!(Spread::of([f64::NAN]).to_string(), DASH);
        assert_eq!(Spread::of([3.0]).median(), Some(3.0));
        assert_eq!(Spread::of([1.0, 2.0]).median(), Some(1.5));
        assert_eq!(
            Spread::of([9.0, 1.0, 2.0]).to_string(),
            "2.00 (1.00 to 9.00)"
        );
    }
}
