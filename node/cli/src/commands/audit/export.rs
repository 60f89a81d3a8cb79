//! Exports audit records for other programs: one JSON object per line, in keymesh's own format or as OCSF events.

use std::io::{self, BufWriter, Write};

use keymesh_admin::audit::filter::Filter;
use keymesh_admin::audit::history;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::audit::{AuditReport, RecordReport};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::printable;
use keymesh_server::ocsf;
use serde_json::Value;

use super::Format;
use crate::output::Output;

/// Writes the matching records to standard output, and the state of the logs to standard error.
pub fn run(env: &Env, filter: &Filter, format: Format) -> Result<Output, AdminError> {
    let mut lines = Lines::new();
    let AuditReport { logs, notes, .. } =
        history::export(env, filter, &mut |record| lines.write(&line(&record, format)))?;
    lines.flush()?;
    for line in logs.lines().into_iter().chain(notes) {
        env.progress(line);
    }
    Ok(Output::printed().bad_if(logs.is_broken()))
}

/// Formats a record as one line.
pub fn line(record: &RecordReport, format: Format) -> String {
    match format {
        // A value has its keys in the order of the alphabet, as in earlier versions.
        Format::Jsonl => serde_json::to_value(record).unwrap_or(Value::Null).to_string(),
        Format::Ocsf => {
            let RecordReport { node_name, sequence, key_path, copied_on, record } = record;
            let mut event = ocsf::event(record, *sequence, node_name, key_path.as_deref());
            if !copied_on.is_empty() {
                event["unmapped"]["copied_on"] = copied_on.as_slice().into();
            }
            event.to_string()
        }
        Format::Table => {
            let [time, node, seq, kind, outcome, instance, key, reason] = record.cells(record.node_name.clone());
            let client = record.client_cells().filter(|cell| *cell != "-").map(|cell| format!("  {cell}"));
            let client: String = client.collect();
            let line =
                format!("{time}  {node:<8}  {seq:>6}  {kind:<14}  {outcome:<7}  {instance}  {key}{client}  {reason}");
            printable(line.trim_end())
        }
    }
}

/// Writes lines to standard output.
#[derive(Debug)]
pub(crate) struct Lines(BufWriter<io::Stdout>);

impl Lines {
    pub fn new() -> Self {
        Self(BufWriter::new(io::stdout()))
    }

    /// Writes a line. Returns false if the reader has closed the output.
    ///
    /// # Errors
    /// If writing fails, for example to a file on a full disk.
    pub fn write(&mut self, line: &str) -> Result<bool, AdminError> {
        Self::written(writeln!(self.0, "{line}"))
    }

    /// Flushes the lines. Returns the same as [`Lines::write`].
    ///
    /// # Errors
    /// Like [`Lines::write`].
    pub fn flush(&mut self) -> Result<bool, AdminError> {
        Self::written(self.0.flush())
    }

    fn written(result: io::Result<()>) -> Result<bool, AdminError> {
        match result {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(source) => Err(AdminError::file("standard output", "write", source)),
        }
    }
}
