//! The encryption between a leaf and a member, for both sides and without I/O.
//!
//! The two first frames are a Noise handshake of the pattern NN. Each side then signs the hash of
//! the handshake (Noise specification, section 11.2): first the member, with its certificate chain,
//! and then the leaf, with its ticket. A proxy that opens TLS thus sees neither ticket nor data.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "for members")]

use std::io;
use std::sync::Mutex;

use meshwork_leaf_core::{Greeting, Hello, LeafId, MESSAGE_BYTES_MAX, Revocations, decode, encode};
use ring::agreement::{self, EphemeralPrivateKey, X25519};
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, RingResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{HandshakeState, TransportState};
use tungstenite::protocol::WebSocketConfig;

use crate::ticket::LeafTicket;

/// The subprotocol of the WebSocket.
pub const PROTOCOL: &str = "meshwork-leaf.1";
/// A member sends a frame at least this often. nginx closes a connection after 60 s of silence.
pub const HEARTBEAT_S: u64 = 50;
/// Messages are sent in pieces of this size, so that the buffers of a connection stay small.
const PIECE_BYTES: usize = 4_000;
/// A frame also has a tag, and a byte that marks the last piece.
const OVERHEAD_BYTES: usize = 17;
/// The length of a chain from which a leaf remembers its members. Chains are cut at 32.
pub const ANCHORED_FROM: usize = 12;

#[derive(Debug)]
pub struct Handshake(Box<HandshakeState>);

#[derive(Debug)]
pub struct Channel {
    noise: TransportState,
    hash: Vec<u8>,
    /// The pieces of the next message so far.
    received: Vec<u8>,
    /// Whether the peer is a leaf that reads [packed](crate::packing) messages.
    pub peer_unpacks: bool,
}

/// The signed part of a certificate, as `meshwork-base` encodes it.
#[derive(Serialize, Deserialize)]
struct Certified {
    mesh: [u8; 32],
    subject: [u8; 32],
    name: String,
    issued_s: u64,
    expires_s: Option<u64>,
    roles: u32,
    issuer: Option<[u8; 32]>,
}

/// The version of the format, and the certificates with their signatures, the member's own first.
type Chain = (u8, Vec<(Certified, [[u8; 32]; 2])>);
/// The key and signature of a leaf. A leaf that unpacks messages appends `true`, and then its greeting.
type LeafProof = ([u8; 32], Vec<u8>, Hello);

const MAY_ADMIT: u32 = 1;
const BY_MEMBER: &[u8] = b"meshwork member serves a leaf\0";
const BY_LEAF: &[u8] = b"meshwork leaf\0";

pub fn socket_config() -> WebSocketConfig {
    let bytes = Some(PIECE_BYTES + OVERHEAD_BYTES);
    let config = WebSocketConfig::default()
        .read_buffer_size(1_024)
        .write_buffer_size(0);
    config.max_message_size(bytes).max_frame_size(bytes)
}

pub fn identify(secret: &[u8; 32]) -> LeafId {
    LeafId::of(&public_key(secret))
}

pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = ring::rand::SecureRandom::fill(&SystemRandom::new(), &mut bytes);
    filled
        .map(|()| bytes)
        .or(Err(io::Error::other("the system gives no random bytes")))
}

fn key_pair(secret: &[u8; 32]) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(secret).expect("any 32 bytes are a seed")
}

fn public_key(secret: &[u8; 32]) -> [u8; 32] {
    key_pair(secret)
        .public_key()
        .as_ref()
        .try_into()
        .expect("a public key has 32 bytes")
}

fn verify(signer: &[u8; 32], parts: [&[u8]; 2], signature: &[u8]) -> Option<()> {
    UnparsedPublicKey::new(&ED25519, signer)
        .verify(&parts.concat(), signature)
        .ok()
}

fn noise() -> Result<snow::Builder<'static>, snow::Error> {
    let pattern = "Noise_NN_25519_ChaChaPoly_SHA256".parse()?;
    snow::Builder::with_resolver(pattern, Box::new(Primitives)).prologue(PROTOCOL.as_bytes())
}

