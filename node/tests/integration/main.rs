//! Tests of the node's public interfaces: HTTPS, transport, disk and command line.

mod audit;
mod bad_input;
mod console;
mod disk_full;
mod disk_kill;
mod door_bad_input;
mod door_openapi;
mod door_release;
mod entries;
mod first_block;
mod first_request;
mod listener;
mod policy_offline;
mod scopes;
mod support;
mod transport;
