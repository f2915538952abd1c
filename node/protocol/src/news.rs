//! Log messages about changes of the members.

use meshwork_membership::{Event, NodeId};

use super::node::Node;

impl Node {
    /// Describes an event, with the name of the member.
    pub fn describe(&self, event: Event) -> String {
        let name = |id: NodeId| {
            let member = self.membership.member(id);
            let name = member.map(|member| member.meta.name.clone());
            name.filter(|name| !name.is_empty())
                .unwrap_or_else(|| format!("node {id:.8}"))
        };
        match event {
            Event::Joined(id) => format!("{} is online", name(id)),
            Event::Changed(id) => format!("{} restarted or changed its settings", name(id)),
            Event::Suspected(id) => format!("{} does not answer", name(id)),
            Event::Recovered(id) => format!("{} answers again", name(id)),
            Event::Down(id) => format!("{} is down", name(id)),
            Event::Left(id) => format!("{} left the mesh", name(id)),
            Event::Expired(id) => format!(
                "{} has been down for so long that it was deleted from the list of members",
                name(id)
            ),
            Event::Removed(id) => format!("{} was removed from the mesh", name(id)),
            Event::Dismissed { by } => format!("{} asks this node to leave the mesh", name(by)),
            Event::Listed => "this node knows the members of its mesh".into(),
            Event::Refuted { .. } => {
                "other members thought that this node was down; corrected".into()
            }
            Event::Impostor { .. } => "another process runs with this node's key".into(),
            _ => format!("the members have changed: {event:?}"),
        }
    }
}
