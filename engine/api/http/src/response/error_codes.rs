//! The headers with the [codes](wire::error_code) of a failed request.

use curia_link::LinkBody;
use http::{HeaderMap, HeaderValue, StatusCode};
use wire::{
    TxnError,
    error_code::{ERROR_HEADER, ErrorCode, TXN_ERRORS_HEADER, list_txn_errors},
};

/// Sets the code of a request.
pub(crate) fn set(headers: &mut HeaderMap, name: &'static str) {
    headers.insert(ERROR_HEADER, HeaderValue::from_static(name));
}

/// Sets the codes of a transaction's failed operations.
#[cold]
pub(crate) fn set_of_txn(headers: &mut HeaderMap, errors: &[TxnError]) {
    let list = list_txn_errors(errors.iter().map(|error| (error.op, error.code)));
    let list = HeaderValue::try_from(list).expect("numbers and names are header text");
    headers.insert(TXN_ERRORS_HEADER, list);
}

/// Adds the codes to a forwarded response, if it comes from a server of release 0.10.
#[inline]
pub(crate) fn add_missing(status: StatusCode, headers: &mut HeaderMap, body: &LinkBody) {
    if status.as_u16() >= 400 && status != StatusCode::NOT_FOUND {
        derive(status, headers, body);
    }
}

#[cold]
fn derive(status: StatusCode, headers: &mut HeaderMap, body: &LinkBody) {
    let has_code = headers.contains_key(ERROR_HEADER) || headers.contains_key(TXN_ERRORS_HEADER);
    let Some(body) = body.complete().filter(|_| !has_code) else {
        return;
    };
    if matches!(status, StatusCode::CONFLICT) {
        if let Some(errors) = curia_query::txn::errors_of(&body) {
            set_of_txn(headers, &errors);
        }
    } else if let Some(code) = ErrorCode::of_text(status.as_u16(), &String::from_utf8_lossy(&body))
    {
        set(headers, code.name());
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_forwarded_response_gets_only_the_codes_that_it_lacks() {
        let failed = r#"{"Results":null,"Errors":[{"OpIndex":1,"What":"Permission denied: why"}]}"#;
        for (status, body, header, value) in [
            (403, "ACL not found", ERROR_HEADER, "token-not-found"),
            (409, failed, TXN_ERRORS_HEADER, "1=permission-denied"),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let body = LinkBody::from(Bytes::from(body));
            let mut headers = HeaderMap::new();
            add_missing(status, &mut headers, &body);
            assert_eq!(headers[header], value);

            headers.insert(header, HeaderValue::from_static("given"));
            add_missing(status, &mut headers, &body);
            assert_eq!(headers[header], "given");
        }
    }
}
