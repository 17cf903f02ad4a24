//! Validates the destinations of the snapshot agent, without contacting any.

use std::path::PathBuf;

use rusty_s3::{Bucket, UrlStyle};
use url::{Host, Url};

use super::{
    Environment,
    values::{Given, Values},
};
use crate::commands::snapshot::agent::s3::{Keys, S3, credentials::Source};

const KEY_PREFIX: &str = "consul-snapshot";

/// A directory must exist: creating it would hide a missing mount.
pub(super) fn directory(given: &Given) -> Result<PathBuf, String> {
    let path = PathBuf::from(&given.text);
    match path.is_dir() {
        true => Ok(path),
        false => Err(format!(
            "{}: {} is not a directory: create it first",
            given.origin, given.text
        )),
    }
}

/// The bucket of an `aws_storage` block; `None` if the block has only Consul's defaults.
pub(super) fn s3(
    values: &Values,
    environment: Environment<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<S3>, String> {
    let Some(name) = values.get("aws_storage.s3_bucket") else {
        let is_set = |(key, given): &(&&str, &Given)| {
            key.starts_with("aws_storage.") && !matches!(&*given.text, "false" | KEY_PREFIX)
        };
        return match values.0.iter().find(is_set) {
            Some((_, given)) => Err(format!(
                "{}: no bucket is set: add -aws-s3-bucket (s3_bucket in the same block)",
                given.origin
            )),
            None => Ok(None),
        };
    };
    let bucket = bucket(name, values, environment)?;
    let keys = keys(values, warnings)?;
    let is_encrypted = values.is_on("aws_storage.s3_server_side_encryption")?;
    let given = ["access_key_id", "secret_access_key", "session_token"];
    let given = given.map(|key| values.text(&format!("aws_storage.{key}")));
    S3::new(
        bucket,
        keys,
        is_encrypted,
        Source::find(given, environment)?,
    )
    .map(Some)
}

pub(super) fn bucket(
    name: &Given,
    values: &Values,
    environment: Environment<'_>,
) -> Result<Bucket, String> {
    let Given { text: name, origin } = name;
    let is_name = |text: &str, signs: &str| {
        text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    if !is_name(name, ".-_") {
        return Err(format!(
            "{origin}: must be only the bucket's name; a folder goes into -aws-s3-key-prefix"
        ));
    }
    let region = values.text("aws_storage.s3_region");
    let region =
        region.or_else(|| environment("AWS_REGION").or_else(|| environment("AWS_DEFAULT_REGION")));
    let Some(region) = region.filter(|region| is_name(region, "-_")) else {
        return Err(format!(
            "{origin}: the bucket needs a region, such as us-east-1: set -aws-s3-region (s3_region)"
        ));
    };
    let endpoint = values.text("aws_storage.s3_endpoint");
    let endpoint = endpoint
        .or_else(|| environment("AWS_S3_ENDPOINT"))
        .unwrap_or_else(|| {
            let country = if region.starts_with("cn-") { ".cn" } else { "" };
            format!("s3.{region}.amazonaws.com{country}")
        });
    let endpoint = endpoint_url(&endpoint).ok_or(
        "-aws-s3-endpoint (s3_endpoint, AWS_S3_ENDPOINT): must be an https:// or http:// URL \
         without credentials or a query",
    )?;
    // An IP address has no subdomains, and a wildcard certificate covers only one label.
    let is_subdomain = matches!(endpoint.host(), Some(Host::Domain(host)) if host != "localhost")
        && endpoint.path() == "/"
        && !name.contains(|c: char| c == '.' || c == '_' || c.is_ascii_uppercase());
    let style = match values.is_on("aws_storage.s3_force_path_style")? || !is_subdomain {
        true => UrlStyle::Path,
        false => UrlStyle::VirtualHost,
    };
    Bucket::new(endpoint, style, name.clone(), region).map_err(|error| format!("{origin}: {error}"))
}

fn endpoint_url(text: &str) -> Option<Url> {
    let scheme = if text.contains("://") { "" } else { "https://" };
    // Without the final slash, the bucket's name would replace the last segment of a path.
    let url = Url::parse(&format!("{scheme}{}/", text.trim_end_matches('/')));
    url.ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
    })
}

fn keys(values: &Values, warnings: &mut Vec<String>) -> Result<Keys, String> {
    let path = |Given { text, origin }: &Given| {
        let path = text.trim_matches('/');
        // A URL cannot address such a key.
        match path.split('/').any(|segment| matches!(segment, "." | "..")) {
            true => Err(format!("{origin}: must not contain a segment . or ..")),
            false => Ok(path.to_owned()),
        }
    };
    let prefix = values.get("aws_storage.s3_key_prefix");
    let Some(name) = values.get("aws_storage.s3_static_snapshot_name") else {
        let prefix = prefix.map_or(Ok(KEY_PREFIX.to_owned()), path)?;
        let slash = if prefix.is_empty() { "" } else { "/" };
        return Ok(Keys::Below(format!("{prefix}{slash}")));
    };
    if let Some(prefix) = prefix.filter(|prefix| prefix.text != KEY_PREFIX) {
        warnings.push(format!(
            "{} is ignored, because the static snapshot name is the whole key",
            prefix.origin
        ));
    }
    match path(name)? {
        key if key.is_empty() => Err(format!("{}: must name an object", name.origin)),
        key => Ok(Keys::Static(key)),
    }
}
