//! The file `leaf.terms`: the labels of a leaf, and the members that it accepts or refuses.
//!
//! It is one frame. Members send its contents again if it is lost, and earlier releases ignore it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use meshwork_cipher::Cipher;
use meshwork_leaf_core::{DeviceTerms, Gateways, Labels, Revocations, decode, encode};
use serde::{Deserialize, Serialize};

use crate::frames::{frames, seal, unseal};
use crate::platform::{replace_private, unless_missing};

/// The order of the fields is the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownTerms {
    pub(crate) labels: Labels,
    pub(crate) gateways: Gateways,
    pub(crate) revocations: Revocations,
    /// The digest of the last revocations that a member has sent.
    pub(crate) told: [u8; 8],
}

#[derive(Debug)]
pub(crate) struct TermsFile {
    path: PathBuf,
    cipher: Option<Cipher>,
    pub(crate) known: KnownTerms,
    /// The hash of the terms in the file, or `None` if the file has to be encrypted.
    stored: Option<blake3::Hash>,
}

/// The kind of the member that serves a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Serving {
    Administrator,
    Gateway,
}

const TERMS: &str = "leaf.terms";

impl KnownTerms {
    pub(crate) fn learn(&mut self, told: DeviceTerms, from: Serving) {
        let before = std::mem::replace(&mut self.gateways, told.gateways);
        // Only an administrator can appoint a gateway.
        if from == Serving::Gateway {
            let members = &mut self.gateways.members;
            members.retain(|it| before.members.contains(it));
        }
        self.labels = told.labels;
        if let Some(revocations) = told.revocations {
            self.told = revocations.digest();
            self.revocations.learn(revocations);
        }
    }

    pub(crate) fn is_gateway(&self, member: &[u8; 32]) -> bool {
        self.gateways.members.contains(member) && !self.revocations.is_removed(member)
    }
}

impl TermsFile {
    pub(crate) fn load(folder: &Path, cipher: Option<Cipher>) -> io::Result<Self> {
        let path = folder.join(TERMS);
        let bytes = unless_missing(fs::read(&path))?;
        let frame = frames(&bytes, 0).next();
        let read = |cipher| decode::<(String, KnownTerms)>(&unseal(cipher, TERMS, frame?)?);
        let fitting = read(cipher.as_ref());
        let is_current = fitting.is_some() || bytes.is_empty();
        let found = fitting.or_else(|| read(None)).filter(|it| it.0 == TERMS);
        let known = found.unwrap_or_default().1;
        Ok(Self {
            stored: is_current.then(|| blake3::hash(&encode(&(TERMS, &known)))),
            path,
            cipher,
            known,
        })
    }

    /// Writes the terms if they have changed.
    pub(crate) fn save(&mut self) -> io::Result<()> {
        let bytes = encode(&(TERMS, &self.known));
        let hash = Some(blake3::hash(&bytes));
        if hash != self.stored {
            replace_private(&self.path, &seal(self.cipher.as_ref(), TERMS, 0, &bytes))?;
            self.stored = hash;
        }
        Ok(())
    }
}
