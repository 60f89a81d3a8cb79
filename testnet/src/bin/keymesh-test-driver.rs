//! A CSI driver for the tests of `keymesh-csi`.

use clap::Parser as _;
use keymesh_testnet::csi::driver::Driver;

fn main() -> std::io::Result<()> {
    tokio::runtime::Runtime::new()?.block_on(Driver::parse().serve())
}
