//! Tests of the HTTP API as a whole, and of unusual input.

mod abandoned;
mod admission;
mod browser;
mod gotchas;
mod hello;
mod invalid_input;
mod matrix;
mod ordinary_input;
mod refusals;
mod unusual_input;
