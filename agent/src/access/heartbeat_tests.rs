use proptest::prelude::*;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::*;

const KEY: KeyId = KeyId::from_bytes([1; 32]);

fn demand(when_revoked: WhenRevoked, grace: u64) -> AccessTerms {
    AccessTerms { when_revoked, offline_grace: Some(Millis::seconds(grace)) }
}

fn beating() -> AccessTracker {
    let mut tracker = AccessTracker::new(BootTime(0), 0.0);
    tracker.in_use(BootTime(0), [KEY], 0.0);
    tracker
}

fn after(tracker: &mut AccessTracker, seconds: u64, finding: Finding) -> Option<End> {
    let now = BootTime(seconds * 1000);
    tracker.conclude(now, [(KEY, finding)], None, 0.5);
    tracker.rights()[&KEY].end(now)
}

#[test]
fn a_refusal_ends_access_and_a_confirmation_restores_it() {
    let mut tracker = beating();
    let close = demand(WhenRevoked::Close, 3600);
    assert_eq!(after(&mut tracker, 10, Finding::Holds(Some(close))), None);
    assert_eq!(after(&mut tracker, 70, Finding::Refused(None)), Some(End::Refused));
    assert_eq!(tracker.rights()[&KEY].action(), WhenRevoked::Close, "the last known terms must apply");
    assert_eq!(after(&mut tracker, 130, Finding::Open), Some(End::Refused), "silence must not restore access");
    assert_eq!(tracker.rights()[&KEY].refused, Some(BootTime(70_000)));
    assert_eq!(after(&mut tracker, 250, Finding::Holds(None)), None);
    assert_eq!(tracker.rights()[&KEY].demand, Some(close), "a single node must not change the terms");
}

#[test]
fn a_refusal_carries_the_terms_for_agents_that_never_received_them() {
    let mut tracker = beating();
    let close = demand(WhenRevoked::Close, 3600);
    assert_eq!(after(&mut tracker, 10, Finding::Refused(Some(close))), Some(End::Refused));
    assert_eq!(tracker.rights()[&KEY].action(), WhenRevoked::Close);
    let mut off = close;
    off.when_revoked = WhenRevoked::PowerOff;
    after(&mut tracker, 70, Finding::Refused(Some(off)));
    assert_eq!(tracker.rights()[&KEY].action(), WhenRevoked::PowerOff, "a policy may change after the revocation");
}

#[test]
fn access_does_not_expire_without_a_policy() {
    let mut tracker = beating();
    assert_eq!(after(&mut tracker, 1_000_000_000, Finding::Open), None);
    assert_eq!(tracker.rights()[&KEY].action(), WhenRevoked::Nothing);
}

#[test]
fn a_grace_period_covers_at_least_several_renewals() {
    let mut tracker = beating();
    after(&mut tracker, 0, Finding::Holds(Some(demand(WhenRevoked::PowerOff, 1))));
    assert_eq!(after(&mut tracker, 299, Finding::Open), None);
    assert_eq!(tracker.next_change(BootTime(299_000)), BootTime(300_000));
    assert_eq!(after(&mut tracker, 300, Finding::Open), Some(End::Offline));
}

#[test]
fn a_restarted_service_continues_from_its_state() {
    let mut before = beating();
    after(&mut before, 10, Finding::Holds(Some(demand(WhenRevoked::Close, 3600))));
    let mut restarted = AccessTracker::new(BootTime(3_000_000), 0.9);
    restarted.restore(KEY, before.rights()[&KEY]);
    restarted.in_use(BootTime(3_000_000), [KEY], 0.9);
    assert_eq!(restarted.rights()[&KEY].end(BootTime(3_609_999)), None);
    assert_eq!(
        restarted.rights()[&KEY].end(BootTime(3_610_000)),
        Some(End::Offline),
        "a restart must not extend access"
    );
}

#[test]
fn forgets_closed_volumes_and_renews_new_ones_soon() {
    let mut tracker = beating();
    after(&mut tracker, 10, Finding::Refused(None));
    tracker.in_use(BootTime(20_000), [], 0.5);
    assert!(tracker.rights().is_empty());
    tracker.in_use(BootTime(30_000), [KEY], 0.5);
    assert_eq!(tracker.rights()[&KEY], KeyAccess::new(BootTime(30_000)));
    assert_eq!(tracker.due(), BootTime(40_000));
}

/// Returns a random number from 0 to 1.
fn luck(rng: &mut ChaCha20Rng) -> f64 {
    f64::from(rng.next_u32()) / 4_294_967_296.0
}

#[test]
fn ten_thousand_machines_that_boot_together_spread_their_renewals() {
    let mut rng = ChaCha20Rng::seed_from_u64(15);
    let mut asked = vec![0_u32; 600];
    for _ in 0..10_000 {
        let mut tracker = AccessTracker::new(BootTime(0), luck(&mut rng));
        tracker.in_use(BootTime(0), [KEY], luck(&mut rng));
        while let Some(second) = asked.get_mut(tracker.due().0 as usize / 1000) {
            *second += 1;
            // No node is reachable for three minutes, so that all machines lose their usual rhythm.
            let is_cut = (120..300).contains(&(tracker.due().0 / 1000));
            let finding = if is_cut { Finding::Open } else { Finding::Holds(None) };
            tracker.conclude(tracker.due(), [(KEY, finding)], None, luck(&mut rng));
        }
    }
    let most = |seconds: std::ops::Range<usize>| asked[seconds].iter().max().copied().unwrap_or_default();
    println!("most in a second: {} at first, {} later, {} after an outage", most(0..60), most(60..120), most(300..600));
    assert!(most(0..60) < 1200 && most(60..120) < 500 && most(300..600) < 400);
}

fn any_finding() -> impl Strategy<Value = Finding> {
    prop_oneof![
        Just(Finding::Open),
        Just(Finding::Holds(None)),
        (300..5000_u64).prop_map(|grace| Finding::Holds(Some(demand(WhenRevoked::Close, grace)))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(15), ..ProptestConfig::default() })]

    /// Without a refusal, access ends exactly when the last known grace period has passed since the last contact.
    #[test]
    fn access_ends_exactly_when_its_grace_period_is_over(
        steps in proptest::collection::vec((1..2000_u64, any_finding()), 1..40),
    ) {
        let mut tracker = beating();
        let (mut now, mut contact, mut grace) = (0, 0, None);
        for (pause, finding) in steps {
            now += pause;
            let ended = after(&mut tracker, now, finding);
            if finding != Finding::Open {
                contact = now;
            }
            if let Finding::Holds(Some(demand)) = finding {
                grace = demand.offline_grace.map(|grace| grace.0 / 1000);
            }
            let expected = grace.is_some_and(|grace| now - contact >= grace);
            prop_assert_eq!(ended, expected.then_some(End::Offline));
        }
    }

    /// Whatever delay nodes ask for, an agent renews before any grace period is over.
    #[test]
    fn no_node_can_delay_a_renewal_for_long(wait in any::<u64>(), failures in 0..20, at in 0.0..1.0_f64) {
        let mut tracker = beating();
        for _ in 0..=failures {
            let now = tracker.due();
            tracker.conclude(now, [(KEY, Finding::Open)], Some(Millis(wait)), at);
            let pause = tracker.due().since(now);
            prop_assert!(pause >= Millis(2500) && pause <= Millis::seconds(90), "{pause}");
        }
    }
}
