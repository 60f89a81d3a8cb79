//! Tests of the workspace as a whole: its documentation and its dependencies.

mod docs;
mod layers;
mod same_features;
