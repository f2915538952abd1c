//! Certificates. A node proves its membership by a chain of certificates that ends at the mesh key.
//!
//! A chain keeps only its newest certificates. A chain that was cut counts if it contains an
//! *anchor*: a certificate that the verifying node knows from another chain or from an enrolment.

use std::fmt;
use std::str::FromStr;

use meshwork_membership::{NodeId, ParseNodeId};
use serde::{Deserialize, Serialize};

use super::keypair::verify;
use super::{Keypair, encoding};
use crate::wall_clock::Date;

/// The identity of a mesh: the ed25519 public key at which its certificate chains end.
///
/// It is displayed as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MeshId([u8; 32]);

/// The role bit that allows a member to issue certificates.
pub const MAY_ADMIT: u32 = 1;

/// The role bit of a node that continues an existing mesh from its key, and so is not its founder.
pub const CONTINUES_MESH: u32 = 2;

/// The contents of a new certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The node that becomes a member.
    pub subject: NodeId,
    /// Its display name: at most 64 bytes without control characters. It need not be unique.
    pub name: String,
    /// The time of issue, in seconds since 1970.
    pub issued_s: u64,
    /// The expiry time, in seconds since 1970. `None` stands for no expiry.
    pub expires_s: Option<u64>,
    /// Role bits, such as [`MAY_ADMIT`]. Unknown bits are kept and ignored.
    pub roles: u32,
}

/// The signer of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Issuer {
    /// The mesh key.
    Mesh,
    /// A member with [`MAY_ADMIT`]. Its own certificate follows in the chain.
    Node(NodeId),
}

/// A signed statement that a node is a member, of about 170 bytes on the wire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    body: Body,
    /// The signature in two halves, because serde supports arrays of up to 32 bytes.
    signature: [[u8; 32]; 2],
}

/// The signed part, which follows [`DOMAIN`], in the encoding of postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Body {
    mesh: MeshId,
    request: CertificateRequest,
    issuer: Issuer,
}

/// The certificate chain of a member: its own certificate, that of its issuer, and so on up to the
/// one that the mesh key signed, or up to [`Credential::CERTIFICATES_MAX`].
///
/// # Examples
/// ```
/// use meshwork_base::admission::{CertificateRequest, Credential, Keypair, MAY_ADMIT};
///
/// let (mesh, node) = (Keypair::from_secret(&[1; 32]), Keypair::from_secret(&[2; 32]));
/// let request = CertificateRequest {
///     subject: node.node_id(),
///     name: "laptop".into(),
///     issued_s: 1_000,
///     expires_s: None,
///     roles: MAY_ADMIT,
/// };
/// let credential = Credential::issue_by_mesh(&mesh, request)?;
/// assert_eq!(credential.verify(mesh.mesh_id(), node.node_id(), 2_000), Ok(()));
/// # Ok::<(), meshwork_base::admission::IssueCredential>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential(Vec<Certificate>);

/// The members of a certificate chain, each with its issuer.
pub type ChainLinks = Vec<(NodeId, NodeId)>;

/// The first four of the [`ChainLinks`].
pub type Lineage = [Option<(NodeId, NodeId)>; Credential::SHORT_CERTIFICATES_MAX];

/// A certificate could not be issued, which is an error of the caller.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IssueCredential {
    /// The name is empty, longer than 64 bytes, or contains control characters.
    #[error("a name must have 1 to 64 bytes, and no control characters")]
    Name,
    /// The chain would be too long. This release cuts such a chain instead.
    #[error(
        "the chain would have more than {} certificates",
        Credential::CERTIFICATES_MAX
    )]
    ChainTooLong,
    /// The issuer's own certificate lacks [`MAY_ADMIT`], or belongs to another node.
    #[error("the issuer may not admit other nodes")]
    MayNotAdmit,
}

