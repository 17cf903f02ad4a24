//! The `Date` header.
//!
//! hyper renews its own only when the clock has passed the second that it shows, so it would stand still after the
//! clock is set back.

use std::{
    cell::{Ref, RefCell},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use http::HeaderValue;

/// From 1970-01-01 on.
const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// The header's last value, and the second that it shows.
#[derive(Default)]
pub(crate) struct Date(RefCell<Option<(u64, HeaderValue)>>);

impl Date {
    /// The value for `now` (RFC 9110, section 5.6.7).
    pub(crate) fn at(&self, now: SystemTime) -> Ref<'_, HeaderValue> {
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut last = self.0.borrow_mut();
        last.take_if(|(shown, _)| *shown != second);
        last.get_or_insert_with(|| (second, render(second)));
        drop(last);
        Ref::map(self.0.borrow(), |last| &last.as_ref().expect("just set").1)
    }
}

fn render(second: u64) -> HeaderValue {
    let time = UNIX_EPOCH + Duration::from_secs(second);
    let text = humantime::format_rfc3339_seconds(time).to_string();
    let (year, day, clock) = (&text[..4], &text[8..10], &text[11..19]);
    let month = MONTHS[text[5..7].parse::<usize>().expect("two digits") - 1];
    let weekday = DAYS[(second / 86_400 % 7) as usize];
    HeaderValue::try_from(format!("{weekday}, {day} {month} {year} {clock} GMT")).expect("ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_follows_a_clock_that_is_set_back() {
        let date = Date::default();
        for (second, text) in [
            (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (784_111_777 - 3600, "Sun, 06 Nov 1994 07:49:37 GMT"),
            (784_111_778 - 3600, "Sun, 06 Nov 1994 07:49:38 GMT"),
            (0, "Thu, 01 Jan 1970 00:00:00 GMT"),
        ] {
            assert_eq!(*date.at(UNIX_EPOCH + Duration::from_secs(second)), text);
        }
    }
}
