//! `/ui/`: the static files of the dashboard.
//!
//! They hold no data and need no token. Redirects are relative, so that a proxy may add a path prefix.

use bytes::Bytes;
use curia_config::http_rules::HttpRules;
use curia_gateway::RowStream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::HttpError,
    response::reply::{Content, Reply},
};

/// How the dashboard's script reaches the API from a path of one segment.
const API_FROM_DASHBOARD: &str = "`../v1/";

/// A file of the dashboard at `/<ui_path>/`, whose relative URL of the API must leave each segment of that path.
fn contents(bytes: &'static [u8], ui_path: &str) -> Bytes {
    let depth = ui_path.split('/').count();
    match std::str::from_utf8(bytes) {
        Ok(text) if depth > 1 => {
            let api = format!("`{}v1/", "../".repeat(depth));
            text.replace(API_FROM_DASHBOARD, &api).into()
        }
        _ => Bytes::from_static(bytes),
    }
}

/// Answers a GET of a file of the dashboard; `None` for the dashboard's path without a slash.
pub(crate) fn answer<R: RowStream>(
    rules: &HttpRules,
    file: Option<&str>,
    headers: &HeaderMap,
) -> Result<Reply<R>, HttpError> {
    let ui_path = rules.ui_path();
    if !rules.ui {
        return Err(HttpError::new(
            StatusCode::NOT_FOUND,
            "The dashboard is disabled on this agent: start it with -ui, or set ui_config.enabled = true \
             and reload\n",
        ));
    }
    let Some(path) = file else {
        return Ok(redirect(ui_path.rsplit('/').next().unwrap_or(ui_path)));
    };
    let asset = curia_ui::asset(path).ok_or_else(|| {
        let why = format!("The dashboard has no such file: open /{ui_path}/\n");
        HttpError::new(StatusCode::NOT_FOUND, why)
    })?;
    let contents = contents(asset.bytes, ui_path);
    // Weak, because the body may be compressed.
    let etag = HeaderValue::try_from(format!("W/\"{:016x}\"", xxh3_64(&contents)))
        .expect("hexadecimal digits are header text");
    let mut reply = match headers.get(header::IF_NONE_MATCH) == Some(&etag) {
        true => Reply::new(StatusCode::NOT_MODIFIED, Content::Empty),
        false => Reply::new(StatusCode::OK, Content::Whole(contents)),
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

/// Redirects to the dashboard at the relative `path`. Not permanently, because the dashboard may be disabled later.
pub(crate) fn redirect<R: RowStream>(path: &str) -> Reply<R> {
    let location = HeaderValue::try_from(format!("{path}/"))
        .expect("the configuration allows only ASCII words");
    Reply::new(StatusCode::FOUND, Content::Empty).header(header::LOCATION, location)
}