/// A certificate chain does not prove membership.
///
/// The fault is with the peer, or with a clock in the case of [`Expired`](Self::Expired).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectCredential {
    /// The chain is empty.
    #[error("there is no certificate")]
    Empty,
    /// The chain has more certificates than [`Credential::CERTIFICATES_MAX`].
    #[error("the chain has too many certificates: {certificates}")]
    ChainTooLong {
        /// Number of certificates.
        certificates: usize,
    },
    /// A certificate belongs to another mesh.
    #[error("the certificate belongs to another mesh, {mesh:.8}")]
    OtherMesh {
        /// The other mesh.
        mesh: MeshId,
    },
    /// The first certificate belongs to another node than the one that presented it.
    #[error("the certificate belongs to another node, {subject:.8}")]
    NotYours {
        /// The owner of the certificate.
        subject: NodeId,
    },
    /// A certificate in the chain has expired. Request a new one, or check the clock.
    #[error("this machine's clock says {}; the certificate of {subject:.8} was valid until {}", Date(*.now_s), Date(*.expired_s))]
    Expired {
        /// The owner of the certificate.
        subject: NodeId,
        /// The expiry time, in seconds since 1970.
        expired_s: u64,
        /// The clock of the verifying node, in seconds since 1970.
        now_s: u64,
    },
    /// The name in a certificate is empty, too long, or contains control characters.
    #[error("the certificate of {subject:.8} has a malformed name")]
    Name {
        /// The owner of the certificate.
        subject: NodeId,
    },
    /// An issuer in the chain lacks [`MAY_ADMIT`].
    #[error("the issuer {issuer:.8} may not admit other nodes")]
    IssuerMayNotAdmit {
        /// The issuer.
        issuer: NodeId,
    },
    /// The chain does not lead to the mesh key: the certificate of an issuer is missing, belongs to
    /// another node, or is superfluous.
    #[error("the chain has no certificate for the issuer of {subject:.8}")]
    BrokenChain {
        /// The owner of the certificate whose issuer does not follow.
        subject: NodeId,
    },
    /// A signature was not made by the issuer.
    #[error("the signature on the certificate of {subject:.8} is wrong")]
    BadSignature {
        /// The owner of the certificate.
        subject: NodeId,
    },
}

/// The input is not a certificate chain: it is too long, or has another format.
///
/// The fault is with the peer or the disk, and nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a certificate chain")]
pub struct DecodeCredential;

impl MeshId {
    /// Creates the identity with this public key.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the public key.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl MeshId {
    /// Returns the mesh key in the form of a node id, for certificate chains.
    pub const fn as_node(&self) -> NodeId {
        NodeId::from_bytes(self.0)
    }
}

impl fmt::Display for MeshId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        NodeId::from_bytes(self.0).fmt(f)
    }
}

impl fmt::Debug for MeshId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MeshId({self:.8})")
    }
}

impl FromStr for MeshId {
    type Err = ParseNodeId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse::<NodeId>().map(|id| Self(*id.as_bytes()))
    }
}

impl Certificate {
    /// Returns the mesh of the certificate.
    #[must_use]
    pub const fn mesh(&self) -> MeshId {
        self.body.mesh
    }

    /// Returns the member.
    #[must_use]
    pub const fn subject(&self) -> NodeId {
        self.body.request.subject
    }

