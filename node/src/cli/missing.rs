//! Reports keys that do not exist, and suggests the nearest existing name.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::keys::NamesPage;
use meshwork::internals::doors::answers::namespaces::NamespaceAnswer;
use meshwork::internals::shell_word;
use meshwork_sync::Key;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::key::{self, Reach, prefix_bytes};
use super::namespace::settings_path;
use super::nearest::NearestName;
use super::output;
use super::selection::{self, Selection};

/// The search for a selection among the existing keys.
#[derive(Debug)]
pub(crate) struct Sought {
    selection: Selection,
    is_found: bool,
    /// The keys of the same namespace.
    keys: NearestName,
    namespaces: BTreeSet<String>,
    /// Whether a key begins with the text of the selection without being part of it.
    begins: bool,
}

impl Sought {
    pub(crate) fn new(selection: Selection) -> Self {
        Self {
            keys: NearestName::new(selection.to_string()),
            selection,
            is_found: false,
            namespaces: BTreeSet::new(),
            begins: false,
        }
    }

    /// Takes an existing key into account.
    pub(crate) fn look_at(&mut self, key: &Key) {
        self.is_found |= self.selection.covers(key);
        if self.is_found {
            return;
        }
        if !self.namespaces.contains(key.namespace()) {
            self.namespaces.insert(key.namespace().to_owned());
        }
        if key.namespace() == self.selection.namespace() {
            self.keys.look_at(&key.to_string());
            self.begins |= self.selection.listed().covers(key);
        }
    }

    /// Takes an existing namespace into account, which may have settings and no keys.
    pub(crate) fn look_at_namespace(&mut self, name: &str) {
        self.is_found |= self.selection.is_namespace() && self.selection.namespace() == name;
        self.namespaces.insert(name.to_owned());
    }

    /// Fails if `place` has no key of the selection, and suggests the nearest name.
    pub(crate) fn check(&self, place: &str) -> Result<(), Failure> {
        if self.is_found {
            return Ok(());
        }
        let typed = output::one_line(&self.selection.to_string());
        let namespace = self.selection.namespace();
        let message = match &self.selection {
            Selection::Key(_) => format!("{place} has no key {typed}"),
            Selection::Prefix(_) => format!("{place} has no key below {typed}"),
        };
        if !self.namespaces.contains(namespace) {
            let mut nearest = NearestName::new(format!("{namespace}/"));
            let names = self.namespaces.iter().map(|name| format!("{name}/"));
            names.for_each(|name| nearest.look_at(&name));
            return Err(nearest.not_found(message));
        }
        let failure = self.keys.not_found(message);
        let hint = failure.hint.clone().unwrap_or_default();
        Err(match self.begins {
            true => failure.hint(format!(
                "{hint} For all keys that begin with this text: `--prefix {}`",
                shell_word(&self.selection)
            )),
            false => failure,
        })
    }
}

/// Fails if the mesh has no key of a selection. If some partitions cannot be listed, the keys may
/// be there, and the check succeeds.
pub(crate) fn check_present(
    door: &NodeClient,
    reach: &Reach,
    selection: &Selection,
) -> Result<(), Failure> {
    let names = || ApiPath::from("names").within(reach.timeout);
    let keys = |limit: &str, prefix: &[u8]| -> Result<NamesPage<'static>, Failure> {
        door.get(names().with("limit", limit).with("prefix", prefix))
    };
    let mut sought = Sought::new(selection.clone());
    let below = keys("1", &prefix_bytes(&selection.listed()))?;
    look_at_keys(&mut sought, &below);
    if sought.is_found || below.missing > 0 {
        return Ok(());
    }
    let namespace = selection.namespace();
    let namespaces: NamesPage<'_> = door.get(names())?;
    for Bytes(name) in namespaces.names {
        let name = String::from_utf8(name.into_owned());
        sought.namespaces.extend(name.ok());
    }
    if selection.is_namespace() {
        let settings: NamespaceAnswer = door.get(settings_path(namespace))?;
        if settings.strong || settings.expires_ms.is_some() || settings.gathered.is_some() {
            return Ok(());
        }
    }
    let keys = keys("1000", format!("{namespace}/").as_bytes())?;
    look_at_keys(&mut sought, &keys);
    sought.check("the mesh")
}

/// Adds the nearest existing name to the failure of a command for a missing key.
pub(crate) fn with_nearest(door: &NodeClient, key: &Key, failure: Failure) -> Failure {
    if failure.exit != Exit::NotFound || failure.hint.is_some() {
        return failure;
    }
    let reach = Reach {
        level: None,
        timeout: LOOK,
    };
    let missing = check_present(door, &reach, &Selection::Key(key.clone())).err();
    let missing = missing.filter(|missing| missing.exit == Exit::NotFound);
    match missing.and_then(|missing| missing.hint) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// The timeout of each request for the nearest name. It is short, because the name is only a hint.
const LOOK: Duration = Duration::from_millis(300);

/// Fails if an ordinary namespace has neither keys nor settings.
pub(crate) fn check_namespace(door: &NodeClient, name: &str) -> Result<(), Failure> {
    let reach = Reach {
        level: None,
        timeout: PATIENCE,
    };
    match selection::prefix(name) {
        Ok(selection) => check_present(door, &reach, &selection),
        Err(_) => Ok(()),
    }
}

const PATIENCE: Duration = Duration::from_secs(5);

fn look_at_keys(sought: &mut Sought, page: &NamesPage<'_>) {
    let keys = page.names.iter().filter_map(key::of_bytes);
    keys.for_each(|key| sought.look_at(&key));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::selection::{parse, prefix};

    fn look_for(selection: Selection) -> Result<(), Failure> {
        let mut sought = Sought::new(selection);
        for key in ["notes/paper", "notes/papers/index", "photos/cat"] {
            sought.look_at(&Key::parse(key).unwrap());
        }
        sought.look_at_namespace("logs");
        sought.check("home.json")
    }

    #[test]
    fn what_is_not_there_is_named_with_the_nearest_name() {
        for there in ["notes/paper", "notes/papers/", "photos", "logs/"] {
            look_for(parse(there).unwrap()).unwrap();
        }
        look_for(prefix("notes/pap").unwrap()).unwrap();
        for (typed, hint) in [
            ("photso/", "photos/?"),
            ("photso/cat", "photos/?"),
            ("notes/papr", "notes/paper?"),
            ("notes/pape", "--prefix notes/pape"),
        ] {
            let failure = look_for(parse(typed).unwrap()).unwrap_err();
            assert_eq!(failure.exit, Exit::NotFound, "{typed}");
            assert!(failure.message.contains(typed), "{failure:?}");
            assert!(failure.hint.as_ref().unwrap().contains(hint), "{failure:?}");
        }
    }
}