impl Handshake {
    /// Returns the first frame of a leaf.
    pub fn begin() -> Option<(Self, Vec<u8>)> {
        let mut handshake = Self(noise().ok()?.build_initiator().ok()?.into());
        handshake.write().map(|frame| (handshake, frame))
    }

    /// Returns the first frame of a member.
    pub fn answer(frame: &[u8]) -> Option<(Channel, Vec<u8>)> {
        let mut handshake = Self(noise().ok()?.build_responder().ok()?.into());
        handshake.0.read_message(frame, &mut []).ok()?;
        let answer = handshake.write()?;
        Some((handshake.into_channel()?, answer))
    }

    pub fn finish(mut self, frame: &[u8]) -> Option<Channel> {
        self.0.read_message(frame, &mut []).ok()?;
        self.into_channel()
    }

    fn write(&mut self) -> Option<Vec<u8>> {
        let mut frame = vec![0; 64];
        let bytes = self.0.write_message(&[], &mut frame).ok()?;
        frame.truncate(bytes);
        Some(frame)
    }

    fn into_channel(self) -> Option<Channel> {
        let hash = self.0.get_handshake_hash().to_vec();
        Some(Channel {
            noise: self.0.into_transport_mode().ok()?,
            hash,
            received: Vec::new(),
            peer_unpacks: false,
        })
    }
}

impl Channel {
    /// Returns the frames of a message.
    pub fn seal(&mut self, message: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let count = message.len().div_ceil(PIECE_BYTES);
        (1..)
            .zip(message.chunks(PIECE_BYTES))
            .map_while(move |(number, piece)| {
                let mut frame = vec![0; piece.len() + OVERHEAD_BYTES];
                let piece = [piece, &[u8::from(number == count)]].concat();
                self.noise
                    .write_message(&piece, &mut frame)
                    .ok()
                    .map(|_| frame)
            })
    }

    /// Takes a frame, and returns the message that it completes.
    pub fn open(&mut self, frame: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut piece = vec![0; frame.len()];
        let bytes = self.noise.read_message(frame, &mut piece);
        piece.truncate(bytes.or(Err(io::ErrorKind::InvalidData))?);
        let is_last = piece.pop() == Some(1);
        if self.received.len() + piece.len() > MESSAGE_BYTES_MAX
            || !is_last && piece.len() < PIECE_BYTES
        {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.received.extend(piece);
        Ok(is_last.then(|| std::mem::take(&mut self.received)))
    }

    fn sign(&self, secret: &[u8; 32], side: &[u8]) -> Vec<u8> {
        key_pair(secret)
            .sign(&[side, &self.hash].concat())
            .as_ref()
            .to_vec()
    }

    /// Returns the first message of a member with this encoded certificate chain.
    pub fn prove_member(&self, secret: &[u8; 32], credential: &[u8]) -> Vec<u8> {
        [&encode(&self.sign(secret, BY_MEMBER)), credential].concat()
    }

    /// Returns the member that has signed this connection. Its certificates are not checked.
    pub fn signer(&self, proof: &[u8]) -> Option<[u8; 32]> {
        let (signature, (_, chain)): (Vec<u8>, Chain) = decode(proof)?;
        let signer = chain.first()?.0.subject;
        verify(&signer, [BY_MEMBER, &self.hash], &signature).map(|()| signer)
    }

    /// Verifies that the peer is an administrator of the mesh, and returns the members of its chain.
    /// It ignores dates, because many devices have no clock.
    pub fn check_member(
        &self,
        proof: &[u8],
        ticket: &LeafTicket,
        anchors: &[[u8; 32]],
        revocations: &Revocations,
    ) -> Option<Vec<[u8; 32]>> {
        let (_, (version, chain)): (Vec<u8>, Chain) = decode(proof)?;
        let mut signer = self.signer(proof).filter(|it| !revocations.bars(it))?;
        for (body, signature) in chain.iter().take(32) {
            if body.subject != signer || body.mesh != ticket.mesh || body.roles & MAY_ADMIT == 0 {
                return None;
            }
            signer = body.issuer.unwrap_or(body.mesh);
            revocations.accepts(&signer, &body.subject).then_some(())?;
            verify(
                &signer,
                [b"meshwork certificate\0", &encode(&(version, body))],
                signature.as_flattened(),
            )?;
            if signer == ticket.mesh
                || anchors.contains(&signer)
                || ticket.anchors.contains(&signer)
            {
                return Some(chain.iter().take(32).map(|(it, _)| it.subject).collect());
            }
        }
        None
    }

    pub fn prove_leaf(&self, secret: &[u8; 32], hello: &Hello, greeting: Greeting) -> Vec<u8> {
        let proof = (public_key(secret), self.sign(secret, BY_LEAF), hello);
        encode(&(proof, true, greeting))
    }

    /// Returns the id and the first message of a leaf. A leaf before 0.2.0 has no greeting.
    pub fn check_leaf(&mut self, proof: &[u8]) -> Option<(LeafId, Hello, Option<Greeting>)> {
        let (key, signature, hello): LeafProof = decode(proof)?;
        self.peer_unpacks = matches!(decode::<(LeafProof, bool)>(proof), Some((_, true)));
        let greeting = decode::<(LeafProof, bool, Greeting)>(proof).map(|it| it.2);
        verify(&key, [BY_LEAF, &self.hash], &signature)?;
        Some((LeafId::of(&key), hello, greeting))
    }
}

/// The primitives of `ring`. `snow` omits its X25519, which has only the ephemeral keys that NN uses.
struct Primitives;

#[derive(Default)]
struct EphemeralKey {
    private: Mutex<Option<EphemeralPrivateKey>>,
    public: [u8; 32],
}

impl CryptoResolver for Primitives {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        RingResolver.resolve_rng()
    }

