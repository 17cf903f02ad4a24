//! Tests of filter expressions.

mod errors;
mod examples;
mod limits;
mod model;
