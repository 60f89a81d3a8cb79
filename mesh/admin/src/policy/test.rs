//! Checks that policies have the results that a file of examples expects.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use keymesh_mesh::policy::{PolicyRequest, ScopeHeads, evaluate};
use keymesh_mesh::state::tenant::{Key, Keyring, Lookup, Namespace};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::{CustodyClass, Generation, InstanceFacts, KeyState, Scope};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, MeshId, NamespaceId, PrincipalId, RootId, TenantId};
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::cases::{Case, Cases};
use super::evaluation_context::{DraftFile, DraftSource, EvaluationContext};
use super::render::way;
use crate::error::{AdminError, ErrorKind};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names::{self, parent_and_name};
use crate::text::Render;
use crate::text::format::{count, to_json};
use crate::text::names::key_path;
use crate::text::table::Table;
use crate::text::view::View;
use crate::text::words::class_word;

/// The result of a case.
struct Outcome {
    case: Case,
    facts: InstanceFacts,
    key: String,
    permitted: bool,
    /// Facts that the case omits.
    open: Vec<&'static str>,
    /// The facts to add to the case, if the result depends on omitted ones.
    depends: Option<String>,
    /// The reason for the result.
    why: String,
    note: Option<String>,
}

impl Outcome {
    fn is_expected(&self) -> bool {
        self.depends.is_none() && self.permitted == self.case.permit
    }

    fn result(&self) -> &'static str {
        match (&self.depends, self.permitted) {
            (Some(_), _) => "depends",
            (None, permitted) => word(permitted),
        }
    }
}

fn word(permits: bool) -> &'static str {
    if permits { "permit" } else { "refuse" }
}

/// The results of all cases in a file.
#[derive(Debug, Serialize)]
pub struct TestReport {
    file: String,
    cases: Vec<CaseReport>,
    passed: usize,
    failed: usize,
    /// The lines of cases that a table has as comments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<usize>,
}

/// The result of a case.
#[derive(Debug, Serialize)]
struct CaseReport {
    line: usize,
    name: Option<String>,
    key_path: String,
    /// The facts of the machine, without those that the case omits.
    facts: Map<String, Value>,
    expected: &'static str,
    result: &'static str,
    ok: bool,
    /// The reason for a result that is not the expected one.
    reason: Option<String>,
    note: Option<String>,
    /// The name of the case, or the facts in it.
    #[serde(skip)]
    title: String,
}

/// Tests policies against the cases in a file. `offline` uses only the policies in the file and the draft.
pub fn run(env: &Env, file: &Path, draft: &DraftSource, offline: bool) -> Result<TestReport, AdminError> {
    let mut tests = Cases::read(file)?;
    if offline && !draft.is_given() && tests.drafts.is_empty() {
        return Err(
            AdminError::usage("--offline needs policies").hint("add --policy FILE, or `[policies]` in the test file")
        );
    }
    let (state, context) = match offline {
        true => (offline_tenant(&tests), None),
        false => {
            let read = connect::tenant_document(env, None, NodeSelection::All)?;
            (read.held.tenant().clone(), Some(EvaluationContext::of(env, &read.held)))
        }
    };
    let cases = std::mem::take(&mut tests.cases);
    let mut known = Keys { state, is_offline: offline, keyrings: BTreeMap::new() };
    let keys = cases.iter().map(|case| {
        let key = known.find(case).and_then(|key| known.ensure_class(case, &key.0).map(|()| key));
        key.map_err(|error| tests.sheet.wrong(case.line, error))
    });
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let state = known.state;
    let (mut drafts, mut scopes) = (Vec::new(), BTreeSet::new());
    for (scope, file, line) in &tests.drafts {
        let draft = DraftFile::read(&state, file, Some(scope));
        let draft = draft.map_err(|error| match error {
            AdminError { kind: ErrorKind::NotFound | ErrorKind::Ambiguous, .. } => tests.sheet.wrong(*line, error),
            error => error,
        })?;
        if !scopes.insert(draft.draft.scope) {
            return Err(tests.sheet.wrong(*line, format!("`{scope}` has a second policy; combine both in one file")));
        }
        drafts.push(draft);
    }
    // Offline, a draft without a scope applies to all cases.
    drafts.extend(match offline && draft.scope().is_none() {
        true => draft.read_for(Scope::Tenant)?,
        false => draft.read(&state)?,
    });
    let state = Arc::new(DocumentState::Tenant(state));
    let known = context.map_or_else(|| EvaluationContext::of_state(&state, env.now()), |context| context.on(&state));
    let context = known.with(&drafts);
    let outcomes = cases.into_iter().zip(keys).map(|(case, key)| judge(&context, env.now(), case, key));
    let outcomes =
        outcomes.collect::<Result<Vec<Outcome>, _>>().map_err(|(line, error)| tests.sheet.wrong(line, error))?;
    Ok(TestReport::new(file.display().to_string(), outcomes.into_iter().map(CaseReport::of).collect(), tests.skipped))
}

