//! Test fixtures for the peer transport: a certificate authority, peers on free ports, and an echo service. The tests
//! of other crates include this file with `#[path]`.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::{io::AsyncRead, sync::watch};
use windlass_model::ids::Digest;
use windlass_raft::{
    NodeId, Peer,
    peers::{CallKind, PeerMembership, PeerService, PeerTls, Peers, PeersConfig},
};
use windlass_store::{Identity, StoreId};
use windlass_transport::identity::{
    HubNames, Identity as Certificate, IssuingAuthority, KeyMaterial, TrustBundle, TrustDomain, TrustDomainName,
    Validity,
};

pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
pub(crate) const CLUSTER: StoreId = StoreId::from_bytes([7; 16]);

pub(crate) fn loopback() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}

/// Returns the store ID that `node` has if its disk was never wiped.
pub(crate) fn store_of(node: NodeId) -> StoreId {
    StoreId::from_bytes(u128::from(node).to_be_bytes())
}

pub(crate) fn identity(node: NodeId) -> Identity {
    Identity { cluster: CLUSTER, node, store: store_of(node) }
}

/// Returns the initial Raft membership for nodes with the given listen addresses.
pub(crate) fn members(listen: &BTreeMap<NodeId, SocketAddr>) -> BTreeMap<NodeId, Peer> {
    let peer = |node: &NodeId, address: &SocketAddr| Peer { name: format!("hub-{node}"), address: address.to_string() };
    listen.iter().map(|(node, address)| (*node, peer(node, address))).collect()
}

/// A test trust domain with one issuing key, and the addresses of its hubs.
pub(crate) struct World {
    pub(crate) root: TrustDomain,
    issuer: IssuingAuthority,
    pub(crate) addresses: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// Overrides of a node's membership status. By default, each node is a member with the store ID from [`store_of`].
    pub(crate) expected: Arc<Mutex<BTreeMap<NodeId, PeerMembership>>>,
}

impl World {
    pub(crate) fn new() -> Self {
        let name = TrustDomainName::new("fleet.example").unwrap();
        let root = TrustDomain::create(&name, KeyMaterial::generate().unwrap(), 1, year()).unwrap();
        let key = KeyMaterial::generate().unwrap();
        let chain = root.sign_issuer(&key.public(), "1", 2, year()).unwrap();
        let issuer = IssuingAuthority::from_pem(&chain, key).unwrap();
        Self { root, issuer, addresses: Arc::default(), expected: Arc::default() }
    }

    pub(crate) fn bundle(&self) -> TrustBundle {
        self.root.bundle().unwrap()
    }

    pub(crate) fn hub(&self, node: NodeId) -> Certificate {
        let key = KeyMaterial::generate().unwrap();
        let names = HubNames::default();
        let chain = self.issuer.issue_hub(&key.public(), &node.to_string(), &names, 10, year()).unwrap();
        Certificate::new(&chain, key).unwrap()
    }

    /// Returns the digest of the issuing key that signs all regular test certificates.
    pub(crate) fn issuer(&self) -> Digest {
        Digest(self.issuer.key().public().digest())
    }

    /// Returns a certificate for `node` that was signed by the wrong issuing key. Its chain also includes the right
    /// issuer's certificate as a decoy.
    pub(crate) fn forged(&self, node: NodeId) -> Certificate {
        let (issuer, key) = (KeyMaterial::generate().unwrap(), KeyMaterial::generate().unwrap());
        let chain = self.root.sign_issuer(&issuer.public(), "9", 3, year()).unwrap();
        let forger = IssuingAuthority::from_pem(&chain, issuer).unwrap();
        let chain = forger.issue_hub(&key.public(), &node.to_string(), &HubNames::default(), 12, year()).unwrap();
        let end = "-----END CERTIFICATE-----\n";
        let (leaf, others) = chain.split_at(chain.find(end).unwrap() + end.len());
        let (shown, _) = self.issuer.chain_pem().split_at(self.issuer.chain_pem().find(end).unwrap() + end.len());
        Certificate::new(&format!("{leaf}{shown}{others}"), key).unwrap()
    }

