//! The commands that build a planned mesh, in order, for users who do without `keymesh setup`.

use std::collections::BTreeSet;
use std::path::Path;

use keymesh_admin::report::plan::Step;
use keymesh_admin::rules::layout::provider_power;
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::text::format::{list_words, path_text};
use keymesh_advisor::planner::{Plan, PlannedCommittee, PlannedNode, committee_among};
use keymesh_wire::body::Placement;
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::shell_word;
use keymesh_wire::quorum::majority;

use super::continuous_backups::{Buckets, SAFE, SPARE};
use super::node_step;
use super::persons::{HOLDERS_NEEDED, OPERATORS, Persons};
use super::tenant_file::{self, Cloud};

/// The number of founders who have to agree, unless `keymesh init` gets another one.
const USUAL_APPROVALS: usize = 2;

/// The people who decide together.
struct Group {
    names: Vec<String>,
    /// The number of people who have to agree.
    approvals: usize,
}

impl Group {
    /// Returns the person who runs the commands.
    fn first(&self) -> &str {
        &self.names[0]
    }

    /// Returns this flag for each person except the first, whose ids the reader has to fill in.
    fn others(&self, flag: &str) -> String {
        self.names[1..].iter().map(|name| format!(" {flag} {name}=who_…")).collect()
    }

    /// Returns the step in which others endorse a change that needs more than half of them, if the first one is not enough.
    fn endorse(&self, what: &str) -> Option<Step> {
        endorsement(&self.names[1..majority(self.names.len()).max(self.approvals)], what)
    }
}

/// Returns the step in which each of these people endorses the proposals of the previous one.
fn endorsement(people: &[String], what: &str) -> Option<Step> {
    let purpose =
        format!("Approves {what}; the next step fails without that. The command shows each change, and asks.");
    let commands = vec!["keymesh approve".to_owned()];
    (!people.is_empty()).then(|| step(list_words(people), purpose, commands))
}

/// Returns the steps from the first person's key to a backup and the first encrypted disk. `out` is the directory with the
/// plan's files.
pub(crate) fn steps(plan: &Plan, persons: &Persons, out: Option<&Path>, has_user_data: bool) -> Vec<Step> {
    let (answers, name) = (&plan.answers, &plan.answers.name);
    let admins = Group { names: persons.admins(answers), approvals: answers.approvals as usize };
    let holder_names = persons.holders();
    let is_hosted = !answers.service_provider.is_empty();
    // Without a service provider, the admins also operate the mesh.
    let operators = is_hosted.then(|| Group { names: OPERATORS.map(String::from).into(), approvals: USUAL_APPROVALS });
    let founders = operators.as_ref().unwrap_or(&admins);
    let buckets = Buckets::of(plan);
    let mut steps = Vec::from_iter(keys(founders, is_hosted.then_some(&admins)));
    steps.extend([holder_keys(&holder_names), buckets.prepare(founders.first(), out), found(name, founders)]);
    steps.extend(plan.nodes.iter().map(|node| node_step::start(plan, node, (!has_user_data).then_some(&buckets))));
    steps.extend(has_user_data.then(|| buckets.add_later()));
    steps.push(admit(plan, founders));
    steps.extend(join_as_founders(founders));
    steps.push(tenant(plan, &admins, operators.as_ref()));
    if is_hosted {
        steps.extend(invite(founders.first(), &admins.names));
        // The operator is one of the admins until then, and has agreed.
        let needed = majority(admins.names.len() + 1) - 1;
        steps.extend(endorsement(&admins.names[..needed], "the removal of the operator"));
    }
    if let Some(provider) = &plan.accepted_provider {
        steps.push(accept(provider, &admins));
        steps.extend(admins.endorse(&format!("the acceptance of {provider}")));
    }
    steps.push(root(plan, &admins));
    steps.extend(admins.endorse("the root"));
    let cloud = Cloud::of(plan);
    steps.extend([
        holders(&admins, &holder_names),
        cloud.map_or_else(|| add_machine(&admins), |_| apply_file(&admins, out)),
    ]);
    steps.extend(admins.endorse("the recovery holders and the rules for machines"));
    steps.extend(drill(&admins, &holder_names));
    steps.push(backup(&admins));
    steps.push(cloud.map_or_else(join_machine, |cloud| launch(&admins, cloud)));
    steps
}

pub(super) fn step(place: impl Into<String>, purpose: impl Into<String>, commands: Vec<String>) -> Step {
    Step { place: place.into(), purpose: purpose.into(), commands, node_toml: None }
}

