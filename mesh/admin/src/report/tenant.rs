//! A tenant as its own document describes it.

use std::collections::BTreeMap;

use keymesh_advisor::materialise::{Field, fields_of};
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::list::Tally;
use keymesh_advisor::words::awaited_backup;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Placement, Scope};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::final_rights::{Awaited, AwaitedReport};
use super::proposal::role_words;
use super::proposal::summary::describe;
use super::replaced_roots::RootDecisions;
use super::trust_report::layout_of;
use crate::rules::lockout::{Admins, Role};
use crate::text::Render;
use crate::text::format::{count, joined, list_words, printable};
use crate::text::names::{Names, namespace_path, scope_path};
use crate::text::natural_order::natural_key;
use crate::text::table::Table;
use crate::text::time::{exact_span, moment};
use crate::text::view::View;
use crate::text::words::provider_words;

/// The result of `keymesh tenant show`: the folded state, and what the command adds to it.
#[derive(Debug, Serialize)]
pub struct TenantReport<'t> {
    #[serde(flatten)]
    pub tenant: &'t TenantState,
    /// The descriptive fields.
    pub description: BTreeMap<String, Field>,
    /// The condition for final rights, while they are not final.
    pub awaited_rights: Option<AwaitedReport>,
    /// The condition for final rights in words.
    #[serde(skip)]
    pub awaited: Option<String>,
    #[serde(skip)]
    pub names: &'t Names,
    /// The layout of each root, in words.
    #[serde(skip)]
    pub layouts: Vec<String>,
    /// What each pending proposal would do.
    #[serde(skip)]
    pub proposals: Vec<String>,
    /// The time of the last block.
    #[serde(skip)]
    pub final_at: Option<WallTime>,
    #[serde(skip)]
    pub now: WallTime,
}

impl<'t> TenantReport<'t> {
    pub fn of(
        document: &Document,
        tenant: &'t TenantState,
        names: &'t Names,
        awaited: Option<&Awaited>,
        now: WallTime,
    ) -> Self {
        let layouts = tenant.roots.values().map(|root| {
            let layouts = layout_of(root, tenant, names);
            let committees = layouts.iter().map(|layout| format!("{}, f = {}", layout.phrase(), layout.faults));
            committees.collect::<Vec<_>>().join(" AND ")
        });
        Self {
            tenant,
            description: fields_of(document).fields,
            awaited_rights: awaited.map(|awaited| awaited.report(names)),
            awaited: awaited.map(|awaited| awaited.describe(names, now)),
            names,
            layouts: layouts.collect(),
            proposals: Tally::of_tenant(tenant)
                .entries()
                .iter()
                .map(|one| describe(document, &one.statement, names))
                .collect(),
            now,
            final_at: document.blocks().last().map(|last| last.time),
        }
    }
}

impl Render for TenantReport<'_> {
    fn text(&self, view: &View) -> String {
        let tenant = self.tenant;
        let mut parts = vec![
            format!(
                "tenant {} ({}){}\nguarded changes need {} of {}; {}, {}, {}",
                tenant.name,
                tenant.tenant,
                if tenant.is_retired { ", retired" } else { "" },
                tenant.endorsements,
                count(tenant.admins.len(), "admin"),
                count(tenant.namespaces.len(), "namespace"),
                count(tenant.keyrings.len(), "keyring"),
                count(tenant.keys.len(), "key"),
            ),
            self.admins(view),
            self.nodes(view),
            self.roots(view),
        ];
        parts
            .extend(self.final_at.map(|at| format!("rights are final up to block {} of {}", tenant.block, moment(at))));
        parts.extend(self.awaited.iter().map(|awaited| format!("rights are not final yet. {awaited}")));
        if !tenant.lost.is_empty() {
            let lost = list_words(&self.names.sorted(&tenant.lost));
            parts.push(format!("lost permanently, with their shares: {lost}"));
        }
        parts.extend(tenant.forget_after.map(|after| format!("revoked instances are forgotten after {after}")));
        let age = |(scope, age): (&Scope, &Millis)| {
            format!("keys in {} need a new version after {}", scope_path(tenant, scope), exact_span(*age))
        };
        let ages: Vec<String> = tenant.max_ages.iter().map(age).collect();
        parts.extend((!ages.is_empty()).then(|| ages.join("\n")));
        let has_rule = !tenant.is_retired && (tenant.needs_backups() || tenant.is_disposable);
        parts.extend(has_rule.then(|| format!("new keys wait for {}", awaited_backup(tenant, self.now))));
        let mut fields = Vec::new();
        field_lines("", &self.description, &mut fields);
        parts.extend((!fields.is_empty()).then(|| fields.join("\n")));
        parts.push(self.pending(view));
        parts.extend(self.quarantined(view));
        parts.join("\n\n")
    }
}

