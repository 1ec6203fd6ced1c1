//! Tests of an agent whose clock is wrong. They move the certificates in time instead of the clock.

use super::*;
use crate::endpoint::Closed;

const YEAR: u64 = 365 * DAY;

/// Returns a trust domain that was created shortly before `time`.
fn world_at(time: u64) -> World {
    let validity = Validity::new(time - 100 * DAY, time + 100 * DAY).unwrap();
    let name = TrustDomainName::new("fleet.example").unwrap();
    let root = TrustDomain::create(&name, KeyMaterial::generate().unwrap(), 1, validity).unwrap();
    let key = KeyMaterial::generate().unwrap();
    let chain = root.sign_issuer(&key.public(), "n1", 2, validity).unwrap();
    World { root, issuer: IssuingAuthority::from_pem(&chain, key).unwrap() }
}

fn around(time: u64) -> Validity {
    Validity::new(time - DAY, time + DAY).unwrap()
}

/// Returns whether a client accepts a hub of `world` with a certificate that was issued at `time`. The client presents
/// no certificate, as when it renews one, because the hub shares the test's clock.
async fn accepts(client: &ClientTls, world: &World, time: u64) -> bool {
    let tls =
        ServerTls::new(world.hub_valid("n1", 10, around(time)), world.bundle(), PeerAdmission::Enrolment).unwrap();
    let listener = Listener::bind(loopback(), &tls, ListenerLimits::default()).unwrap();
    match soon(dial(&dialer(), &listener, &ClientTls { identity: None, ..client.clone() })).await {
        Ok(_) => true,
        Err(DialError::Handshake { source: Closed::Untrusted { .. }, .. }) => false,
        Err(error) => panic!("expected a session or a refusal, got {error:?}"),
    }
}

#[tokio::test]
async fn an_enrolled_agent_needs_no_correct_clock_to_tell_its_hub_from_another() {
    for time in [now() + 56 * YEAR, now() + 30 * DAY, now() - YEAR] {
        let world = world_at(time);
        let agent = ClientTls::enrolled(world.bundle(), world.agent(around(time)));
        assert!(accepts(&agent, &world, time).await);
        assert!(accepts(&agent, &world, time + 50 * DAY).await, "a certificate that the hub has renewed since");
        assert!(!accepts(&agent, &world, time - 3 * DAY).await, "it expired before the agent's own began");
        assert!(!accepts(&agent, &world, time + 200 * DAY).await, "its issuer had expired when it began");
        assert!(!accepts(&agent, &world_at(time), time).await, "another root with the same name");
    }
}

#[tokio::test]
async fn enrolment_and_connections_between_hubs_rely_on_the_clock() {
    let time = now() + YEAR;
    let world = world_at(time);
    assert!(!accepts(&ClientTls::pinned(world.root.pin()), &world, time).await);
    let hub = ClientTls::enrolled(world.bundle(), world.hub_valid("n2", 20, around(time)));
    assert!(!accepts(&hub, &world, time).await);
}

/// A hub whose clock was wrong must not lock out the agents that it issued certificates to.
#[tokio::test]
async fn an_agent_with_a_postdated_certificate_still_follows_its_clock() {
    let world = World::new("fleet.example");
    let agent = ClientTls::enrolled(world.bundle(), world.agent(around(now() + 200 * DAY)));
    assert!(accepts(&agent, &world, now()).await);
}
