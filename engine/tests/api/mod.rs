//! Tests of the HTTP API as a whole, and of unusual input.

mod admission;
mod gotchas;
mod invalid_input;
mod matrix;
mod unusual_input;
