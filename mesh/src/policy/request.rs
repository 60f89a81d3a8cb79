//! A request as Cedar evaluates it: a subject, an action and a target.
//!
//! Entity ids and contexts are built once per agent ([`Subject`]) and once per key ([`Target`]), because building them
//! costs several times as much as evaluating a few policies. Views store them next to the enrolment and the key.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use cedar_policy::{Context, Entities, Entity, EntityId, EntityTypeName, EntityUid, Request, RestrictedExpression};
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId, TenantId};
use keymesh_wire::time::WallTime;

use super::facts::{self, Value, facts_of};

/// An action that policies can permit. Add one only together with the code that checks it. A policy that names another
/// action is refused, so that nobody relies on a forbid without effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// Releasing a key to an instance.
    Release,
}

impl Action {
    /// Returns its id in policies.
    pub fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
        }
    }

    fn uid(self) -> EntityUid {
        match self {
            Self::Release => TYPES.release.clone(),
        }
    }
}

/// The permits that can give a machine a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permits {
    All,
    /// Only those with the annotation [`super::SHARED`].
    Sharing,
}

impl Permits {
    /// Returns the permits for a machine that `owns` or has borrowed the key, or for another one.
    pub fn for_key(is_reserved: bool, owns: bool) -> Self {
        if is_reserved && !owns { Self::Sharing } else { Self::All }
    }
}

/// A request in plain values, for callers that evaluate it once.
#[derive(Debug, Clone, Copy)]
pub struct PolicyRequest<'a> {
    pub action: Action,
    /// The requesting instance, as custodians attested it.
    pub facts: &'a InstanceFacts,
    pub key: KeyId,
    pub key_name: &'a str,
    pub keyring: KeyringId,
    pub keyring_name: &'a str,
    /// The namespaces that enclose the keyring, with their names, innermost first.
    pub namespaces: &'a [(NamespaceId, &'a str)],
    pub tenant: TenantId,
    /// The keyring's custody class, `leased` or `quorum`.
    pub class: &'a str,
    /// The time of the decision.
    pub now: WallTime,
    /// Number of people who approved the release.
    pub approvals: usize,
    /// True if the request includes a receipt that counts, as requests for a volume do.
    pub receipt: bool,
    /// The registered client for which the instance asks, if it is a gateway.
    pub client: Option<&'a str>,
    /// True if the instance is the key's owner.
    pub is_owner: bool,
    /// True if the key [is reserved](crate::state::TenantState::is_reserved) for its owner.
    pub is_reserved: bool,
}

impl PolicyRequest<'_> {
    /// Returns the value of `context.owns`. The clients of a gateway do not own its keys.
    pub fn owns(&self) -> bool {
        self.is_owner && self.client.is_none()
    }

    pub fn permits(&self) -> Permits {
        Permits::for_key(self.is_reserved, self.owns())
    }

    /// Prepares the instance for evaluation.
    pub fn subject(&self) -> Subject {
        let (approvals, receipt) = (self.approvals, self.receipt);
        let age = facts::age(self.facts, self.now);
        let subject = Subject::new(self.facts);
        let subject = match self.client {
            Some(client) => subject.as_gateway_of(client, &self.facts.instance),
            None => subject,
        };
        subject.with_request_facts(RequestFacts { approvals, age, receipt, owns: self.owns() })
    }

    /// Prepares the key, with everything that encloses it, for evaluation.
    pub fn target(&self) -> Target {
        Target::new(self)
    }
}

/// Facts that can differ between two requests of one instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RequestFacts {
    /// Number of people who approved that the instance gets the key.
    pub approvals: usize,
    /// Seconds since its launch, if known.
    pub age: Option<i64>,
    /// True if it sent a receipt that counts.
    pub receipt: bool,
    /// True if it owns the key, and asks for no client.
    pub owns: bool,
}

/// An instance, prepared for evaluation. Depends only on the attested facts.
#[derive(Debug, Clone)]
pub struct Subject {
    uid: EntityUid,
    facts: Context,
    /// The facts, together with the [`RequestFacts`].
    context: Context,
}

impl Subject {
    pub fn new(facts: &InstanceFacts) -> Self {
        let pairs = facts_of(facts).into_iter().map(|(name, value)| (name.to_owned(), expression(value)));
        let context = Context::from_pairs(pairs).expect("literals under distinct names make a context");
        Self {
            uid: uid(&TYPES.instance, facts.instance.clone()),
            context: with_request_facts(&context, RequestFacts::default()),
            facts: context,
        }
    }

    /// Returns the instance as the gateway of a registered client. `instance` is its id.
    pub(crate) fn as_gateway_of(&self, client: &str, instance: &str) -> Self {
        let pairs = [("client", client), ("gateway", instance)]
            .map(|(name, value)| (name.to_owned(), RestrictedExpression::new_string(value.to_owned())));
        let about_client = Context::from_pairs(pairs).expect("literals make a context");
        let with_client =
            |facts: &Context| facts.clone().merge(about_client.clone()).expect("no other fact has these names");
        Self { uid: self.uid.clone(), facts: with_client(&self.facts), context: with_client(&self.context) }
    }