    fn resolve_dh(&self, _: &DHChoice) -> Option<Box<dyn Dh>> {
        Some(Box::<EphemeralKey>::default())
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        RingResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        RingResolver.resolve_cipher(choice)
    }
}

impl Dh for EphemeralKey {
    fn name(&self) -> &'static str {
        "25519"
    }

    fn pub_len(&self) -> usize {
        32
    }

    fn priv_len(&self) -> usize {
        32
    }

    fn set(&mut self, _: &[u8]) {}

    fn generate(&mut self, _: &mut dyn Random) -> Result<(), snow::Error> {
        let key = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new())
            .or(Err(snow::Error::Rng))?;
        self.public
            .copy_from_slice(key.compute_public_key().or(Err(snow::Error::Dh))?.as_ref());
        self.private = Some(key).into();
        Ok(())
    }

    fn pubkey(&self) -> &[u8] {
        &self.public
    }

    fn privkey(&self) -> &[u8] {
        &[]
    }

    fn dh(&self, peer: &[u8], out: &mut [u8]) -> Result<(), snow::Error> {
        // `snow` passes buffers with room for longer keys.
        let mut agree = || {
            let peer = agreement::UnparsedPublicKey::new(&X25519, peer.get(..32)?);
            let (key, out) = (self.private.lock().ok()?.take()?, out.get_mut(..32)?);
            agreement::agree_ephemeral(key, &peer, |shared| out.copy_from_slice(shared)).ok()
        };
        agree().ok_or(snow::Error::Dh)
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    leaf_messages,
    // The second number counts the additions that a leaf has to ask for in its hello.
    format!("{}.1", PROTOCOL.trim_start_matches("meshwork-leaf.")),
    [
        Chain,
        LeafProof,
        meshwork_leaf_core::Hello,
        meshwork_leaf_core::ToMember,
        meshwork_leaf_core::ToLeaf,
        meshwork_leaf_core::Greeting,
        meshwork_leaf_core::FromDevice,
        meshwork_leaf_core::ToDevice
    ]
);

#[cfg(test)]
meshwork_test_formats::pin_format!(
    leaf_files,
    PROTOCOL.trim_start_matches("meshwork-leaf."),
    [
        meshwork_leaf_core::internals::MemberCapabilities,
        meshwork_leaf_core::internals::FileRequest,
        meshwork_leaf_core::internals::FileAnswer
    ]
);
