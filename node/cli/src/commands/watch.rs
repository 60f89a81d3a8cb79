//! `keymesh watch`: prints what happens, and sends it to a chat and to syslog.

mod webhook;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::{Env, User as _};
use keymesh_admin::session::tenant_lookup::tenant_id;
use keymesh_admin::text::format::{count, printable, to_json};
use keymesh_admin::text::period::Bound;
use keymesh_admin::watch::journal::{Destination, Journal, MAX_QUEUED};
use keymesh_admin::watch::{Event, Watcher};
use keymesh_server::config::Syslog;
use keymesh_server::forward::send_notices;
use keymesh_server::ocsf::Notice;
use keymesh_wire::ids::TenantId;
use tokio::runtime::Runtime;

use self::webhook::Webhook;
use super::audit::export::Lines;
use super::backup::sources::runtime;
use crate::input::flags::Terminal;
use crate::output::Output;

/// Pause between two rounds. With the time limits for silent nodes, a proposal is still sent within a minute.
const PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of messages to a webhook at a time, so that the other destinations do not wait for its backlog.
const MAX_MESSAGES: usize = 5;
/// Pause between these messages. Slack accepts one in each second.
const MESSAGE_PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `keymesh watch`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh watch
  keymesh watch --webhook slack.url --syslog tcp://siem.example:601
  keymesh watch --once --since 7d

Each event is one line of JSON. The command needs an admin or an auditor of the whole tenant, and continues where it last stopped.
The packages run it as keymesh-watch.service.")]
pub(crate) struct Watch {
    /// Also post events to the Slack or Mattermost webhook whose URL is in this file
    #[arg(long, value_name = "FILE")]
    webhook: Option<PathBuf>,
    /// Trust the authorities in this PEM file for the webhook [default: those of the system]
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_ca: Option<PathBuf>,
    /// Also send events as OCSF to this server: tcp://HOST:PORT, udp://HOST:PORT or unix:///dev/log
    #[arg(long, value_name = "SERVER", value_parser = parse_syslog)]
    syslog: Option<Syslog>,
    /// Remember the progress in this file [default: in a directory next to the context, such as context.watch]
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// At the first start, begin with the changes that were signed since this time, such as 2026-05-01 or 7d
    #[arg(long, value_name = "TIME")]
    since: Option<Bound>,
    /// Look once and exit, with status 1 if something could not be read or delivered
    #[arg(long)]
    once: bool,
}

fn parse_syslog(text: &str) -> Result<Syslog, &'static str> {
    text.parse().map_err(|()| "expected tcp://HOST:PORT, udp://HOST:PORT or unix:///PATH")
}

/// Runs until the reader closes the output.
pub fn run(env: &mut Env, watch: Watch) -> Result<Output, AdminError> {
    let webhook = watch.webhook.map(|file| Webhook::open(&file, watch.webhook_ca.as_ref())).transpose()?;
    env.signer()?;
    let tenant = tenant_id(env, None)?;
    let path = watch.state.map_or_else(|| Journal::default_path(env, tenant), Ok)?;
    let others = [watch.syslog.as_ref().map(|_| Destination::Syslog), webhook.as_ref().map(|_| Destination::Webhook)];
    let destinations = [Destination::Output].into_iter().chain(others.into_iter().flatten()).collect();
    let mut watcher = Watcher::new(env, tenant, Journal::open(&path, tenant, destinations)?);
    let mut sender = Sender { tenant, syslog: watch.syslog, webhook, runtime: runtime()?, failing: BTreeSet::new() };
    let (since, mut was_full) = (watch.since.map(|since| since.before(env.now())), false);
    if since.is_some() && !watcher.journal.is_new() {
        Terminal.progress(&format!("NOTE: --since has no effect, because {} says where to continue", path.display()));
    }
    loop {
        // Approvers should not wait for the slower queries.
        watcher.read_changes(env, since)?;
        if !sender.deliver(&mut watcher.journal)? {
            return Ok(Output::printed());
        }
        watcher.read_machines(env);
        watcher.read_conditions(env);
        if !sender.deliver(&mut watcher.journal)? {
            return Ok(Output::printed());
        }
        let is_full = watcher.journal.is_full();
        if is_full && !was_full {
            Terminal
                .progress(&format!("WARNING: {MAX_QUEUED} events are not delivered; later ones wait until they are"));
        }
        was_full = is_full;
        if watch.once {
            let has_backlog =
                sender.webhook.is_some() && !watcher.journal.undelivered(Destination::Webhook)?.is_empty();
            return Ok(Output::printed().bad_if(watcher.has_gaps() || has_backlog || !sender.failing.is_empty()));
        }
        thread::sleep(PAUSE);
    }
}