/// Returns the step for everyone but the first founder, whose key `keymesh init` creates.
fn keys(founders: &Group, customers: Option<&Group>) -> Option<Step> {
    let people: Vec<String> =
        founders.names[1..].iter().chain(customers.into_iter().flat_map(|group| &group.names)).cloned().collect();
    let new = |name: &String| format!("keymesh person new {name} --passphrase --out {name}.key");
    let purpose = format!(
        "Each creates a key on their own computer, keeps it there, and sends the printed id to {}.",
        founders.first()
    );
    (!people.is_empty()).then(|| step(list_words(&people), purpose, people.iter().map(new).collect()))
}

fn found(mesh: &str, founders: &Group) -> Step {
    let (first, mut others) = (founders.first(), founders.others("--founder"));
    if !others.is_empty() && founders.approvals != USUAL_APPROVALS {
        others = format!("{others} --endorsements {}", founders.approvals);
    }
    let purpose = "Creates your key, founds the mesh, and writes mesh.genesis. Replace each `who_…` by the id of that person. To \
                   start the nodes with cloud-init instead of the next steps, then run `keymesh plan` with --genesis \
                   mesh.genesis.";
    step(first, purpose, vec![format!("keymesh init {first} --passphrase --mesh {mesh}{others}")])
}

fn admit(plan: &Plan, founders: &Group) -> Step {
    let invites: String = plan.nodes.iter().map(|node| format!(" {}/invite.json", node.name)).collect();
    let purpose = "Admits the nodes, once all of them run. From here on, `keymesh status` names the next step.";
    step(founders.first(), purpose, vec![format!("keymesh node add{invites}")])
}

/// Returns the step in which other founders find the mesh and agree to its nodes, if the admission needs them.
fn join_as_founders(founders: &Group) -> Option<Step> {
    let (first, people) = (founders.first(), &founders.names[1..founders.approvals]);
    let join = |name: &String| format!("keymesh join mesh.invitation --as {name}.key");
    let purpose = format!(
        "Gets mesh.invitation from {first}, compares the mesh's id with {first}, and approves the admission of the nodes. The other \
         founders join in the same way when they are first needed."
    );
    (!people.is_empty()).then(|| step(list_words(people), purpose, people.iter().map(join).collect()))
}

/// Returns the steps in which `inviter` tells the admins of a hosted tenant where the mesh is. They have their rights already.
fn invite(inviter: &str, people: &[String]) -> [Step; 2] {
    let write = people.iter().map(|name| format!("keymesh invite {name}")).collect();
    let join = people.iter().map(|name| format!("keymesh join {name}.invitation --as {name}.key")).collect();
    let purpose = format!(
        "Each of them runs one of these lines, and compares the mesh's id with {inviter}. They have their rights already, so \
         they need not send the printed answer back."
    );
    [
        step(inviter, format!("Writes invitations for {}. Send these to them.", list_words(people)), write),
        step("the invited people", purpose, join),
    ]
}

fn tenant(plan: &Plan, admins: &Group, operators: Option<&Group>) -> Step {
    let name = &plan.answers.name;
    let nodes: String = plan.nodes.iter().map(|node| format!(" {}", node.name)).collect();
    let option = |flag: &str, is_meant: &dyn Fn(&PlannedNode) -> bool| {
        let names: String =
            plan.nodes.iter().filter(|node| is_meant(node)).map(|node| format!(" {}", node.name)).collect();
        if names.is_empty() { names } else { format!(" {flag}{names}") }
    };
    let own = option("--own", &|node| node.own);
    // A service provider could read the keys that its nodes lease.
    let hosted = &plan.answers.service_provider;
    let lessees = option("--lessee-only", &|node| !hosted.is_empty() && !hosted.contains(&node.zone));
    let create = |signer: &str, others: &str| {
        let approvals =
            if has_default_approvals(plan) { String::new() } else { format!(" --endorsements {}", admins.approvals) };
        format!("keymesh tenant create {name} --admin {signer}{others}{approvals} --nodes{nodes}{own}{lessees}")
    };
    let Some(operators) = operators else {
        let others: String = admins.names[1..].iter().map(|name| format!(" --admin {name}")).collect();
        return step(admins.first(), "Creates the tenant on all nodes.", vec![create(admins.first(), &others)]);
    };
    let operator = operators.first();
    let customers: String = admins.names.iter().map(|name| format!(" --admin {name}=who_…")).collect();
    let commands = vec![create(operator, &customers), format!("keymesh admin remove {operator} --tenant {name}")];
    step(operator, "Creates the tenant for its admins, and proposes to leave it.", commands)
}