fn judge(
    context: &EvaluationContext,
    now: WallTime,
    case: Case,
    key: (KeyId, bool),
) -> Result<Outcome, (usize, AdminError)> {
    let (key, is_new) = key;
    let enrolled = enrolled(context.tenant(), &case).map_err(|error| (case.line, error))?;
    let (facts, open) = case.facts(enrolled.as_ref(), now);
    let given = |name: &str| case.given.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str());
    let approvals = given("approvals").and_then(|number| number.parse().ok());
    let receipt = given("receipt").map(|shown| shown == "true");
    let owns = given("owns").map(|owns| owns == "true");
    let is_owner_known = owns.is_some() || (enrolled.is_some() && !is_new);
    let shown = (approvals.unwrap_or(0), receipt.unwrap_or(true));
    let client = given("client").map(str::to_owned);
    let client = client.as_deref();
    // Offline, cases can give one keyring different classes.
    let class = case.class.clone();
    let class = class.as_deref();
    let judged = context.ask(&key, &facts, |scopes, request| {
        let class = class.unwrap_or(request.class);
        let is_owner = owns.unwrap_or(request.is_owner);
        let request = PolicyRequest { approvals: shown.0, receipt: shown.1, client, class, is_owner, ..*request };
        let permitted = evaluate(scopes, &request).allowed;
        let assumed = assumed(scopes, &request, permitted, (approvals.is_some(), receipt.is_some(), is_owner_known));
        (permitted, assumed, context.explainer.change_of_open_facts(scopes, &request, &open))
    });
    let Some((permitted, assumed, undecided)) = judged else { unreachable!("the key was found or made before") };
    let depends = undecided.map(|changes| {
        let facts: Vec<&str> = changes.iter().map(|change| change.fact).collect();
        let (facts, other) = (facts.join("` and `"), word(!permitted));
        format!("add `{facts}` to the case, because the result depends on it; with {} it is {other}", way(&changes))
    });
    let new = is_new.then(|| "the key does not exist yet; evaluated as a new key in its keyring".to_owned());
    let notes: Vec<String> = new.into_iter().chain(assumed).collect();
    let mut outcome = Outcome {
        key: key_path(context.tenant(), &key),
        note: (!notes.is_empty()).then(|| notes.join("; ")),
        case,
        facts,
        permitted,
        open,
        depends,
        why: String::new(),
    };
    if outcome.depends.is_none() && !outcome.is_expected() {
        let explanation = context.ask(&key, &outcome.facts, |scopes, request| {
            let class = class.unwrap_or(request.class);
            let is_owner = owns.unwrap_or(request.is_owner);
            let request = PolicyRequest { approvals: shown.0, receipt: shown.1, client, class, is_owner, ..*request };
            context.explainer.explain(scopes, &request)
        });
        outcome.why = explanation.map(|explanation| context.short(&explanation)).unwrap_or_default();
    }
    Ok(outcome)
}

/// Maximum number of approvals to try if a case contains no number.
pub const APPROVALS: usize = 32;