/// Delivers the events of a journal.
struct Sender {
    tenant: TenantId,
    syslog: Option<Syslog>,
    webhook: Option<Webhook>,
    runtime: Runtime,
    /// The destinations whose last attempt failed.
    failing: BTreeSet<Destination>,
}

impl Sender {
    /// Tries each destination. Returns false if the reader has closed the output.
    fn deliver(&mut self, journal: &mut Journal) -> Result<bool, AdminError> {
        let (mut lines, events) = (Lines::new(), journal.undelivered(Destination::Output)?);
        for event in events {
            if !lines.write(&to_json(event).to_string())? {
                return Ok(false);
            }
        }
        if !lines.flush()? {
            return Ok(false);
        }
        let printed = events.len();
        journal.note_delivered(Destination::Output, printed)?;

        let events = journal.undelivered(Destination::Syslog)?;
        if let Some(to) = self.syslog.as_ref().filter(|_| !events.is_empty()) {
            let notices = events.iter().map(|event| notice(self.tenant, event)).collect();
            let sent = self.runtime.block_on(send_notices(to, notices)).map(|()| events.len());
            self.note(journal, Destination::Syslog, sent)?;
        }
        for number in 0..MAX_MESSAGES {
            let events = journal.undelivered(Destination::Webhook)?;
            let Some(webhook) = self.webhook.as_ref().filter(|_| !events.is_empty()) else { break };
            if number > 0 {
                thread::sleep(MESSAGE_PAUSE);
            }
            let sent = self.runtime.block_on(webhook.post(events));
            if !self.note(journal, Destination::Webhook, sent)? {
                break;
            }
        }
        Ok(true)
    }

    /// Records how many events a destination has accepted, and reports the start and end of an outage. Returns false during one.
    fn note(&mut self, journal: &mut Journal, to: Destination, sent: io::Result<usize>) -> Result<bool, AdminError> {
        let name = if to == Destination::Syslog { "the syslog server" } else { "the webhook" };
        match &sent {
            Ok(events) => {
                journal.note_delivered(to, *events)?;
                if self.failing.remove(&to) {
                    Terminal.progress(&format!("{name} accepts events again"));
                }
            }
            Err(error) if self.failing.insert(to) => {
                let (events, error) = (count(journal.undelivered(to)?.len(), "event"), printable(&error.to_string()));
                Terminal
                    .progress(&format!("WARNING: cannot send {events} to {name}: {error}; kept for the next attempt"));
            }
            Err(_) => {}
        }
        Ok(sent.is_ok())
    }
}

fn notice(tenant: TenantId, event: &Event) -> Notice {
    let mut details = to_json(event);
    // These have their own fields.
    if let Some(fields) = details.as_object_mut() {
        fields.retain(|name, _| !["sequence", "time", "text", "change"].contains(&name.as_str()));
    }
    Notice {
        log: "watch",
        sequence: Some(event.sequence),
        time: event.time,
        message: format!("{}: {}", event.place, event.text),
        is_warning: event.is_warning(),
        tenant: Some(tenant).filter(|id| event.change.as_ref().is_none_or(|change| change.document == (*id).into())),
        change: event.change.clone(),
        details,
    }
}