/// Returns true if a new tenant gets the planned number of approvals without an option.
pub(super) fn has_default_approvals(plan: &Plan) -> bool {
    plan.answers.approvals == 2 && plan.answers.admins >= 3
}

fn accept(provider: &str, admins: &Group) -> Step {
    let purpose = format!("Accepts that one provider has all nodes. {}", provider_power(provider));
    step(admins.first(), purpose, vec![format!("keymesh root accept-provider {provider}")])
}

/// Returns the committees that `keymesh root create` needs, or none if it chooses the planned one itself.
pub(super) fn committees(plan: &Plan) -> Vec<CommitteeText> {
    let committee = |committee: &PlannedCommittee| {
        let members = plan.nodes.iter().filter(|node| committee.nodes.contains(&node.name));
        let mut providers: BTreeSet<String> = members.map(|node| node.provider.clone()).collect();
        CommitteeText {
            // The name of a provider lets the command check that all members are there.
            provider: providers.pop_first().filter(|_| providers.is_empty() && plan.committees.len() > 1),
            threshold: committee.threshold,
            nodes: committee.nodes.clone(),
            faults: u8::try_from(committee.faults).expect("a plan tolerates few faults"),
        }
    };
    if is_default_root(plan) { Vec::new() } else { plan.committees.iter().map(committee).collect() }
}

fn root(plan: &Plan, admins: &Group) -> Step {
    let option = |(text, planned): (CommitteeText, &PlannedCommittee)| {
        let prefix = text.provider.map(|provider| format!("{provider}: ")).unwrap_or_default();
        format!(" --committee \"{prefix}{planned}\"")
    };
    let options = String::from_iter(committees(plan).into_iter().zip(&plan.committees).map(option));
    let create = format!("keymesh root create{options}");
    step(
        admins.first(),
        "Lets the custodians create the root key together, and shows how many of them can fail.",
        vec![create],
    )
}

/// Returns true if `keymesh root create` chooses the planned committee without options.
fn is_default_root(plan: &Plan) -> bool {
    let [planned] = &plan.committees[..] else { return false };
    let place = |(node, number): (&PlannedNode, u8)| Placement {
        node: NodeId::from_bytes([number; 32]),
        sealing: [0; 32],
        zone: node.zone.clone(),
        provider: node.provider.clone(),
        lessee: true,
        own: node.own,
    };
    let placed: Vec<Placement> = plan.nodes.iter().zip(0..=u8::MAX).map(place).collect();
    let chosen = committee_among(&Vec::from_iter(&placed), &plan.accepted_provider.iter().cloned().collect());
    chosen.is_some_and(|spec| {
        [spec.members.len(), planned.nodes.len()] == [placed.len(); 2]
            && (spec.threshold, u32::from(spec.faults)) == (planned.threshold, planned.faults)
    })
}

fn holder_keys(names: &[String; 3]) -> Step {
    let new = |name| format!("keymesh holder new {name} --out {name}.holder-key");
    let purpose = "Each recovery holder runs one of these lines on an offline machine, keeps the key there, and gives the \
                   card NAME.holder to the admins. Each also tells the printed fingerprint personally to the admins who \
                   approve, because they have to enter it.";
    step(list_words(names), purpose, names.iter().map(new).collect())
}

fn holders(admins: &Group, [one, two, three]: &[String; 3]) -> Step {
    let name = format!("keymesh root holders {one}.holder {two}.holder {three}.holder --threshold {HOLDERS_NEEDED}");
    let purpose = "Lets any two of the holders recover the root key if its custodians are lost. Together, they can open \
                   everything under it.";
    step(admins.first(), purpose, vec![name])
}

fn add_machine(admins: &Group) -> Step {
    let purpose = "Creates a key that no node can read, permits it to the first machine, and writes the secret file \
                   first.join, which works for an hour.";
    step(admins.first(), purpose, vec!["keymesh machine add first".to_owned()])
}

fn join_machine() -> Step {
    let purpose = "Install the package keymesh-agent, copy first.join here, and run the command as root. It creates an encrypted \
                   volume in a new file; `--disk` also takes an empty disk.";
    step("the first machine", purpose, vec!["keymesh-agent join first.join --disk data.img".to_owned()])
}

