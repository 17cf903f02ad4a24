//! Converts the errors that only reach the user into refusals, with their texts.

use curia_state::{index::IndexError, records::RecordError, txn::PutError};

use crate::{Refusal, catalog::InvalidRequest, restore::RestoreError};

macro_rules! passed_on {
    ($($error:ty),*) => {$(
        impl From<$error> for Refusal {
            #[cold]
            fn from(error: $error) -> Self {
                Self::Other(error.to_string())
            }
        }
    )*};
}

passed_on!(
    &str,
    IndexError,
    InvalidRequest,
    PutError,
    RecordError,
    RestoreError
);
