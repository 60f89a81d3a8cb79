use keymesh_clouds::key_server::KeyServer;
use keymesh_clouds::{KeyType, Signer, oidc};
use keymesh_wire::body::{Issuer, IssuerKeys, TokenRule};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use keymesh_wire::token::Verifier;

use super::*;
use crate::fetch::tests::{address_of, loopback};

struct Scene {
    server: KeyServer,
    fetcher: KeyFetcher,
}

fn at(second: u64) -> Now {
    Now { wall: WallTime(second * 1000), boot: BootTime(second * 1000) }
}

impl Scene {
    fn new(key: &Signer) -> Self {
        Self { server: KeyServer::start(&oidc::key_set(&[key])), fetcher: KeyFetcher::new(loopback()) }
    }

    /// Completes the fetches that are due, then verifies a token. Returns its refusal, and the number of fetches so far.
    async fn verify(&mut self, second: u64, key: &Signer) -> (Option<Reason>, usize) {
        let (address, now) = (address_of(&self.server), at(second));
        while self.fetcher.poll(&[address.clone()].into(), now) || !self.fetcher.running.is_empty() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let issuer = Issuer { name: "ci".into(), iss: "iss".into(), keys: IssuerKeys::Published(address) };
        let rule = TokenRule { issuer: "ci".into(), claims: [("sub".into(), "job".into())].into() };
        let token = oidc::token(key, &oidc::claims("iss", "job", "aud", second));
        let verifier = Verifier {
            issuer: Some(&issuer),
            fetched: &self.fetcher.keys(),
            keys_last: Some(keymesh_wire::token::KEYS_LIFETIME),
            now: now.wall,
            tolerance: Millis(0),
        };
        let refusal = verifier.verify(&rule, token.as_bytes(), "aud", Millis(0)).err();
        (refusal.map(|error| error.reason()), self.server.connections())
    }
}

#[tokio::test]
async fn an_unknown_key_causes_one_fetch_a_minute_and_a_withdrawn_one_ends_in_ten() {
    let [old, new] = ["old", "new"].map(|name| Signer::root(name, KeyType::P256));
    let (mut scene, unknown) = (Scene::new(&old), Some(Reason::TokenKey));
    assert_eq!(scene.verify(0, &new).await, (unknown, 1));
    assert_eq!(scene.verify(1, &new).await, (unknown, 2));
    scene.server.publish(&oidc::key_set(&[&old, &new]));
    assert_eq!(scene.verify(60, &new).await, (unknown, 2));
    assert_eq!(scene.verify(61, &new).await, (None, 3));
    scene.server.publish(&oidc::key_set(&[]));
    assert_eq!(scene.verify(660, &old).await, (None, 3));
    assert_eq!(scene.verify(661, &old).await, (unknown, 4));
}

#[tokio::test]
async fn keys_outlast_an_outage_of_a_day() {
    let key = Signer::root("one", KeyType::P256);
    let mut scene = Scene::new(&key);
    assert_eq!(scene.verify(0, &key).await, (None, 1));
    scene.server.respond(503, "");
    for (second, fetches) in [(600, 2), (601, 2), (602, 3), (607, 4), (622, 5), (681, 5), (86_399, 6)] {
        assert_eq!(scene.verify(second, &key).await, (None, fetches), "second {second}");
    }
    assert_eq!(scene.fetcher.failures().map(|(_, problem)| problem).collect::<Vec<_>>(), [Problem::Status]);
    assert_eq!(scene.verify(86_400, &key).await, (Some(Reason::IssuerUnreachable), 6));
    scene.server.publish(&oidc::key_set(&[&key]));
    assert_eq!((scene.verify(86_401, &key).await, scene.fetcher.failures().count()), ((None, 7), 0));
    assert!(scene.fetcher.poll(&BTreeSet::new(), at(86_402)) && scene.fetcher.keys().is_empty());
}

#[tokio::test]
async fn fetches_wait_for_their_turn() {
    let Scene { server, mut fetcher } = Scene::new(&Signer::root("one", KeyType::P256));
    let address = |number| KeyAddress { url: format!("{}?{number}", server.url()), ..address_of(&server) };
    fetcher.poll(&(0..=MAX_RUNNING).map(address).collect(), at(0));
    assert_eq!(fetcher.running.len(), MAX_RUNNING);
}
