//! The machines that have tried to enrol.

use keymesh_wire::entries::InstanceEntry;
use keymesh_wire::error::WireError;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{Tone, badge, machine, short_name};
use keymesh_entries::instances::entry;

pub(super) static MACHINES: List<5> = List {
    id: "machines",
    path: "/machines",
    filter: ["machine", "Any part of a machine's id, state, zone, image or launcher", "i-0abc eu-west"],
    noun: "machine",
    columns: [
        Column::text("Machine"),
        Column::text("State"),
        Column::text("Zone"),
        Column::text("Image"),
        Column::text("Launched by"),
    ],
};

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let selection = MACHINES.selection(&visit.fields);
    let (caller, now) = (visit.caller(), visit.now);
    let rows = visit.node.read_machines(&caller, move |state| {
        let machines = state.enrolments.iter().map(|(id, enrolment)| entry(state, id, enrolment));
        selection.select(machines.filter(|machine| !machine.has_ended(now)).map(|machine| row(&machine)))
    });
    let page = |rows: &Rows<5>| Page::new("machines", "Machines", vec![visit.command("instance list")], content(rows));
    Ok(Reply::of(&rows.await?, page))
}

pub(super) fn row(machine: &InstanceEntry) -> [String; 5] {
    // Two agents can claim a machine. The one that gets keys counts.
    let claim = machine.claims.iter().find(|claim| !claim.roots.is_empty()).or(machine.claims.first());
    let state = match machine.bound {
        _ if claim.is_some_and(|claim| claim.denial.is_some()) => "revoked",
        true => "enrolled",
        false => "not enrolled",
    };
    let facts = claim.map(|claim| [&claim.facts.zone, &claim.facts.image, &claim.facts.launched_by].map(String::clone));
    let [zone, image, launcher] = facts.unwrap_or_default();
    [machine.instance.clone(), state.to_owned(), zone, image, launcher]
}

pub(super) fn content(rows: &Rows<5>) -> Html {
    let cells = |[id, state, zone, image, launcher]: &[String; 5]| {
        let tone = match state.as_str() {
            "enrolled" => Tone::Good,
            "revoked" => Tone::Bad,
            _ => Tone::Quiet,
        };
        [machine(id), badge(state, tone), short_name(zone), short_name(image), short_name(launcher)]
    };
    html! {
        p.intro {
            "An enrolled machine has proved who it is, and may ask for keys. Choose one to see its requests. "
            a href="/releases?decision=refused" { "Refused enrolments" } " are among the refused requests."
        }
        (rows.table("You see no machine yet.", cells))
    }
}
