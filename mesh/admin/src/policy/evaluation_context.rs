//! The context in which a policy is evaluated: a tenant with the policies in force, or with drafts instead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::check_annotations;
use keymesh_advisor::policy::draft::{Draft, with_drafts};
use keymesh_advisor::policy::explain::Explainer;
use keymesh_advisor::policy::history::{State, history};
use keymesh_entries::excerpts::policies::{PolicyExcerpt, PolicyOrigin};
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::policy::{Policy, PolicyError, PolicyRequest, ScopeHeads};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::{KeyTarget, TenantView, with_request};
use keymesh_wire::body::{InstanceFacts, Scope};
use keymesh_wire::carried::explain_wrapping;
use keymesh_wire::ids::{KeyId, StatementId};
use keymesh_wire::limits::POLICY_BYTES;
use keymesh_wire::text;
use keymesh_wire::time::WallTime;

use crate::error::{AdminError, ErrorKind};
use crate::session::clock;
use crate::session::connect::FetchedDocument;
use crate::session::env::Env;
use crate::session::names::{self, principal_names};
use crate::text::names::{Names, scope_path};

/// The file of a draft that replaces a policy in force, if there is one, and its scope.
#[derive(Debug, Default)]
pub struct DraftSource {
    pub policy: Option<PathBuf>,
    /// Required if several scopes have a policy.
    pub scope: Option<String>,
}

impl DraftSource {
    /// Reads the draft, if any.
    pub fn read(&self, tenant: &PartialState) -> Result<Option<DraftFile>, AdminError> {
        self.policy.as_deref().map(|file| DraftFile::read(tenant, file, self.scope.as_deref())).transpose()
    }

    /// Reads the draft for this scope.
    pub(crate) fn read_for(&self, scope: Scope) -> Result<Option<DraftFile>, AdminError> {
        let Some(path) = &self.policy else { return Ok(None) };
        let (text, policy) = read(path)?;
        Ok(Some(DraftFile { path: path.clone(), draft: Draft { scope, text, policy } }))
    }

    /// Returns true if there is a draft.
    pub fn is_given(&self) -> bool {
        self.policy.is_some()
    }

    /// Returns the scope.
    pub fn scope(&self) -> Option<&str> {
        self.scope.as_deref()
    }
}

#[derive(Debug, Clone)]
pub struct DraftFile {
    pub path: PathBuf,
    pub draft: Draft,
}

impl DraftFile {
    /// Reads a draft for a scope. Without a scope, uses the only one that has a policy.
    pub fn read(tenant: &PartialState, path: &Path, scope: Option<&str>) -> Result<Self, AdminError> {
        let (text, policy) = read(path)?;
        let scope = match scope {
            Some(scope) => names::scope(tenant, scope)?,
            None => only_scope(tenant, path)?,
        };
        Ok(Self { path: path.to_owned(), draft: Draft { scope, text, policy } })
    }
}

fn only_scope(tenant: &PartialState, path: &Path) -> Result<Scope, AdminError> {
    let scopes: Vec<&Scope> = tenant.policies().keys().collect();
    if let [only] = scopes.as_slice() {
        return Ok(**only);
    }
    let known: Vec<String> = scopes.iter().map(|scope| scope_path(tenant, scope)).collect();
    let state = match known.as_slice() {
        [] => "the tenant has no policy yet".to_owned(),
        known => format!("there are policies for {}", known.join(", ")),
    };
    Err(AdminError::usage(format!("name the scope of {} with --scope SCOPE-PATH; {state}", path.display())))
}

/// Reads a policy file, and checks that every node can read the policy.
pub fn read(path: &Path) -> Result<(String, Policy), AdminError> {
    // UTF-16 needs twice the size of a policy. A policy that is too long has its own error message.
    parsed(path, text::read(path, 4 * POLICY_BYTES)?)
}

/// Parses the text of a policy, which comes from `path`.
pub fn parsed(path: &Path, text: String) -> Result<(String, Policy), AdminError> {
    let wrong = |source| AdminError::new(ErrorKind::Policy, format!("{}: {source}", path.display()));
    let policy = Policy::parse(&text).map_err(|mut source| {
        if let PolicyError::Syntax { line, message, .. } = &mut source
            && let Some(cause) =
                explain_wrapping(&text).map(str::to_owned).or_else(|| text::explain_look_alike(&text, *line))
        {
            message.push_str(&format!("; {cause}"));
        }
        wrong(source)
    })?;
    // Nodes accept any annotation, so errors in keymesh's own can only be detected here.
    check_annotations(&text, &policy).map_err(wrong)?;
    Ok((text, policy))
}

/// A tenant with the policies to evaluate.
#[derive(Debug)]
pub(crate) struct EvaluationContext {
    /// The tenant, as used for the decision on a release.
    pub view: Arc<TenantView>,
    /// The authors of policies, and the paths of keys that the view lacks.
    pub policies: PolicyExcerpt,
    /// The names of principals.
    pub names: Names,
    /// The time of the evaluation.
    pub now: WallTime,
    /// The registered client for which the machine asks, if it is a gateway.
    pub client: Option<String>,
    /// Explains decisions with the texts of the view's policies.
    pub explainer: Explainer,
    files: BTreeMap<StatementId, PathBuf>,
}

