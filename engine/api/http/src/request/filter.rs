//! The status for a `?filter=` that cannot be used.

use curia_syntax::filter::FilterError;

use crate::error::HttpError;

impl From<FilterError> for HttpError {
    /// Consul's clients expect 500 for the mistakes that Consul knows. It has no limits.
    fn from(error: FilterError) -> Self {
        if error.is_limit() {
            return Self::bad(error.to_string());
        }
        Self::internal(error.to_string())
    }
}
