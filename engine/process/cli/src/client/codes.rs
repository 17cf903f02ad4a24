//! The codes of a failed request. An agent of release 0.10 sends none, so its texts give them.

use serde::Deserialize;
use wire::{
    FailureKind, RefusalCode, TxnError, TxnErrorCode,
    error_code::{ErrorCode, listed_txn_error},
};

use super::Reply;

impl Reply {
    /// Why the request has failed, if the agent says.
    pub(crate) fn code(&self) -> Option<ErrorCode> {
        match &self.error_name {
            Some(name) => ErrorCode::named(name),
            None => ErrorCode::of_text(self.status, String::from_utf8_lossy(&self.body).trim_end()),
        }
    }

    pub(crate) fn is_refused_with(&self, code: RefusalCode) -> bool {
        self.code() == Some(ErrorCode::Refusal(code))
    }

    pub(crate) fn has_found_no_leader(&self) -> bool {
        self.code() == Some(ErrorCode::Kind(FailureKind::NoLeader))
    }

    /// The failed operations of a transaction's response with status 409.
    pub(crate) fn failed_ops(&self) -> serde_json::Result<Vec<TxnError>> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Failed {
            errors: Vec<FailedOp>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct FailedOp {
            op_index: u32,
            what: String,
        }
        let Failed { errors } = serde_json::from_slice(&self.body)?;
        let list = self.txn_errors.as_deref().unwrap_or_default();
        let with_code = |FailedOp { op_index: op, what }| TxnError {
            op,
            code: listed_txn_error(list, op).unwrap_or_else(|| TxnErrorCode::of_text(&what)),
            what,
        };
        Ok(errors.into_iter().map(with_code).collect())
    }
}