/// Returns a note if the result depends on omitted facts about the request itself.
fn assumed(
    scopes: &[ScopeHeads<'_>],
    request: &PolicyRequest<'_>,
    permitted: bool,
    (approvals_are_given, receipt_is_given, is_owner_known): (bool, bool, bool),
) -> Option<String> {
    let differs = |request: PolicyRequest<'_>| evaluate(scopes, &request).allowed != permitted;
    let with = |approvals: &usize| differs(PolicyRequest { approvals: *approvals, ..*request });
    // Most policies require no approvals, which a single evaluation shows.
    let matters = !approvals_are_given && with(&APPROVALS);
    let approvals = matters.then(|| (1..=APPROVALS).find(with)).flatten();
    let approvals = approvals.map(|approvals| format!("`approvals = {approvals}`"));
    let receipt = || differs(PolicyRequest { receipt: !request.receipt, ..*request });
    let receipt = (!receipt_is_given && receipt()).then(|| "`receipt = false`, as for a service's key,".to_owned());
    let owns = !is_owner_known && differs(PolicyRequest { is_owner: true, ..*request });
    let with: Vec<String> =
        approvals.into_iter().chain(receipt).chain(owns.then(|| "`owns = true`".to_owned())).collect();
    (!with.is_empty()).then(|| format!("with {} it is {}", with.join(" or with "), word(!permitted)))
}

/// Returns the attested facts of the instance in a case, if it has enrolled.
fn enrolled(tenant: &TenantState, case: &Case) -> Result<Option<InstanceFacts>, AdminError> {
    let Some(text) = case.instance() else { return Ok(None) };
    let found = super::instances(tenant, text);
    match found.as_slice() {
        [] => Ok(None),
        [(_, enrolment)] => {
            let claim = enrolment.holders.values().next().or(enrolment.claims.first());
            Ok(claim.map(|claim| claim.facts.clone()))
        }
        several => {
            let ids = several.iter().map(|(id, _)| (*id).clone()).collect();
            Err(AdminError::ambiguous("instance", text, ids))
        }
    }
}

/// The keys in the cases. A key that does not exist is simulated in its keyring. Offline, its keyring and namespaces
/// are simulated, too.
struct Keys {
    state: TenantState,
    is_offline: bool,
    /// Keyrings that were found, by path.
    keyrings: BTreeMap<String, KeyringId>,
}

impl Keys {
    /// Returns a case's key, and whether the key was simulated in a real tenant.
    fn find(&mut self, case: &Case) -> Result<(KeyId, bool), AdminError> {
        let path = trim_copied(&case.key).trim_matches('/').to_lowercase();
        let Some((parent, name)) = path.rsplit_once('/') else {
            return names::key(&self.state, &case.key).map(|key| (key, false));
        };
        let keyring = match self.keyrings.get(parent) {
            Some(known) => *known,
            // A search would compare the path with all keyrings of earlier cases, and find none.
            None if self.is_offline && parent.contains('/') => {
                made_up_keyring(&mut self.state, parent, case.class.as_deref())?
            }
            None => match names::keyring(&self.state, parent) {
                Err(_) if self.is_offline => made_up_keyring(&mut self.state, parent, case.class.as_deref())?,
                found => found?,
            },
        };
        self.keyrings.insert(parent.to_owned(), keyring);
        match self.state.find_key(keyring, name) {
            Lookup::One(key) => Ok((key, false)),
            Lookup::Ambiguous(_) => names::key(&self.state, &case.key).map(|key| (key, false)),
            Lookup::None => {
                let id = KeyId::from_bytes(made_up(&path));
                self.state.put_key(id, Some(made_up_key(keyring, name)));
                Ok((id, !self.is_offline))
            }
        }
    }

    /// Refuses a case that gives a real keyring another class than it has.
    fn ensure_class(&self, case: &Case, key: &KeyId) -> Result<(), AdminError> {
        let keyring = self.state.keys.get(key).and_then(|key| self.state.keyrings.get(&key.keyring));
        match (case.class.as_deref(), keyring.map(|keyring| class_word(&keyring.class))) {
            (Some(given), Some(real)) if given != real && !self.is_offline => {
                Err(AdminError::usage(format!("the key's keyring has class {real}, not {given}; omit `class`")))
            }
            _ => Ok(()),
        }
    }
}

/// Returns a key that does not exist yet, for which policies can be evaluated.
pub(super) fn made_up_key(keyring: KeyringId, name: &str) -> Key {
    Key {
        keyring,
        names: vec![name.to_owned()].into(),
        versions: Vec::new(),
        state: KeyState::Active,
        erase_after: None,
        attributes: None,
        earlier_attributes: None,
        tenure: None,
        owner: None,
        is_reserved: false,
    }
}

/// Creates a tenant for offline tests, with the objects that their keys and policies name.
fn offline_tenant(tests: &Cases) -> TenantState {
    let (tenant, mesh) = (TenantId::from_bytes(made_up("tenant")), MeshId::from_bytes(made_up("mesh")));
    let mut state = TenantState::empty(tenant, mesh, "offline".to_owned(), 1);
    for case in &tests.cases {
        let path = trim_copied(&case.key).trim_matches('/').to_lowercase();
        if let Some((namespace, _)) = path.rsplit_once('/').and_then(|(keyring, _)| keyring.rsplit_once('/')) {
            made_up_namespace(&mut state, namespace);
        }
    }
    let keyrings = tests.cases.iter().filter_map(|case| {
        let path = trim_copied(&case.key).trim_matches('/').to_lowercase();
        path.rsplit_once('/').map(|(keyring, _)| keyring.to_owned())
    });
    let keyrings: BTreeSet<String> = keyrings.collect();
    for (scope, ..) in &tests.drafts {
        let scope = trim_copied(scope).trim_matches('/').to_lowercase();
        if !scope.is_empty() && !keyrings.contains(&scope) {
            made_up_namespace(&mut state, &scope);
        }
    }
    state
}

fn made_up_keyring(state: &mut TenantState, path: &str, class: Option<&str>) -> Result<KeyringId, AdminError> {
    let (parent, name) = parent_and_name(path)?;
    let id = KeyringId::from_bytes(made_up(path));
    let class = match class {
        Some("quorum") => CustodyClass::Quorum,
        _ => {
            let generation =
                Generation { number: 1, public: [0; 32], capsule: BlobHash::from_bytes([0; 32]), hybrid: None };
            CustodyClass::Leased { generation, lease: Millis::seconds(60) }
        }
    };
    let keyring = Keyring {
        namespace: made_up_namespace(state, parent),
        names: [name.to_owned()].into(),
        root: RootId::from_bytes(made_up("root")),
        first_root: None,
        class,
        creator: PrincipalId::from_bytes(made_up("creator")),
        generations: Vec::new(),
    };
    state.keyrings.insert(id, keyring);
    Ok(id)
}

fn made_up_namespace(state: &mut TenantState, path: &str) -> NamespaceId {
    let id = NamespaceId::from_bytes(made_up(path));
    let (parent, name) = match path.rsplit_once('/') {
        Some((parent, name)) => (Some(made_up_namespace(state, parent)), name),
        None => (None, path),
    };
    state.namespaces.insert(id, Namespace { parent, names: [name.to_owned()].into() });
    id
}

/// Returns bytes for an id that no object has.
fn made_up(of: &str) -> [u8; 32] {
    Sha256::digest(format!("keymesh policy test: {of}")).into()
}

impl TestReport {
    fn new(file: String, cases: Vec<CaseReport>, skipped: Vec<usize>) -> Self {
        let failed = cases.iter().filter(|case| !case.ok).count();
        Self { file, passed: cases.len() - failed, failed, cases, skipped }
    }
}

impl CaseReport {
    fn of(outcome: Outcome) -> Self {
        let (result, ok) = (outcome.result(), outcome.is_expected());
        let Outcome { case, facts, key, open, depends, why, note, .. } = outcome;
        let mut facts = match to_json(&facts) {
            Value::Object(facts) => facts,
            _ => Map::new(),
        };
        // Simulated facts would be misleading.
        facts.retain(|name, _| !open.contains(&name.as_str()));
        Self {
            line: case.line,
            title: case.name.clone().unwrap_or_else(|| described(&case)),
            key_path: key,
            facts,
            expected: word(case.permit),
            result,
            ok,
            reason: depends.or(Some(why).filter(|why| !why.is_empty())),
            note,
            name: case.name,
        }
    }
}

impl Render for TestReport {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["", "LINE", "CASE", "KEY", "EXPECTED", "RESULT"]);
        let mut lines = Vec::new();
        for case in &self.cases {
            table.row([
                if case.ok { "ok" } else { "FAILED" }.to_owned(),
                case.line.to_string(),
                case.title.clone(),
                case.key_path.clone(),
                case.expected.to_owned(),
                case.result.to_owned(),
            ]);
            let place = format!("{}:{}", self.file, case.line);
            if !case.ok {
                lines.push(format!("{place}: {}", case.reason.as_deref().unwrap_or_default()));
            }
            lines.extend(case.note.as_ref().map(|note| format!("{place}: note: {note}")));
        }
        let skipped = |line: &usize| format!("{}:{line}: skipped as a comment; remove the `#` to test it", self.file);
        lines.extend(self.skipped.iter().map(skipped));
        let mut sum = match self.failed {
            0 => format!("{} as expected", all(self.cases.len())),
            failed => format!("{failed} of {} not as expected", count(self.cases.len(), "case")),
        };
        if !self.skipped.is_empty() {
            sum.push_str(&format!("; skipped {}", count(self.skipped.len(), "other case")));
        }
        let lines = if lines.is_empty() { String::new() } else { format!("\n{}", lines.join("\n")) };
        format!("{}\n{lines}\n{sum}", table.text(view, ""))
    }

    fn is_bad(&self) -> bool {
        self.failed > 0
    }
}