fn apply_file(admins: &Group, out: Option<&Path>) -> Step {
    let file = path_text(&out.unwrap_or(Path::new("")).join(tenant_file::FILE));
    let source = if out.is_some() { "" } else { " `keymesh plan` writes the file with --out DIR." };
    let purpose = format!(
        "First replace the values in angle brackets in {file}. The command then proposes its fleet and its policy.{source}"
    );
    step(admins.first(), purpose, vec![format!("keymesh apply {}", shell_word(&file))])
}

fn drill(admins: &Group, [one, two, _]: &[String; 3]) -> [Step; 3] {
    let open = |name| format!("keymesh holder open drill.request --holder {name}.holder-key");
    let evaluate = format!("keymesh root drill drill-{one}.answer drill-{two}.answer");
    [
        step(
            admins.first(),
            "Writes drill.request, which tests the holders' shares.",
            vec!["keymesh root drill".to_owned()],
        ),
        step(format!("{one} and {two}"), "Each answers the request offline.", [one, two].map(open).into()),
        step(admins.first(), "Checks the answers.", vec![evaluate]),
    ]
}

fn backup(admins: &Group) -> Step {
    let purpose = "Creates and verifies the first backup file. Keep it and its key away from the nodes.";
    step(
        admins.first(),
        purpose,
        vec![format!("keymesh backup --to {SAFE}.holder --to {SPARE}.holder --holder {SAFE}.holder-key")],
    )
}

