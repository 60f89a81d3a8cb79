//! Keys with masks, between real cores. `keymesh-sim masks` runs more generated lives.

use std::collections::BTreeSet;

use keymesh_mesh::state::tenant::EditionDelay;
use keymesh_sim::holders;
use keymesh_sim::masks::{Company, Event, run};
use keymesh_sim::people::Creator;
use keymesh_wire::body::{Body, MaskScope};
use keymesh_wire::error::Code;

#[test]
fn keys_open_after_every_event_and_the_thief_opens_none() {
    let mut company = Company::new(1);
    company.protect(MaskScope::All);
    for event in [Event::LoseSlot, Event::Reshare, Event::Disaster, Event::RestartAll] {
        company.live_through(event);
    }
}

#[test]
fn a_generated_life_ends_well() {
    assert_eq!(run(2, 2).len(), 2);
}

#[test]
fn an_edition_waits_for_every_custodian_and_for_the_holders_cards() {
    let mut company = Company::new(3);
    let (root, absent) = (company.root, company.fixture.world.node(4).id());
    let delay = |company: &mut Company| {
        company.fixture.world.run(20_000);
        company.create_keys();
        company.state().edition_delay(&root)
    };
    company.fixture.world.crash(4);
    company.submit(&Body::UseMasks(MaskScope::Leased));
    assert_eq!(delay(&mut company), Some(EditionDelay::Custodians(BTreeSet::from([absent]))));

    company.submit(&Body::NameHolders(holders::set(root)));
    company.fixture.world.run(5_000);
    company.fixture.world.start(4);
    assert_eq!(delay(&mut company), Some(EditionDelay::HolderCards));
    assert!(company.state().masks.keys_for(&root, MaskScope::Leased).is_none(), "a disaster would destroy its keys");

    let mut renewed = holders::hybrid_set(root);
    renewed.threshold = 3;
    let set = company.submit(&Body::NameHolders(renewed));
    assert_eq!(delay(&mut company), None);
    let state = company.state();
    let due = |keyring| state.keys.iter().any(|(id, key)| key.keyring == keyring && state.due(id, |_| true).is_some());
    assert_eq!((due(company.leased), due(company.quorum)), (true, false), "quorum keyrings need another decision");
    let mut rng = company.fixture.world.rng.clone();
    assert!(holders::drill(company.document(), &set, &[1, 2, 3], &mut rng).is_some_and(|drill| drill.passed.is_some()));
}

#[test]
fn nodes_refuse_keys_without_masks_once_authors_had_time_to_notice() {
    let mut company = Company::new(4);
    let earlier = company.fixture.world.node(0).view().expect("a running node").clone();
    company.protect(MaskScope::All);
    let submit = |company: &mut Company, name: &str| {
        let fixture = &mut company.fixture;
        let creator =
            Creator { signer: &fixture.admins[0], mesh: fixture.mesh, tenant: fixture.tenant, root: company.root };
        let key = creator.key(&earlier, company.quorum, name, &[7; 32], &mut fixture.world.rng);
        let document = fixture.world.node(0).replica().and_then(|replica| replica.document(&fixture.document()));
        let parents = document.expect("its tenant").graph().parents_for_new();
        let statement = fixture.admins[0].sign(Some(fixture.document()), parents, fixture.world.at(), &key.body);
        fixture.world.submit_now(0, &[statement], key.blobs).expect("a reply").map(drop).map_err(|error| error.code)
    };
    assert_eq!(submit(&mut company, "early"), Ok(()));
    company.fixture.world.run(180_000);
    assert_eq!(submit(&mut company, "late"), Err(Code::GenerationUnfit));
}