    /// Returns the instance with the facts of one request.
    pub(crate) fn with_request_facts(&self, asking: RequestFacts) -> Self {
        Self { uid: self.uid.clone(), context: with_request_facts(&self.facts, asking), facts: self.facts.clone() }
    }
}

fn expression(value: Value) -> RestrictedExpression {
    match value {
        Value::Text(text) => RestrictedExpression::new_string(text),
        Value::Number(number) => RestrictedExpression::new_long(number),
        Value::Flag(flag) => RestrictedExpression::new_bool(flag),
        Value::Texts(texts) => RestrictedExpression::new_set(texts.into_iter().map(RestrictedExpression::new_string)),
    }
}

/// Adds the facts of one request to the attested ones.
fn with_request_facts(facts: &Context, RequestFacts { approvals, age, receipt, owns }: RequestFacts) -> Context {
    let approvals = i64::try_from(approvals).unwrap_or(i64::MAX);
    let changing = [
        ("approvals", Some(RestrictedExpression::new_long(approvals))),
        ("age", age.map(RestrictedExpression::new_long)),
        ("receipt", Some(RestrictedExpression::new_bool(receipt))),
        (facts::OWNS, Some(RestrictedExpression::new_bool(owns))),
    ];
    let changing = changing.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let changing = Context::from_pairs(changing).expect("literals make a context");
    facts.clone().merge(changing).expect("no other fact has these names")
}

/// A key with everything that encloses it, prepared for evaluation. Rebuild it when one of them is renamed.
#[derive(Debug, Clone)]
pub struct Target {
    uid: EntityUid,
    entities: Entities,
    claims: Context,
}

impl Target {
    /// Prepares the key of a request. Ignores the action and the facts.
    pub fn new(request: &PolicyRequest<'_>) -> Self {
        let tenant = uid(&TYPES.tenant, request.tenant.to_string());
        let mut entities = vec![Entity::new_no_attrs(tenant.clone(), HashSet::new())];
        let mut enclosing = tenant;
        for (namespace, _) in request.namespaces.iter().rev() {
            let namespace = uid(&TYPES.namespace, namespace.to_string());
            entities.push(Entity::new_no_attrs(namespace.clone(), HashSet::from([enclosing])));
            enclosing = namespace;
        }
        let keyring = uid(&TYPES.keyring, request.keyring.to_string());
        entities.push(Entity::new_no_attrs(keyring.clone(), HashSet::from([enclosing])));
        let key = uid(&TYPES.key, request.key.to_string());
        let class = RestrictedExpression::new_string(request.class.to_owned());
        let attributes = HashMap::from([("class".to_owned(), class)]);
        entities.push(
            Entity::new(key.clone(), attributes, HashSet::from([keyring])).expect("a literal makes an attribute"),
        );
        let entities = Entities::from_entities(entities, None).expect("ids of distinct kinds form a chain");

        let path = request.namespaces.iter().rev().map(|(_, name)| *name).collect::<Vec<_>>().join("/");
        let claims = [("key", request.key_name), ("keyring", request.keyring_name), ("namespace", path.as_str())]
            .map(|(name, value)| (name.to_owned(), RestrictedExpression::new_string(value.to_owned())));
        let claims = RestrictedExpression::new_record(claims).expect("names are distinct");
        let claims = Context::from_pairs([("claimed".to_owned(), claims)]).expect("literals make a context");
        Self { uid: key, entities, claims }
    }

    pub(super) fn entities(&self) -> &Entities {
        &self.entities
    }
}

/// Returns the request as permits see it.
pub(super) fn attested(action: Action, subject: &Subject, target: &Target) -> Request {
    request(action, subject, target, subject.context.clone())
}

/// Returns the request as forbids that read claims see it.
pub(super) fn with_claims(action: Action, subject: &Subject, target: &Target) -> Request {
    let context = subject.context.clone().merge(target.claims.clone()).expect("no attested fact is called `claimed`");
    request(action, subject, target, context)
}

fn request(action: Action, subject: &Subject, target: &Target, context: Context) -> Request {
    Request::new(subject.uid.clone(), action.uid(), target.uid.clone(), context, None)
        .expect("without a schema no request is refused")
}

struct Types {
    instance: EntityTypeName,
    tenant: EntityTypeName,
    namespace: EntityTypeName,
    keyring: EntityTypeName,
    key: EntityTypeName,
    release: EntityUid,
}

static TYPES: LazyLock<Types> = LazyLock::new(|| {
    let parse = |name: &str| name.parse::<EntityTypeName>().expect("a built-in type name parses");
    Types {
        instance: parse("Instance"),
        tenant: parse("Tenant"),
        namespace: parse("Namespace"),
        keyring: parse("Keyring"),
        key: parse("Key"),
        release: uid(&parse("Action"), Action::Release.name().to_owned()),
    }
});

fn uid(kind: &EntityTypeName, id: String) -> EntityUid {
    EntityUid::from_type_name_and_id(kind.clone(), EntityId::new(id))
}
