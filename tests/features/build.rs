//! Without a build script, cargo would ignore the features for macros.

fn main() {}