impl TenantReport<'_> {
    fn admins(&self, view: &View) -> String {
        let ids = view.ids(self.tenant.admins.keys());
        let mut table = Table::new(["ADMIN", "KEY", ""]);
        let mut people: Vec<_> = self.tenant.admins.values().collect();
        people.sort_by_cached_key(|admin| natural_key(admin.person.name.as_str()));
        for admin in people {
            let note = if admin.suspended { "suspended" } else { "" };
            table.row([admin.person.name.clone(), ids.show(&admin.person.principal), note.to_owned()]);
        }
        let warning = Admins::of(&self.tenant.admins, Role::Admin).warning();
        [Some(table.text(view, "")), warning].into_iter().flatten().collect::<Vec<_>>().join("\n")
    }

    fn nodes(&self, view: &View) -> String {
        let mut table = Table::new(["NODE", "ZONE", "PROVIDER", "LEASES", "SHARES"]);
        let mut placements: Vec<&Placement> = self.tenant.nodes.values().collect();
        placements.sort_by_cached_key(|placed| natural_key(self.names.name(&placed.node)));
        for placed in placements {
            let committees = self.tenant.roots.values().flat_map(|root| &root.committees);
            let shares = committees.filter(|committee| committee.spec.members.contains(&placed.node)).count();
            let leases = if placed.lessee { "yes" } else { "no" };
            let (zone, provider) = (placed.zone.clone(), provider_words(&placed.provider, placed.own));
            table.row([self.names.name(&placed.node), zone, provider, leases.to_owned(), shares.to_string()]);
        }
        table.text(view, "")
    }

    fn roots(&self, view: &View) -> String {
        let ids = view.ids(self.tenant.roots.keys());
        let lines = self.tenant.roots.values().zip(&self.layouts).map(|(root, layout)| {
            let state = RootDecisions::of(self.tenant, root).state(root.live, "not live yet");
            format!("root {} ({layout}): {state}", ids.show(&root.id))
        });
        let lines: Vec<String> = lines.collect();
        joined(&lines, "\n", "no root yet")
    }

    fn pending(&self, view: &View) -> String {
        let all = Tally::of_tenant(self.tenant).entries();
        let ids = view.ids(all.iter().map(|one| one.statement));
        let lines = all.iter().zip(&self.proposals).map(|(one, what)| {
            let lost = one.lost_right(&self.tenant.admins).map_or("", |_| "; its author lost the right to it");
            format!("  {} {what}: {} of {}{lost}", ids.show(&one.statement), one.persons.len(), one.required)
        });
        let lines: Vec<String> = lines.collect();
        match lines.is_empty() {
            true => "no pending proposals".to_owned(),
            false => format!("pending proposals:\n{}", lines.join("\n")),
        }
    }

    /// Lists statements whose authors have lost the right to make them.
    fn quarantined(&self, view: &View) -> Option<String> {
        let ids = view.ids(self.tenant.quarantined.iter().map(|gone| gone.statement));
        let lines =
            self.tenant.quarantined.iter().map(|gone| {
                format!("  {} {} by {}", ids.show(&gone.statement), gone.kind, self.names.name(&gone.author))
            });
        let lines: Vec<String> = lines.collect();
        (!lines.is_empty()).then(|| {
            format!(
                "no longer valid because their author was removed; check what depends on them:\n{}",
                lines.join("\n")
            )
        })
    }
}