impl EvaluationContext {
    /// Creates the context of a document with the policies in force.
    pub fn of(env: &Env, held: &FetchedDocument) -> Self {
        let names = principal_names(env, held.tenant());
        let origins = history(&held.document, None).into_iter().map(|version| {
            let waits = version.state == State::Agreed;
            (version.statement, PolicyOrigin { author: version.author, time: version.time, waits })
        });
        Self {
            policies: PolicyExcerpt { origins: origins.collect(), keys: BTreeMap::new() },
            names,
            ..Self::of_state(held.document.state(), clock::best(env))
        }
    }

    /// Creates the context from a tenant's state alone, without the history of its policies.
    pub(crate) fn of_state(state: &Arc<DocumentState>, now: WallTime) -> Self {
        let Some(view) = TenantView::build(state, None, Ciphertexts::default(), &mut BTreeMap::new()) else {
            unreachable!("fetched as a tenant's document and checked to be one")
        };
        Self::of_view(Arc::new(view), PolicyExcerpt::default(), now)
    }

    /// Creates the context of a tenant that may have been read in part.
    pub(crate) fn of_view(view: Arc<TenantView>, policies: PolicyExcerpt, now: WallTime) -> Self {
        Self {
            explainer: explainer(&view),
            view,
            policies,
            names: Names::default(),
            now,
            client: None,
            files: BTreeMap::new(),
        }
    }

    /// Returns this context with another state of the same tenant.
    pub fn on(self, state: &Arc<DocumentState>) -> Self {
        let Self { view, explainer, .. } = Self::of_state(state, self.now);
        Self { view, explainer, ..self }
    }

    /// Returns this context with drafts instead of policies in force.
    pub fn with(&self, drafts: &[DraftFile]) -> Self {
        let texts: Vec<Draft> = drafts.iter().map(|file| file.draft.clone()).collect();
        let files = drafts.iter().enumerate().map(|(place, file)| (Draft::statement(place), file.path.clone()));
        let view = with_drafts(&self.view, &texts);
        Self {
            explainer: explainer(&view),
            view,
            policies: self.policies.clone(),
            names: self.names.clone(),
            now: self.now,
            client: self.client.clone(),
            files: files.collect(),
        }
    }

    pub fn tenant(&self) -> &TenantState {
        self.view.tenant()
    }

    /// Returns the file of a draft.
    pub fn file(&self, statement: &StatementId) -> Option<&Path> {
        self.files.get(statement).map(PathBuf::as_path)
    }

    /// Returns the first draft, with its scope.
    pub fn draft(&self) -> Option<(&Path, &Scope)> {
        let (statement, path) = self.files.first_key_value()?;
        let mut policies = self.tenant().policies.iter();
        let (scope, _) = policies.find(|(_, heads)| heads.iter().any(|head| head.statement == *statement))?;
        Some((path, scope))
    }

    /// Returns who signed a policy, and when.
    pub fn origin(&self, statement: &StatementId) -> Option<&PolicyOrigin> {
        self.policies.origins.get(statement)
    }

    /// Returns a key with the policies that apply to it.
    fn target(&self, key: &KeyId) -> Option<Arc<KeyTarget>> {
        self.view.target(key)
    }

    /// Calls `ask` with the policies of a key and a request of an instance. Returns `None` if the key does not exist.
    pub fn ask<T>(
        &self,
        key: &KeyId,
        facts: &InstanceFacts,
        ask: impl FnOnce(&[ScopeHeads<'_>], &PolicyRequest<'_>) -> T,
    ) -> Option<T> {
        let target = self.target(key)?;
        let scopes = self.view.heads_for(&target);
        let client = self.client.as_deref();
        with_request(self.tenant(), key, facts, self.now, |request| ask(&scopes, &PolicyRequest { client, ..*request }))
    }
}

fn explainer(view: &TenantView) -> Explainer {
    let heads = view.tenant().policies.values().flatten();
    Explainer::new(heads.map(|head| (head.statement, head.text.clone())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_policy_with_an_error_is_refused_with_file_and_line() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("p.cedar");
        fs::write(&path, "permit (principal, action, resource);\npermit (principal, action resource);\n")
            .expect("written");
        let error = read(&path).expect_err("refused").to_string();
        assert!(error.contains("p.cedar: line 2"), "{error}");
    }

    #[test]
    fn a_misspelt_annotation_is_refused_before_signing() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("p.cedar");
        fs::write(&path, "@when_revoked(\"closed\") permit (principal, action, resource);\n").expect("written");
        let error = read(&path).expect_err("refused").to_string();
        assert!(error.contains("p.cedar: line 1") && error.contains("`close`"), "{error}");
    }
}
