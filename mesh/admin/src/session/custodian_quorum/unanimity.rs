//! Answers on which a quorum and all other nodes that answer agree.
//!
//! A single node can have a revocation or proposal that the others lack, for example in a partition. Only its signed
//! statements show whether it tells the truth, so one dissenter is enough to make the caller read these.

use std::collections::BTreeSet;

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_wire::entries::{Parents, TenantOverview};
use keymesh_wire::error::Code;
use keymesh_wire::ids::StatementId;

use super::{CustodianQuorum, RETRY_DELAY, TIMEOUT};
use crate::error::{AdminError, ErrorKind};
use crate::session::connect;
use crate::session::env::{Door, Env};

impl CustodianQuorum {
    /// Includes the nodes at these doors in [`CustodianQuorum::unanimous`], as far as they answer.
    ///
    /// # Errors
    /// If they do not show the overview of the members.
    pub(crate) fn include(&mut self, env: &Env, doors: &[Door]) -> Result<(), AdminError> {
        let (mesh, signer, tenant) = (env.mesh()?, env.signer()?, self.document.into());
        let is_asked = |door: &&Door| {
            self.doors().any(|member| member.address == door.address)
                || self.failed.iter().any(|error| error.address() == door.address)
        };
        let doors: Vec<Door> = doors.iter().filter(|door| !is_asked(door)).cloned().collect();
        let path = format!("/v1/documents/{}/frame", self.document);
        let join = |door: &Door| {
            let mut session = connect::open_session(env, door, mesh, &*signer, tenant)?;
            session.get_json::<TenantOverview>(&path).map(|_| session)
        };
        for (_, answer) in connect::query_all(env, &doors, join) {
            match answer {
                Ok(session) => self.others.push(session),
                Err(error) => self.failed.push(error),
            }
        }
        // A node of an earlier version shows only statements.
        if self.failed.iter().any(|error| error.code() == Some(Code::NotFound)) {
            return Err(AdminError::stopped_answering(Vec::new()));
        }
        if self.others.is_empty() && self.agrees() {
            return Ok(());
        }
        let overview: TenantOverview = self.unanimous(|session, _| session.get_json(&path))?;
        // The members were verified with their first overviews.
        if self.overviews().all(|known| *known != overview) {
            return Err(disagreement());
        }
        self.members.iter_mut().for_each(|member| member.overview = overview.clone());
        Ok(())
    }

    /// Returns the parents that any member names for the user's next statement.
    pub(crate) fn all_parents(&mut self) -> Result<BTreeSet<StatementId>, AdminError> {
        let answers: Vec<Parents> = self.ask("/parents")?;
        Ok(answers.into_iter().flat_map(|answer| answer.parents).collect())
    }

    /// Returns the answer of all nodes, once it is the same. `ask` gets a session and the path of the document.
    ///
    /// # Errors
    /// [`ErrorKind::Disagree`]; [`ErrorKind::StoppedAnswering`] if a node fails or does not know the request.
    pub(crate) fn unanimous<T: PartialEq + Send>(
        &mut self,
        ask: impl Fn(&mut Session, &str) -> Result<T, ClientError> + Sync,
    ) -> Result<T, AdminError> {
        let path = format!("/v1/documents/{}", self.document);
        let (until, mut pause) = (self.platform.instant() + TIMEOUT / 4, RETRY_DELAY);
        loop {
            let sessions = self.members.iter_mut().map(|member| &mut member.session).chain(&mut self.others);
            let answers = self.platform.map_all(sessions, |session| ask(session, &path));
            let answers: Result<Vec<T>, ClientError> = answers.into_iter().collect();
            let mut answers = answers.map_err(|error| AdminError::stopped_answering(vec![error]))?;
            answers.dedup();
            match answers.pop() {
                Some(answer) if answers.is_empty() => return Ok(answer),
                _ if self.platform.instant() >= until => return Err(disagreement()),
                _ => self.platform.sleep(pause),
            }
            pause *= 2;
        }
    }
}

fn disagreement() -> AdminError {
    AdminError::new(ErrorKind::Disagree, "the nodes show different states of the tenant")
        .hint("compare them with `keymesh digest`")
}