fn field_lines(prefix: &str, fields: &BTreeMap<String, Field>, lines: &mut Vec<String>) {
    for (name, field) in fields {
        let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}/{name}") };
        if let Some(value) = &field.value {
            let others: Vec<&str> = field.conflicts.iter().map(|c| c.value.as_str()).filter(|v| v != value).collect();
            let conflict = if others.is_empty() { String::new() } else { format!("   (also: {})", others.join(", ")) };
            lines.push(printable(&format!("{path} = {value}{conflict}")));
        }
        field_lines(&path, &field.fields, lines);
    }
}

/// The result of `keymesh tenant show` for users who have roles in single namespaces only, and so cannot read the whole
/// document.
#[derive(Debug, Serialize)]
pub struct PartialTenantReport<'t> {
    #[serde(flatten)]
    pub tenant: &'t TenantState,
    /// Always true: tells scripts that something may be missing.
    pub partial: bool,
    #[serde(skip)]
    pub names: Names,
    /// The reader.
    #[serde(skip)]
    pub me: PrincipalId,
}

impl Render for PartialTenantReport<'_> {
    fn text(&self, _: &View) -> String {
        let Self { tenant, names, me, .. } = self;
        let mine = tenant.grants.iter().filter(|grant| grant.principal == *me);
        let roles: Vec<String> = mine.map(|grant| role_words(tenant, grant)).collect();
        let namespaces: Vec<String> = tenant.namespaces.keys().map(|id| namespace_path(*tenant, *id)).collect();
        let lines = [
            format!("tenant {} ({})", tenant.name, tenant.tenant),
            format!("your roles: {}", list_words(&roles)),
            format!("namespaces that you see: {}", list_words(&namespaces)),
            format!("admins: {}", list_words(&names.sorted(tenant.admins.keys()))),
            format!("nodes: {}", list_words(&names.sorted(tenant.nodes.keys()))),
            if tenant.block > 0 { "rights are final" } else { "rights are not final yet" }.to_owned(),
            format!("the rest is not shown to you: {}", readers(*tenant)),
        ];
        lines.join("\n")
    }
}

/// Describes who may read a whole tenant.
pub fn readers(tenant: &PartialState) -> String {
    let admins = Names::of_admins(tenant.admins()).sorted(tenant.admins().keys());
    format!("only admins and auditors of the whole tenant see all of it; ask {}", list_words(&admins))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, Person, TenantGenesis};
    use keymesh_wire::ids::{MeshId, Nonce};
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::statement::CheckedStatement;

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::{NOW, before};

    #[test]
    fn tenants() {
        let person = |seed: u8| Identity::from_seed(Secret32::from_array(&mut [seed; 32]));
        let (ann, bob) = (person(10), person(11));
        let placement = |number: u8| Placement {
            node: person(number).principal(),
            sealing: [number; 32],
            zone: format!("aws/{number}"),
            provider: "aws".into(),
            lessee: number < 3,
            own: false,
        };
        let genesis = TenantGenesis {
            mesh: MeshId::from_bytes([1; 32]),
            name: "acme".into(),
            admins: [("ann", &ann), ("bob", &bob)]
                .map(|(name, who)| Person { principal: who.principal(), name: name.into() })
                .to_vec(),
            endorsements: 2,
            nodes: (1..=3).map(placement).collect(),
            salt: Nonce::from_bytes([1; 16]),
        };
        let genesis = CheckedStatement::sign(&Body::TenantGenesis(genesis), None, Vec::new(), before(90), &ann);
        let document = Document::begin(genesis.expect("valid")).expect("a document");
        let tenant = document.tenant().expect("a tenant");
        let names = (1..=3)
            .fold(Names::default(), |names, number| names.with(person(number).principal(), format!("n{number}")));
        let names = names.with_tenant(tenant);
        assert_matches("tenant-show", &TenantReport::of(&document, tenant, &names, Some(&Awaited::Unknown), NOW));
        let me = person(12).principal();
        assert_matches("tenant-show-partial", &PartialTenantReport { tenant, partial: true, names, me });
    }
}