fn launch(admins: &Group, cloud: &Cloud) -> Step {
    let purpose = "Writes web.user-data for the launch template, whose image needs the package keymesh-agent and whose disk has to be \
                   new and empty. Each machine then encrypts that disk and mounts it.";
    step(
        admins.first(),
        purpose,
        vec![format!("keymesh fleet file web --disk {} --new-disk --mount /srv/data", cloud.disk)],
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use keymesh_advisor::planner::{Answers, Hardware};
    use keymesh_server::config::Config;
    use keymesh_wire::ids::MeshId;

    use super::*;
    use crate::Cli;
    use crate::tests::manual_command;

    fn steps(plan: &Plan) -> Vec<Step> {
        super::steps(plan, &Persons::default(), None, false)
    }

    fn plans() -> Vec<Plan> {
        let zones = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let clouds = Answers { clouds: zones(&["aws/a", "gcp/a", "azure/a"]), ..Answers::default() };
        let halls = Answers {
            own: zones(&["bank/hall-1", "bank/hall-2", "bank/hall-3"]),
            hardware: Hardware::Tpm,
            admins: 1,
            approvals: 1,
            ..Answers::default()
        };
        let service_provider = zones(&["hoster/a", "hoster/b", "hoster/c"]);
        let hosted = Answers { service_provider, hardware: Hardware::Hsm, dishonest_nodes: 0, ..halls.clone() };
        let one_cloud = Answers { clouds: zones(&["aws/a", "aws/b", "aws/c"]), ..Answers::default() };
        [clouds, one_cloud, halls, hosted].iter().map(|answers| Plan::of(answers).expect("possible")).collect()
    }

    #[test]
    fn every_command_is_accepted() {
        for plan in plans() {
            let commands: Vec<String> = steps(&plan).into_iter().flat_map(|step| step.commands).collect();
            for command in commands.iter().filter(|command| command.starts_with("keymesh ")) {
                let words = manual_command(command).unwrap_or_else(|| panic!("{command} is no command of the manual"));
                if let Err(error) = Cli::try_parse_from(words) {
                    panic!("{command}: {error}");
                }
            }
            for needed in ["init", "node join", "node add", "tenant create", "root create", "root drill", "backup"] {
                assert!(commands.iter().any(|command| command.starts_with(&format!("keymesh {needed}"))), "{needed}");
            }
        }
    }

    #[test]
    fn every_node_gets_a_valid_configuration() {
        for plan in plans() {
            let steps = steps(&plan);
            for node in &plan.nodes {
                let step = steps.iter().find(|step| step.place == node.name).expect("a step for each node");
                let text = step.node_toml.as_ref().expect("a configuration");
                let text = format!("mesh = \"{}\"\n{text}", MeshId::from_bytes([0; 32]));
                let config = Config::parse(Path::new("node.toml"), &text).expect("valid");
                assert_eq!((config.name, config.provider), (node.name.clone(), node.provider.clone()));
                let door = config.advertised_names.door.expect("a name");
                assert_eq!(door, format!("{}.keymesh.example:7401", node.name));
                let advertises = format!("--advertise {}.keymesh.example ", node.name);
                assert!(step.commands.iter().any(|command| command.contains(&advertises)));
            }
        }
    }

    #[test]
    fn the_nodes_back_up_to_two_providers() {
        for plan in plans() {
            let steps = super::steps(&plan, &Persons::default(), None, true);
            let appended = steps.iter().flat_map(|step| &step.commands).find(|command| command.contains("[backup]"));
            let section =
                appended.and_then(|command| command.split('\'').nth(1)).expect("a section").replace("\\n", "\n");
            let node = steps.iter().find_map(|step| step.node_toml.as_ref()).expect("a configuration");
            assert!(
                self::steps(&plan).iter().any(|step| step.node_toml == Some(format!("{node}{section}"))),
                "without user data"
            );
            let text = format!("mesh = \"{}\"\n{node}{section}", MeshId::from_bytes([0; 32]));
            let config = Config::parse(Path::new("node.toml"), &text).expect("valid");
            assert_eq!(config.backup.destinations.len(), 2, "{text}");
        }
    }

    #[test]
    fn enough_people_endorse_each_proposal() {
        let clouds = vec!["aws/a".to_owned()];
        let answers = Answers { clouds, admins: 5, approvals: 2, ..Answers::default() }.adapted(&[]);
        let steps = steps(&Plan::of(&answers).expect("possible"));
        let endorsers = |command: &str| {
            let proposes = steps.iter().position(|step| step.commands.iter().any(|line| line.contains(command)));
            let later = &steps[proposes.expect(command)..];
            let agrees = |step: &&Step| {
                ["keymesh approve", "keymesh join"].iter().any(|start| step.commands[0].starts_with(start))
            };
            later.iter().take(3).find(agrees).map(|step| &*step.place)
        };
        assert_eq!(endorsers("node add"), Some("bob"));
        for command in ["root accept-provider aws", "root create", "root holders", "keymesh apply"] {
            assert_eq!(endorsers(command), Some("bob and cleo"), "{command}");
        }
    }

    #[test]
    fn the_plan_for_the_mesh_of_the_guide_has_the_commands_of_the_reference() {
        let plan =
            Plan::of(&Answers { dishonest_nodes: 0, ..super::super::answers_file::example() }).expect("possible");
        let steps = super::steps(&plan, &Persons::default(), Some(Path::new("keymesh-plan")), false);
        let steps = steps.into_iter().filter(|step| step.node_toml.is_none() || step.place == "aws-1");
        let planned: Vec<String> = steps.flat_map(|step| step.commands).collect();
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/setup.md");
        let page = std::fs::read_to_string(page).expect("the page").replace("\\\n", " ");
        let (_, section) = page.split_once("## The single commands").expect("a section");
        let command = |line: &str| {
            let words = line.split_whitespace().take_while(|word| *word != "#");
            let without_id =
                |word: &str| word.split_once("who_").map_or(word.to_owned(), |(name, _)| format!("{name}who_…"));
            Vec::from_iter(words.map(without_id)).join(" ")
        };
        let lines = section.lines().filter(|line| line.starts_with("keymesh "));
        assert_eq!(planned, Vec::from_iter(lines.map(command)));
    }

    #[test]
    fn without_a_cloud_the_first_machine_joins_with_a_file() {
        let halls = steps(&plans()[2]);
        assert!(halls.iter().any(|step| step.commands == ["keymesh machine add first"]));
        assert!(halls.last().is_some_and(|step| step.commands[0].starts_with("keymesh-agent join first.join")));
    }

    #[test]
    fn a_service_provider_leaves_the_tenant_to_its_customer() {
        let hosted = plans().pop().expect("plans");
        let commands: Vec<String> = steps(&hosted).into_iter().flat_map(|step| step.commands).collect();
        let create = commands.iter().find(|command| command.starts_with("keymesh tenant create")).expect("one");
        assert!(create.contains("--admin operator-1 --admin ann=who_…"), "{create}");
        assert!(create.ends_with("--own bank-1 bank-2 bank-3 --lessee-only bank-1 bank-2 bank-3"), "{create}");
        let root = commands.iter().find(|command| command.starts_with("keymesh root create")).expect("one");
        assert!(root.contains("--committee \"hoster: 2 of hoster-1 hoster-2 hoster-3, faults 0\""), "{root}");
        assert!(commands.contains(&"keymesh admin remove operator-1 --tenant acme".to_owned()));
        assert!(commands.contains(&"keymesh join ann.invitation --as ann.key".to_owned()));
    }
}
