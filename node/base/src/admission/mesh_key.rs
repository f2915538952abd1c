//! A mesh key, and its file.

use std::path::Path;

use data_encoding::BASE64URL_NOPAD;
use meshwork_membership::NodeId;
use zeroize::Zeroizing;

use super::keypair::{read_text, save_text};
use super::{
    CertificateRequest, ChainLinks, Credential, IssueCredential, KeyFile, KeyPurpose, Keypair,
    MeshId,
};

/// A key that admits an administrator without the help of a member.
///
/// The founder's key is the root of all certificate chains. A later key has a chain of its own.
#[derive(Clone, Debug)]
pub struct MeshKey {
    keypair: Keypair,
    mesh: MeshId,
    chain: Option<Credential>,
}

impl MeshKey {
    /// Returns the key with which a mesh is founded.
    #[must_use]
    pub fn root(keypair: Keypair) -> Self {
        Self {
            mesh: keypair.mesh_id(),
            keypair,
            chain: None,
        }
    }

    /// Returns a later key, or `None` if the encoded chain does not certify it.
    #[must_use]
    pub fn certified(keypair: Keypair, chain: &[u8]) -> Option<Self> {
        let chain = Credential::decode(chain).ok()?;
        let mesh = chain.leaf()?.mesh();
        chain.verify_own(mesh, keypair.node_id(), 0).ok()?;
        chain.may_admit().then_some(Self {
            keypair,
            mesh,
            chain: Some(chain),
        })
    }

    /// Reads the file of either kind of key.
    ///
    /// # Errors
    /// As for [`Keypair::load`].
    pub fn load(path: &Path) -> Result<Self, KeyFile> {
        Self::parse(&read_text(path, FILE_BYTES_MAX)?).ok_or_else(|| KeyFile::Malformed {
            path: path.into(),
            purpose: KeyPurpose::Mesh,
        })
    }

    /// Writes the key durably to a new private file.
    ///
    /// # Errors
    /// As for [`Keypair::save_new`].
    pub fn save_new(&self, path: &Path) -> Result<(), KeyFile> {
        save_text(path, &self.text())
    }

    /// Returns the public key.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.keypair.node_id()
    }

    /// Returns the mesh to which the key belongs.
    #[must_use]
    pub const fn mesh_id(&self) -> MeshId {
        self.mesh
    }

    /// Returns the certificate chain of the key, which is empty for the root.
    #[must_use]
    pub fn links(&self) -> ChainLinks {
        self.chain.iter().flat_map(Credential::links).collect()
    }

    /// Admits a node.
    ///
    /// # Errors
    /// [`IssueCredential::Name`].
    pub fn issue(&self, request: CertificateRequest) -> Result<Credential, IssueCredential> {
        match &self.chain {
            Some(chain) => chain.issue_by_node(&self.keypair, request),
            None => Credential::issue_by_mesh(&self.keypair, request),
        }
    }

    fn text(&self) -> Zeroizing<String> {
        let Some(chain) = &self.chain else {
            return KeyPurpose::Mesh.text_of(&self.keypair);
        };
        let bytes = Zeroizing::new([self.keypair.secret().as_slice(), &chain.encode()].concat());
        let digits = Zeroizing::new(BASE64URL_NOPAD.encode(&bytes));
        Zeroizing::new([HEADER, &digits, "\n"].concat())
    }

    fn parse(text: &str) -> Option<Self> {
        // Editors add a byte-order mark, and mail wraps or indents the line.
        let mut joined = Zeroizing::new(text.to_owned());
        joined.retain(|it| !it.is_whitespace() && it != '\u{feff}');

        let Some(digits) = joined.strip_prefix(HEADER) else {
            return KeyPurpose::Mesh.parse(&joined).map(Self::root);
        };
        let bytes = Zeroizing::new(BASE64URL_NOPAD.decode(digits.as_bytes()).ok()?);
        let (secret, chain) = bytes.split_first_chunk()?;
        Self::certified(Keypair::from_secret(secret), chain)
    }
}

/// Differs from the header of a root, so that a cut file never counts as the key of another mesh.
const HEADER: &str = "meshwork-mesh-key-2:";

const FILE_BYTES_MAX: usize = 2 * Credential::BYTES_MAX;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::{CONTINUES_MESH, MAY_ADMIT};

    #[test]
    fn a_key_is_read_after_an_editor_and_a_mail() {
        let key = MeshKey::root(Keypair::from_secret(&[1; 32]));
        let text = key.text();
        let (start, end) = text.split_at(30);
        let read = MeshKey::parse(&format!("\u{feff}{start}\r\n  {end}")).unwrap();
        assert_eq!(read.text(), text);
    }

    #[test]
    fn only_the_whole_file_of_a_later_key_admits_nodes() {
        let [root, founder, later, node] = [1, 2, 3, 4].map(|n| Keypair::from_secret(&[n; 32]));
        let request = |key: &Keypair, roles| CertificateRequest {
            subject: key.node_id(),
            name: "a".into(),
            issued_s: 1,
            expires_s: None,
            roles: roles | MAY_ADMIT,
        };
        let root = MeshKey::parse(&MeshKey::root(root).text()).unwrap();
        let own = root.issue(request(&founder, 0)).unwrap();
        let chain = own.issue_by_node(&founder, request(&later, 0)).unwrap();
        assert!(MeshKey::certified(node.clone(), &chain.encode()).is_none());
        let text = MeshKey::certified(later, &chain.encode()).unwrap().text();
        assert!((0..text.len() - 1).all(|end| MeshKey::parse(&text[..end]).is_none()));
        let key = MeshKey::parse(&text).unwrap();
        let admitted = key.issue(request(&node, CONTINUES_MESH)).unwrap();
        assert_eq!(admitted.verify(root.mesh_id(), node.node_id(), 2), Ok(()));
        assert_eq!(admitted.founder(), None);
    }
}
