//! Tests of the work queue, natively and as WebAssembly.

mod assignment;
mod documents;
mod histories;
mod limits;
mod model;
mod payloads;
mod results;
mod steps;
mod support;
