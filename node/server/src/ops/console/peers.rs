//! Queries all nodes of a tenant for a visitor, and answers such queries.
//!
//! Guarantees: a node answers only nodes of the same tenant, with what the visitor may see according to its own state,
//! and after it has recorded the query. Each node whose answer is missing is named, with the reason.
//!
//! Queries use the transport, because requests to HTTPS doors would miss nodes behind a firewall. The answering node
//! cannot verify that the visitor exists. This gives the sender no new right, because nodes may read all records of
//! their tenants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use keymesh_advisor::words::short;
use keymesh_client::system::random_bytes;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::printable::printable;
use keymesh_wire::suite::Level;

use super::waiting::shortened;
use crate::clock;
use crate::node::Node;
use crate::node::audit_search::newest::read_newest;
use crate::node::audit_search::newest::read_newest_copies;
use crate::node::console::queries::{Answer, Message, Question, Silence};
use crate::node::console::{MAX_ACCOUNT_CHARACTERS, Visitor};
use crate::ops::served;
use crate::transport::{Channel, SendError};

/// Time that a page waits for a node.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The lowest level at which all programs can read the audit records of queries.
const QUERIES_LEVEL: Level = Level(4);

/// The nodes whose answers are missing.
pub type Missing = BTreeMap<NodeId, Silence>;

impl Node {
    /// Queries all nodes of the visitor's tenant. `unpack` returns the content of an answer to this question.
    pub(super) async fn ask_nodes<T>(
        self: &Arc<Self>,
        visitor: &Visitor,
        question: &Question,
        unpack: fn(Answer) -> Option<T>,
    ) -> (Vec<(NodeId, T)>, Missing) {
        let view = self.view();
        let placed = view.tenants.get(&visitor.tenant).into_iter().flat_map(|held| held.tenant().nodes.keys());
        let ask = |node: NodeId| async move { (node, self.ask_node(node, visitor, question).await) };
        let (mut answers, mut missing) = (Vec::new(), Missing::new());
        for (node, answer) in join_all(placed.copied().map(ask)).await {
            match answer.and_then(|answer| unpack(answer).ok_or(Silence::Late)) {
                Ok(answer) => answers.push((node, answer)),
                Err(silence) => drop(missing.insert(node, silence)),
            }
        }
        (answers, missing)
    }

    async fn ask_node(
        self: &Arc<Self>,
        node: NodeId,
        visitor: &Visitor,
        question: &Question,
    ) -> Result<Answer, Silence> {
        let (id, answer) = self.queries.expect(node);
        let query = Message::Query { id, visitor: visitor.clone(), question: question.clone() };
        self.send_console_message(node, query).map_err(|error| match error {
            SendError::Down { .. } | SendError::NotListed { .. } => Silence::Unconnected,
            SendError::Full { .. } | SendError::TooLarge { .. } => Silence::Busy,
        })?;
        tokio::time::timeout(TIMEOUT, answer).await.ok().and_then(Result::ok).unwrap_or(Err(Silence::Late))
    }

    /// Sends a message to a node, which may be this one.
    fn send_console_message(self: &Arc<Self>, to: NodeId, message: Message) -> Result<(), SendError> {
        if to == self.me {
            self.on_console_message(to, message);
            return Ok(());
        }
        // These messages can always be encoded.
        self.transport.send(to, Channel::Console, serde_json::to_vec(&message).unwrap_or_default())
    }

    fn reply(self: &Arc<Self>, to: NodeId, id: u64, answer: Result<Answer, Silence>) {
        if let Err(error) = self.send_console_message(to, Message::Reply { id, answer }) {
            tracing::debug!(%error, "cannot answer a console");
        }
    }

