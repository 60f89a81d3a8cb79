//! Tests of the workspace as a whole: its documentation, its dependencies and its public interfaces.

mod docs;
mod layers;
mod released_api;
mod same_features;
