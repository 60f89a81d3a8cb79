//! Tests with real processes.

mod advice;
mod buckets;
mod clients;
mod demo;
mod environment;
mod first_evening;
mod lives;
mod manual;
mod monitoring;
mod operators;
mod packaging;
mod production;
mod quickstart;
mod recovery;
mod scenarios;