    /// Handles a query or an answer of a node, without waiting.
    pub fn on_console_message(self: &Arc<Self>, from: NodeId, message: Message) {
        let (id, visitor, question) = match message {
            Message::Reply { id, answer } => return self.queries.deliver(from, id, answer),
            Message::Query { id, visitor, question } => (id, visitor, question),
        };
        // Only nodes of the tenant can use up the limits.
        let view = self.view();
        if !view.tenant(&visitor.tenant).is_some_and(|held| view.counts(held.tenant(), &from)) {
            return self.reply(from, id, Err(Silence::Refused));
        }
        let Some(turn) = self.queries.admit(from) else { return self.reply(from, id, Err(Silence::Busy)) };
        let node = self.clone();
        tokio::spawn(async move {
            let answer = node.answer_query(from, visitor, question).await.map_err(|error| match error.code {
                Code::Refused | Code::NotServedHere => Silence::Refused,
                _ => Silence::Busy,
            });
            node.reply(from, id, answer);
            drop(turn);
        });
    }

    async fn answer_query(
        self: &Arc<Self>,
        from: NodeId,
        visitor: Visitor,
        question: Question,
    ) -> Result<Answer, WireError> {
        let (view, caller) = (self.view(), super::caller_of(&visitor));
        let tenant = served(&view, &visitor.tenant)?.clone();
        let level = tenant.tenant().level;
        let readable = self.readable(Some(&caller), Default::default()).map(|(.., readable)| readable);
        match question {
            Question::Waiting => {
                let waiting = self.awaited_releases(Some(&caller), caller.tenant.into()).await?;
                self.record_query(from, visitor, level).await?;
                let disks = self.disk_requests(Some(&caller), caller.tenant.into(), Default::default()).await;
                Ok(Answer::Waiting(Box::new(shortened(waiting, disks.unwrap_or_default()))))
            }
            Question::Requests(filter) => {
                let readable = readable?;
                self.record_query(from, visitor, level).await?;
                let found = self.audit_search.ask(move |index| read_newest(index, tenant.tenant(), &filter, &readable));
                found.await.map(Answer::Requests)
            }
            Question::Copies(writer, filter) => {
                let readable = readable?;
                self.record_query(from, visitor, level).await?;
                let read =
                    move |index: &mut _| read_newest_copies(index, tenant.tenant(), (&filter, &readable), writer);
                self.copies_search.ask(read).await.map(Answer::Requests)
            }
            Question::Day => {
                let (readable, node, now) = (readable?, self.clone(), clock::wall());
                self.record_query(from, visitor, level).await?;
                let day =
                    self.audit_search.ask(move |index| node.queries.days.count(index, caller.tenant, &readable, now));
                day.await.map(Answer::Day)
            }
        }
    }

    /// Records a query in the node's log and, unless earlier versions may have to read the tenant's records, in the
    /// audit log.
    async fn record_query(&self, from: NodeId, mut visitor: Visitor, level: Option<Level>) -> Result<(), WireError> {
        let clip = |account: String| printable(&account).chars().take(MAX_ACCOUNT_CHARACTERS).collect();
        visitor.account = visitor.account.map(clip);
        let now = clock::now();
        if self.queries.is_recorded(from, &visitor, level, now.boot) {
            return Ok(());
        }
        let Visitor { principal, tenant, account } = &visitor;
        if level >= Some(QUERIES_LEVEL) {
            let request = RequestId::from_bytes(random_bytes());
            let mut record = AuditRecord::new(AuditKind::ConsoleQuery, Outcome::Allowed, now.wall, self.me, request);
            let account = account.as_ref().map(|account| format!(", with the account {account}")).unwrap_or_default();
            let node = self.view().members.get(&from).map(|card| card.name.clone()).unwrap_or_default();
            (record.tenant, record.asker) = (Some(*tenant), Some(*principal));
            record.reason =
                Some(format!("{} read at the console of {node} ({}){account}", short(principal), short(&from)));
            record.origin = Some(from.to_string());
            self.audit.record(&record).await?;
        }
        tracing::info!(console = %from, %tenant, visitor = %principal, account, "a console reads requests for keys");
        self.queries.note_record(from, visitor, level, now.boot);
        Ok(())
    }
}
