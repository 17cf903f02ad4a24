//! Tests of authorization that depends on stored objects, and of lists that a token may read in part.
//!
//! `api/matrix.rs` tests the permission of each route, and its denial messages.

mod agent;
mod catalog;
mod kv;
mod watches;

use crate::cluster::http::Answer;

/// The values of a field in the elements of a list, wherever it lies.
fn all(answer: &Answer, path: &[&str]) -> Vec<String> {
    let json = answer.json();
    let list = json
        .as_array()
        .unwrap_or_else(|| panic!("{}", answer.text()));
    let found = list.iter().map(|element| {
        let value = path.iter().fold(element, |value, name| &value[*name]);
        value.as_str().unwrap_or_default().to_owned()
    });
    found.collect()
}
