//! `keymesh-agent`: the instance's command line. [`cli`] lists the commands, and the library does the work.

mod cli;
mod commands;
mod help;

use std::process::ExitCode;

use commands::report::print_stderr;

fn main() -> ExitCode {
    let hardening = keymesh_wire::hardening::harden();
    if !hardening.is_complete() {
        print_stderr(&format!("warning: this process is not fully protected: {hardening}"));
    }
    cli::run()
}
