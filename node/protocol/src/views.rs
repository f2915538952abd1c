//! The SQL views of members.
//!
//! Each member announces the namespaces that it can query. The others know from this which member
//! can answer a query for them.

use meshwork_membership::{Member, Meta, NodeId, State, Time};

use super::node::Node;

/// Maximum number of announced namespaces. A member with more of them is asked about every
/// namespace.
const ANNOUNCED_MAX: usize = 16;
/// Stands for further namespaces.
const MORE: &str = "+";

impl Node {
    /// Announces the namespaces that this node can query.
    pub fn announce_views(&mut self, now: Time, namespaces: &[String]) {
        let value = announcement(namespaces);
        if self.meta().field(Meta::VIEWS).unwrap_or_default() == value {
            return;
        }
        let mut meta = self.meta().clone();
        let set = meta.set_field(Meta::VIEWS, &value);
        if set.is_err() || self.set_meta(now, meta).is_err() {
            tracing::warn!("this node cannot announce its SQL views to other members");
        }
    }

    /// Returns the other members that can query a namespace.
    pub fn members_with_view(&self, namespace: &str) -> impl Iterator<Item = &Member> {
        let me = self.membership.me().id;
        let code = code(namespace);
        self.membership.members().filter(move |member| {
            let announced = member.meta.field(Meta::VIEWS).unwrap_or_default();
            member.id != me && member.state == State::Alive && has(announced, &code)
        })
    }

    /// Returns the members that are alive, which can scan their shares of a namespace.
    pub fn alive_members(&self) -> Vec<NodeId> {
        let alive = self
            .membership
            .members()
            .filter(|it| it.state == State::Alive);
        alive.map(|member| member.id).collect()
    }

    /// Returns the ids of the members that can query a namespace, and wakes the links to them that rest.
    pub fn wake_members_with_view(&mut self, now: Time, namespace: &str) -> Vec<NodeId> {
        let found = self.members_with_view(namespace);
        let found: Vec<NodeId> = found.map(|member| member.id).collect();
        for peer in &found {
            self.wake(now, *peer);
        }
        found
    }
}

fn announcement(namespaces: &[String]) -> String {
    let announced = namespaces.iter().take(ANNOUNCED_MAX);
    let mut codes: Vec<String> = announced.map(|namespace| code(namespace)).collect();
    if namespaces.len() > ANNOUNCED_MAX {
        codes.push(MORE.to_owned());
    }
    codes.join(".")
}

fn has(announced: &str, code: &str) -> bool {
    let mut announced = announced.split('.');
    announced.any(|known| known == code || known == MORE)
}

/// Returns a short hash of a namespace. If two namespaces have the same one, a member is asked in
/// vain.
fn code(namespace: &str) -> String {
    let hash = blake3::hash(namespace.as_bytes());
    hash.to_hex().chars().take(6).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_announcement_fits_into_the_description_of_a_member() {
        let namespaces: Vec<String> = (0..20).map(|n| format!("n{n}")).collect();
        let few = announcement(&namespaces[..2]);
        assert!(has(&few, &code("n1")) && !has(&few, &code("n2")));
        let many = announcement(&namespaces);
        assert!(has(&many, &code("n19")));
        let mut meta = Meta {
            weight: 1,
            ..Meta::default()
        };
        meta.set_field(Meta::VIEWS, &many).unwrap();
        meta.check().unwrap();
        assert!(!has(&announcement(&[]), &code("n1")));
    }
}
