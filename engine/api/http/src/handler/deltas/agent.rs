//! A client agent's side: it rebuilds each list from its last result.
//!
//! Invariant: a text is used only for the token that it was read with, and only as a server's response directs.

use std::time::{Duration, Instant};

use bytes::Bytes;
use curia_link::{LinkBody, LinkError, LinkRequest, Links, relay};
use curia_query::shared::{self, apply_delta};
use http::{HeaderValue, Response, StatusCode};

use super::{Encoding, LIST_BYTES_MAX, X_CURIA_DELTA};
use crate::handler::last_results::{LastResults, key};

impl LastResults {
    /// Whether the result of a request may come as a delta.
    pub(crate) fn takes_delta(request: &LinkRequest) -> bool {
        let mut families = ["/v1/health/", "/v1/catalog/"].into_iter();
        request.is_read && families.any(|prefix| request.target.starts_with(prefix))
    }

    /// As [`relay`]. The response has the whole text, whatever has crossed the link. Without `lists` that is the
    /// whole text too.
    pub(crate) async fn relay(
        lists: Option<&Self>,
        links: &dyn Links,
        request: &LinkRequest,
        hold: Duration,
    ) -> Result<Response<LinkBody>, LinkError> {
        let Some(lists) = lists.filter(|_| Self::takes_delta(request)) else {
            return relay(links, request, hold).await;
        };
        // Only the name is kept during the wait, so that a waiting query holds no evicted text.
        let key = key(request);
        let base = lists.last(&key).map_or(0, |(name, _)| name);
        let mut asked = request.clone();
        let name = HeaderValue::try_from(format!("{base:x}")).expect("digits are header text");
        asked.headers.insert(X_CURIA_DELTA, name);
        let mut response = relay(links, &asked, hold).await?;
        // DNS may have the version of a list whose text was evicted.
        if !response.headers().contains_key(X_CURIA_DELTA)
            || response.status() == StatusCode::NOT_MODIFIED
        {
            return Ok(response);
        }
        // A delta in which every row is new is a little longer than its text.
        let body = response.body_mut().whole(2 * LIST_BYTES_MAX).await;
        if let Ok(body) = body
            && let Some(header) = response.headers_mut().remove(X_CURIA_DELTA)
            && let Some(encoding) = Encoding::parse(&header)
            && let Some(text) = lists.take(&key, encoding, &body)
        {
            *response.body_mut() = text.into();
            return Ok(response);
        }
        lists.forget_name(&key);
        asked.headers.remove(X_CURIA_DELTA);
        asked.wait_until = asked.wait_until.map(|_| Instant::now());
        relay(links, &asked, hold).await
    }

    /// Keeps and returns the text of a response; `None` if its base is gone, or its digest differs.
    pub(super) fn take(&self, key: &[u8], encoding: Encoding, body: &[u8]) -> Option<Bytes> {
        let text = match (encoding, self.last(key)) {
            (_, Some((held, text))) if encoding.name() == held => return Some(text),
            (Encoding::Whole { .. }, _) => body.to_vec(),
            (Encoding::Delta { base, digest, .. }, Some((held, text))) if base == held => {
                apply_delta(&text, body, LIST_BYTES_MAX)
                    .filter(|it| shared::digest(it) == digest)?
            }
            (Encoding::Delta { .. }, _) => return None,
        };
        Some(self.keep_list(key, encoding.name(), text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delta_counts_only_with_its_base_its_digest_and_its_token() {
        let (lists, delta) = (LastResults::default(), b"\0\x01\0\0\0\x02\0\0\0");
        let expected = shared::digest(b"bc");
        let whole = Encoding::Whole { name: 1 };
        let from = |base, digest| Encoding::Delta {
            name: 2,
            base,
            digest,
        };
        assert_eq!(lists.take(b"token", whole, b"abcd").unwrap(), "abcd");
        assert_eq!(lists.take(b"other", from(1, expected), delta), None);
        assert_eq!(lists.take(b"token", from(3, expected), delta), None);
        assert_eq!(lists.take(b"token", from(1, expected + 1), delta), None);
        for _ in 0..2 {
            assert_eq!(
                lists.take(b"token", from(1, expected), delta).unwrap(),
                "bc"
            );
        }
    }
}