    /// Returns the display name of the member.
    ///
    /// It has no control characters in a verified certificate.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.body.request.name
    }

    /// Returns the time of issue, in seconds since 1970, by the clock of the issuer.
    ///
    /// It is only informative, and is not verified.
    #[must_use]
    pub const fn issued_s(&self) -> u64 {
        self.body.request.issued_s
    }

    /// Returns the expiry time, in seconds since 1970.
    #[must_use]
    pub const fn expires_s(&self) -> Option<u64> {
        self.body.request.expires_s
    }

    /// Returns the role bits.
    #[must_use]
    pub const fn roles(&self) -> u32 {
        self.body.request.roles
    }

    /// Returns the issuer.
    #[must_use]
    pub const fn issuer(&self) -> Issuer {
        self.body.issuer
    }

    fn sign(body: Body, key: &Keypair) -> Self {
        let signature = key.sign(&body.signed_bytes());
        let (low, high) = signature.split_at(32);
        let half = |bytes: &[u8]| bytes.try_into().expect("half of 64 bytes is 32");
        Self {
            signature: [half(low), half(high)],
            body,
        }
    }

    fn check(&self, now_s: u64) -> Result<(), RejectCredential> {
        let subject = self.subject();
        if !name_is_fit(self.name()) {
            return Err(RejectCredential::Name { subject });
        }
        match self.expires_s() {
            Some(expired_s) if expired_s <= now_s => Err(RejectCredential::Expired {
                subject,
                expired_s,
                now_s,
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn check_signature(&self, signer: &[u8; 32]) -> Result<(), RejectCredential> {
        let mut signature = [0; 64];
        for (to, from) in signature.iter_mut().zip(self.signature.as_flattened()) {
            *to = *from;
        }
        let subject = self.subject();
        let is_signed = verify(signer, &self.body.signed_bytes(), &signature);
        let refused = RejectCredential::BadSignature { subject };
        is_signed.then_some(()).ok_or(refused)
    }
}

impl Body {
    fn signed_bytes(&self) -> Vec<u8> {
        encoding::append(DOMAIN.to_vec(), VERSION, self)
    }
}

impl Credential {
    /// Maximum length of a chain.
    ///
    /// A node that was offline recognizes members that are up to 31 generations younger than the
    /// last issuer that it knew.
    pub const CERTIFICATES_MAX: usize = 32;
    /// Maximum length of a chain that releases before protocol version 4 accept.
    pub const SHORT_CERTIFICATES_MAX: usize = 4;
    /// Maximum size of an encoded chain, in bytes.
    ///
    /// A certificate with the longest name has about 250 bytes.
    pub const BYTES_MAX: usize = 8_192;

    /// Admits a node with the mesh key.
    ///
    /// # Errors
    /// [`IssueCredential::Name`].
    pub fn issue_by_mesh(
        mesh: &Keypair,
        request: CertificateRequest,
    ) -> Result<Self, IssueCredential> {
        if !name_is_fit(&request.name) {
            return Err(IssueCredential::Name);
        }
        let body = Body {
            mesh: mesh.mesh_id(),
            request,
            issuer: Issuer::Mesh,
        };
        Ok(Self(vec![Certificate::sign(body, mesh)]))
    }

    /// Admits a node as a member with [`MAY_ADMIT`].
    ///
    /// `self` is the certificate chain of `node`, the issuer.
    ///
    /// Expiry is checked by the verifying node. The new certificate is valid no longer than any
    /// certificate above it in the chain.
    ///
    /// # Errors
    /// Any [`IssueCredential`].
    pub fn issue_by_node(
        &self,
        node: &Keypair,
        request: CertificateRequest,
    ) -> Result<Self, IssueCredential> {
        let own = self.leaf().filter(|own| own.subject() == node.node_id());
        let own = own.filter(|own| own.roles() & MAY_ADMIT != 0);
        let own = own.ok_or(IssueCredential::MayNotAdmit)?;
        if !name_is_fit(&request.name) {
            return Err(IssueCredential::Name);
        }
        let body = Body {
            mesh: own.mesh(),
            request,
            issuer: Issuer::Node(node.node_id()),
        };
        let mut chain = vec![Certificate::sign(body, node)];
        chain.extend(self.0.iter().take(Self::CERTIFICATES_MAX - 1).cloned());
        Ok(Self(chain))
    }

    /// Returns the member's own certificate.
    #[must_use]
    pub fn leaf(&self) -> Option<&Certificate> {
        self.0.first()
    }

    /// Returns all certificates, the member's own first.
    #[must_use]
    pub fn certificates(&self) -> &[Certificate] {
        &self.0
    }

    /// Returns the founder of the mesh: the member that the mesh key admitted, and from which all
    /// others in the chain derive their rights.
    ///
    /// `None` if the chain was cut, or contains a node that continued the mesh from its key.
    #[must_use]
    pub fn founder(&self) -> Option<NodeId> {
        let top = self.0.last().filter(|top| top.issuer() == Issuer::Mesh)?;
        let is_original = self.0.iter().all(|it| it.roles() & CONTINUES_MESH == 0);
        is_original.then(|| top.subject())
    }

    /// Whether the member has the right to admit others.
    #[must_use]
    pub fn may_admit(&self) -> bool {
        let may = |own: &Certificate| own.roles() & MAY_ADMIT != 0;
        self.leaf().is_some_and(may)
    }

    /// Returns the members of the chain with their issuers, the member itself first.
    ///
    /// The last issuer is the mesh key, unless the chain was cut.
    #[must_use]
    pub fn links(&self) -> ChainLinks {
        let issued = |certificate: &Certificate| match certificate.issuer() {
            Issuer::Node(issuer) => (certificate.subject(), issuer),
            Issuer::Mesh => (certificate.subject(), certificate.mesh().as_node()),
        };
        self.0.iter().map(issued).collect()
    }

    /// Returns the first four of the [`links`](Self::links).
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        let mut links = self.links().into_iter();
        core::array::from_fn(|_| links.next())
    }

    /// Returns the earliest expiry time in the chain, in seconds since 1970.
    #[must_use]
    pub fn expires_s(&self) -> Option<u64> {
        self.0.iter().filter_map(Certificate::expires_s).min()
    }

    /// Verifies that `subject` is a member of `mesh` at `now_s`, in seconds since 1970.
    ///
    /// Cheap checks come first. Each signature takes about 50 µs.
    ///
    /// # Errors
    /// The first [`RejectCredential`] that applies.
    pub fn verify(
        &self,
        mesh: MeshId,
        subject: NodeId,
        now_s: u64,
    ) -> Result<(), RejectCredential> {
        self.verify_anchored(mesh, subject, now_s, |_, _| false)
            .map(drop)
    }

    /// Verifies the chain of this node, which may be cut. It comes from the node's own disk, or from
    /// a member that its ticket names.
    pub fn verify_own(
        &self,
        mesh: MeshId,
        subject: NodeId,
        now_s: u64,
    ) -> Result<(), RejectCredential> {
        self.verify_anchored(mesh, subject, now_s, |_, _| true)
            .map(drop)
    }

    /// Like [`verify`](Self::verify), but also accepts a cut chain with a certificate for whose
    /// subject and issuer `is_anchor` holds.
    ///
    /// Returns the proved part of the chain. Certificates above the last anchor could be invented.
    ///
    /// # Errors
    /// The first [`RejectCredential`] that applies.
    pub fn verify_anchored(
        &self,
        mesh: MeshId,
        subject: NodeId,
        now_s: u64,
        is_anchor: impl Fn(NodeId, NodeId) -> bool,
    ) -> Result<Self, RejectCredential> {
        let certificates = self.0.len();
        if certificates > Self::CERTIFICATES_MAX {
            return Err(RejectCredential::ChainTooLong { certificates });
        }
        let leaf = self.leaf().ok_or(RejectCredential::Empty)?;
        if let Some(other) = self.0.iter().find(|one| one.mesh() != mesh) {
            return Err(RejectCredential::OtherMesh { mesh: other.mesh() });
        }
        if leaf.subject() != subject {
            return Err(RejectCredential::NotYours {
                subject: leaf.subject(),
            });
        }
        self.0
            .iter()
            .try_for_each(|certificate| certificate.check(now_s))?;
        let is_known = |one: &Certificate| matches!(one.issuer(), Issuer::Node(issuer) if is_anchor(one.subject(), issuer));
        let mut proved = self.clone();
        let top = self.0.last().unwrap_or(leaf);
        if top.issuer() != Issuer::Mesh {
            let anchor = self.0.iter().rposition(is_known);
            let anchor = anchor.filter(|_| certificates == Self::CERTIFICATES_MAX);
            let subject = top.subject();
            proved
                .0
                .truncate(anchor.ok_or(RejectCredential::BrokenChain { subject })? + 1);
        }
        proved.verify_links(mesh)?;
        Ok(proved)
    }

    /// Verifies the signatures from the trusted end, so that a forged chain fails early.
    fn verify_links(&self, mesh: MeshId) -> Result<(), RejectCredential> {
        let issuers = [None].into_iter().chain(self.0.iter().rev().map(Some));
        for (certificate, above) in self.0.iter().rev().zip(issuers) {
            let broken = RejectCredential::BrokenChain {
                subject: certificate.subject(),
            };
            let signer = match (certificate.issuer(), above) {
                (Issuer::Mesh, None) => *mesh.as_bytes(),
                (Issuer::Node(issuer), None) => *issuer.as_bytes(),
                (Issuer::Node(issuer), Some(above)) if above.subject() == issuer => {
                    if above.roles() & MAY_ADMIT == 0 {
                        return Err(RejectCredential::IssuerMayNotAdmit { issuer });
                    }
                    *issuer.as_bytes()
                }
                (Issuer::Mesh | Issuer::Node(_), _) => return Err(broken),
            };
            certificate.check_signature(&signer)?;
        }
        Ok(())
    }

    /// Encodes the chain for the disk and for peers.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encoding::append(Vec::new(), VERSION, self)
    }

    /// Decodes the output of [`encode`](Self::encode).
    ///
    /// The result is well formed but not verified.
    ///
    /// # Errors
    /// [`DecodeCredential`] for any other input. Time and memory are limited by
    /// [`BYTES_MAX`](Self::BYTES_MAX).
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeCredential> {
        if bytes.len() > Self::BYTES_MAX {
            return Err(DecodeCredential);
        }
        encoding::whole(VERSION, bytes).ok_or(DecodeCredential)
    }
}

/// Whether a name can be printed to a terminal or a log without escaping.
pub fn name_is_fit(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}

/// Maximum length of the name of a member or a mesh, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 64;

/// Separates these signatures from all others by the same keys. [`VERSION`] follows it.
const DOMAIN: &[u8] = b"meshwork certificate\0";

/// The version of both the encoded and the signed form.
const VERSION: u8 = 1;

#[cfg(test)]
meshwork_test_formats::pin_format!(certificates, VERSION, [Credential]);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(seed: u8) -> Keypair {
        Keypair::from_secret(&[seed; 32])
    }

    fn request(subject: &Keypair, roles: u32) -> CertificateRequest {
        CertificateRequest {
            subject: subject.node_id(),
            name: "n".into(),
            issued_s: 10,
            expires_s: Some(100),
            roles,
        }
    }

    /// Returns a chain in which the mesh (key 1) admitted node 2, node 2 admitted node 3, and so
    /// on.
    fn chain(length: u8) -> Credential {
        let mut credential =
            Credential::issue_by_mesh(&key(1), request(&key(2), MAY_ADMIT)).unwrap();
        for node in 2..=length {
            let asked = request(&key(node + 1), MAY_ADMIT);
            credential = credential.issue_by_node(&key(node), asked).unwrap();
        }
        credential
    }

    fn verify_at(credential: &Credential, node: u8, now_s: u64) -> Result<(), RejectCredential> {
        credential.verify(key(1).mesh_id(), key(node).node_id(), now_s)
    }

    fn is_refused(credential: &Credential, node: u8, now_s: u64, why: RejectCredential) {
        assert_eq!(verify_at(credential, node, now_s), Err(why));
    }

    #[test]
    fn chains_of_one_to_four_prove_membership() {
        for length in 1..=4 {
            let credential = chain(length);
            assert_eq!(verify_at(&credential, length + 1, 50), Ok(()));
            assert_eq!(Credential::decode(&credential.encode()), Ok(credential));
        }
    }

    #[test]
    fn a_cut_chain_counts_only_up_to_a_genuine_anchor() {
        let id = |n| key(n).node_id();
        let proved = |credential: &Credential, known: u8| {
            let anchor = (id(known), id(known - 1));
            let is_anchor = |subject, issuer| (subject, issuer) == anchor;
            let proved = credential.verify_anchored(key(1).mesh_id(), id(101), 50, is_anchor);
            proved.ok().map(|proved| proved.0.len())
        };
        let mut last = chain(100);
        assert_eq!(last.encode().len(), chain(33).encode().len());
        assert_eq!(last.founder(), None);
        assert!(verify_at(&last, 101, 50).is_err());
        let lengths = [101, 70, 69].map(|known| proved(&last, known));
        assert_eq!(lengths, [Some(1), Some(32), None]);
        // A known member cannot give itself other roles.
        last.0[0].body.request.roles = u32::MAX;
        last.0[0] = Certificate::sign(last.0[0].body.clone(), &key(101));
        assert_eq!(proved(&last, 101), None);
    }

    #[test]
    fn longest_credential_fits_its_bound() {
        let mut asked = request(&key(2), u32::MAX);
        (asked.name, asked.issued_s, asked.expires_s) = ("x".repeat(64), u64::MAX, Some(u64::MAX));
        let mut credential = Credential::issue_by_mesh(&key(1), asked.clone()).unwrap();
        for node in 2..=40 {
            asked.subject = key(node + 1).node_id();
            credential = credential.issue_by_node(&key(node), asked.clone()).unwrap();
        }
        assert!(credential.encode().len() <= Credential::BYTES_MAX);
    }

    #[test]
    fn each_fault_has_its_own_answer() {
        let good = chain(2);
        let (mesh, subject) = (key(1).mesh_id(), key(3).node_id());
        let other_mesh = good.verify(key(9).mesh_id(), subject, 50);
        assert_eq!(other_mesh, Err(RejectCredential::OtherMesh { mesh }));
        is_refused(&good, 4, 50, RejectCredential::NotYours { subject });
        let expired = RejectCredential::Expired {
            subject,
            expired_s: 100,
            now_s: 100,
        };
        is_refused(&good, 3, 100, expired);
        is_refused(&Credential(Vec::new()), 3, 1, RejectCredential::Empty);
        let long = Credential(vec![good.0[0].clone(); 33]);
        let too_long = RejectCredential::ChainTooLong { certificates: 33 };
        is_refused(&long, 3, 1, too_long);
        let cut = Credential(vec![good.0[0].clone()]);
        is_refused(&cut, 3, 1, RejectCredential::BrokenChain { subject });
        let mut padded = chain(1);
        padded.0.push(good.0[1].clone());
        let subject = key(2).node_id();
        is_refused(&padded, 2, 1, RejectCredential::BrokenChain { subject });
    }

    #[test]
    fn member_without_the_role_admits_nobody() {
        let plain = Credential::issue_by_mesh(&key(1), request(&key(2), 0)).unwrap();
        let refused = plain.issue_by_node(&key(2), request(&key(3), 0));
        assert_eq!(refused, Err(IssueCredential::MayNotAdmit));
        let issuer = key(2).node_id();
        let body = Body {
            mesh: key(1).mesh_id(),
            request: request(&key(3), 0),
            issuer: Issuer::Node(issuer),
        };
        let forged = Credential(vec![Certificate::sign(body, &key(2)), plain.0[0].clone()]);
        let refused = RejectCredential::IssuerMayNotAdmit { issuer };
        is_refused(&forged, 3, 50, refused);
    }

    #[test]
    fn any_changed_field_breaks_the_signature() {
        let changes: [fn(&mut CertificateRequest); 4] = [
            |request| request.name.push('x'),
            |request| request.roles |= 2,
            |request| request.expires_s = None,
            |request| request.issued_s += 1,
        ];
        for change in changes {
            let mut credential = chain(1);
            change(&mut credential.0[0].body.request);
            let subject = key(2).node_id();
            let refused = RejectCredential::BadSignature { subject };
            is_refused(&credential, 2, 50, refused);
        }
    }

    #[test]
    fn names_that_could_forge_a_log_line_are_refused() {
        for name in ["", "a\nb", "\u{1b}[2J", &"x".repeat(65)] {
            let mut asked = request(&key(2), 0);
            asked.name = name.into();
            let body = Body {
                mesh: key(1).mesh_id(),
                request: asked.clone(),
                issuer: Issuer::Mesh,
            };
            let signed = Credential(vec![Certificate::sign(body, &key(1))]);
            let subject = key(2).node_id();
            is_refused(&signed, 2, 50, RejectCredential::Name { subject });
            let issued = Credential::issue_by_mesh(&key(1), asked);
            assert_eq!(issued, Err(IssueCredential::Name));
        }
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_are_refused(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            if let Ok(credential) = Credential::decode(&bytes) {
                prop_assert!(credential.verify(key(1).mesh_id(), key(2).node_id(), 50).is_err());
            }
        }

        #[test]
        fn one_flipped_bit_never_verifies(at in 0usize..2_000, bit in 0u8..8) {
            let mut bytes = chain(2).encode();
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            if let Ok(credential) = Credential::decode(&bytes) {
                prop_assert!(verify_at(&credential, 3, 50).is_err());
            }
        }
    }
}