fn all(cases: usize) -> String {
    if cases == 1 { "the case came out".to_owned() } else { format!("all {cases} cases came out") }
}

/// Describes a case without a name by its facts.
fn described(case: &Case) -> String {
    let facts: BTreeMap<&str, &str> = case.given.iter().map(|(fact, value)| (*fact, value.as_str())).collect();
    let facts: Vec<String> = facts.into_iter().map(|(fact, value)| format!("{fact} {value}")).collect();
    if facts.is_empty() { "any machine".to_owned() } else { facts.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn results() {
        let outcome = |line, name: Option<&str>, permitted| Outcome {
            case: Case {
                line,
                name: name.map(str::to_owned),
                key: "payments/disks/web".into(),
                permit: true,
                class: None,
                given: vec![("zone", "aws/eu-west-1a".into())],
            },
            facts: InstanceFacts {
                instance: "aws:123456789012:i-0abc".into(),
                provider: "aws".into(),
                account: "123456789012".into(),
                region: "eu-west-1".into(),
                zone: "aws/eu-west-1a".into(),
                image: "ami-0abc".into(),
                pending: WallTime(1_790_000_000_000),
                launched_by: "deploy".into(),
                further: None,
            },
            key: "payments/disks/web".into(),
            permitted,
            open: vec!["instance", "image"],
            depends: None,
            why: if permitted { String::new() } else { "permit 1 does not apply".into() },
            note: permitted.then(|| "with `approvals = 1` it is refuse".into()),
        };
        let outcomes = [outcome(1, Some("web machines get their key"), true), outcome(7, None, false)];
        let report =
            TestReport::new("payments.toml".into(), outcomes.into_iter().map(CaseReport::of).collect(), vec![]);
        assert_matches("policy-test", &report);
        let view = View { width: None, detail: crate::text::view::Detail::Summary };
        let text = TestReport { skipped: vec![9], ..report }.text(&view);
        assert!(text.contains("payments.toml:9: skipped") && text.ends_with("skipped 1 other case"), "{text}");
    }
}
