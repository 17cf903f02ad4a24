//! `/ui/`: the static files of the dashboard.
//!
//! They hold no data and need no token. Redirects are relative, so that a proxy may add a path prefix.

use bytes::Bytes;
use curia_gateway::RowStream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::HttpError,
    response::reply::{Content, Reply},
};

/// Answers a GET of `/ui` followed by `rest`, which is empty or begins with a slash.
pub(crate) fn answer<R: RowStream>(
    is_enabled: bool,
    rest: &str,
    headers: &HeaderMap,
) -> Result<Reply<R>, HttpError> {
    let not_found = |text: &'static str| HttpError::new(StatusCode::NOT_FOUND, text);
    if !is_enabled {
        return Err(not_found(
            "The dashboard is disabled on this agent: start it with -ui, or set ui_config.enabled = true \
             and reload\n",
        ));
    }
    let Some(path) = rest.strip_prefix('/') else {
        return Ok(redirect());
    };
    let asset = curia_ui::asset(path)
        .ok_or_else(|| not_found("The dashboard has no such file: open /ui/\n"))?;
    // Weak, because the body may be compressed.
    let etag = HeaderValue::try_from(format!("W/\"{:016x}\"", xxh3_64(asset.bytes)))
        .expect("hexadecimal digits are header text");
    let mut reply = match headers.get(header::IF_NONE_MATCH) == Some(&etag) {
        true => Reply::new(StatusCode::NOT_MODIFIED, Content::Empty),
        false => Reply::new(
            StatusCode::OK,
            Content::Whole(Bytes::from_static(asset.bytes)),
        ),
    };
    for (name, value) in [
        (header::CONTENT_TYPE, asset.content_type),
        // A browser must not combine modules from before and after an upgrade.
        (header::CACHE_CONTROL, "no-cache"),
        (
            header::CONTENT_SECURITY_POLICY,
            curia_ui::CONTENT_SECURITY_POLICY,
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        reply = reply.header(name, HeaderValue::from_static(value));
    }
    Ok(reply.header(header::ETAG, etag))
}

/// Whether a request comes from a browser. Other clients of `/` are health checks, which expect 200.
pub(crate) fn is_from_browser(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT);
    accept.is_some_and(|types| types.as_bytes().starts_with(b"text/html"))
}

/// Redirects `/` or `/ui` to the dashboard. Not permanently, because the dashboard may be disabled later.
pub(crate) fn redirect<R: RowStream>() -> Reply<R> {
    let location = HeaderValue::from_static("ui/");
    Reply::new(StatusCode::FOUND, Content::Empty).header(header::LOCATION, location)
}