    pub(crate) fn agent(&self) -> Certificate {
        let key = KeyMaterial::generate().unwrap();
        let chain = self.issuer.issue_agent(&key.public(), "eu-1", "uid", 11, year()).unwrap();
        Certificate::new(&chain, key).unwrap()
    }

    pub(crate) fn tls(&self, node: NodeId) -> PeerTls {
        PeerTls { certificate: self.hub(node), bundle: self.bundle() }
    }

    pub(crate) fn config(&self, identity: Identity) -> PeersConfig {
        let (addresses, expected) = (Arc::clone(&self.addresses), Arc::clone(&self.expected));
        PeersConfig {
            listen: loopback(),
            identity,
            software: "windlass-hub/0.4.0".into(),
            tls: self.tls(identity.node),
            expectations: Arc::new(move |node, _| {
                expected.lock().unwrap().get(&node).copied().unwrap_or_else(|| PeerMembership::Known(store_of(node)))
            }),
            directory: Arc::new(move |node| addresses.lock().unwrap().get(&node).cloned()),
        }
    }

    /// Starts a peer transport and registers its address in the shared directory.
    pub(crate) fn start(&self, config: PeersConfig) -> Peers {
        let node = config.identity.node;
        let peers = Peers::start(config).unwrap();
        self.addresses.lock().unwrap().insert(node, peers.local_address().unwrap().to_string());
        peers
    }

    /// Starts a correctly configured peer that serves [`Echo`].
    pub(crate) fn echo(&self, node: NodeId) -> (Peers, Arc<Echo>) {
        let peers = self.start(self.config(identity(node)));
        let echo = Arc::new(Echo::default());
        peers.serve(Arc::clone(&echo) as Arc<dyn PeerService>);
        (peers, echo)
    }
}

fn year() -> Validity {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    Validity::new(now - 1_000, now + 365 * 24 * 60 * 60).unwrap()
}

/// A service that responds with the sender, kind and content of each request. Requests wait while `shut` is true.
#[derive(Debug)]
pub(crate) struct Echo {
    pub(crate) shut: watch::Sender<bool>,
    pub(crate) inside: watch::Sender<usize>,
    pub(crate) most: AtomicUsize,
}

impl Default for Echo {
    fn default() -> Self {
        Self { shut: watch::Sender::new(false), inside: watch::Sender::new(0), most: AtomicUsize::new(0) }
    }
}

impl PeerService for Echo {
    fn call(&self, from: NodeId, kind: CallKind, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        async move {
            self.inside.send_modify(|inside| {
                *inside += 1;
                self.most.fetch_max(*inside, Ordering::SeqCst);
            });
            // Raft requests never wait, so that tests can check that request classes are independent.
            if kind != CallKind::Raft {
                let _ = self.shut.subscribe().wait_for(|shut| !shut).await;
            }
            self.inside.send_modify(|inside| *inside -= 1);
            match request.as_ref() {
                b"no" => Err("rejected by the service".to_owned()),
                _ => Ok([format!("{from} {kind:?} ").as_bytes(), &request].concat().into()),
            }
        }
        .boxed()
    }

    fn snapshot<'a>(
        &'a self,
        _: NodeId,
        _: Bytes,
        _: &'a mut (dyn AsyncRead + Send + Unpin),
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        async { Err("the echo service does not accept snapshots".to_owned()) }.boxed()
    }

    fn stranger(&self, _: SocketAddr, request: Bytes) -> BoxFuture<'_, Bytes> {
        async move {
            let _ = self.shut.subscribe().wait_for(|shut| !shut).await;
            [b"welcome ".as_slice(), &request].concat().into()
        }
        .boxed()
    }
}
