//! The routes with which signed-in users share projects.

use super::super::needs::RouteRight::AnyToken;
use super::super::projects;
#[cfg(test)]
use super::About;
use super::routes;
#[cfg(test)]
use crate::answers::projects::{
    JoinedProject, OpenInvitation, ProjectChanged, ProjectList, ProjectMembers,
};

routes! {
    /// List the projects of the signed-in user
    ///
    /// The routes of projects need a grant such as `share projects/`. A user creates a project by
    /// writing keys below one of the `own` prefixes, an id and a slash.
    GET "/v1/projects" => projects::list, Node, AnyToken, About::default()
        .answer::<ProjectList>("The projects.").fails(&[503, 504]);

    /// Delete a project
    ///
    /// The owner or an administrator deletes its members, invitations, keys and history. Repeat the
    /// request after a failure, or if the answer is not `confirmed`.
    DELETE "/v1/projects" => projects::delete, Node, AnyToken, About::default()
        .query::<projects::NamedProject>()
        .answer::<ProjectChanged>("The project is deleted.").fails(&[503, 504]);

    /// Invite a user to a project
    ///
    /// The owner or an administrator may do this. The code admits one user within seven days.
    POST "/v1/projects/invitations" => projects::invite, Node, AnyToken, About::default()
        .body::<projects::WantedInvitation>()
        .answer::<OpenInvitation>("The invitation with its code.").fails(&[503, 504, 507]);

    /// Withdraw an invitation to a project
    ///
    /// The owner or an administrator may do this. A user that has accepted it meanwhile is removed.
    DELETE "/v1/projects/invitations" => projects::withdraw, Node, AnyToken, About::default()
        .query::<projects::NamedInvitation>()
        .answer::<ProjectChanged>("The invitation is withdrawn.").fails(&[404, 503, 504]);

    /// List the members of a project
    ///
    /// The owner, the members and administrators may do this.
    GET "/v1/projects/members" => projects::members, Node, AnyToken, About::default()
        .query::<projects::NamedProject>()
        .answer::<ProjectMembers>("The members and open invitations.").fails(&[404, 503, 504]);

    /// Join a project with the code of an invitation
    ///
    /// The same user can repeat the request.
    POST "/v1/projects/members" => projects::join, Node, AnyToken, About::default()
        .body::<projects::InvitationCode>()
        .answer::<JoinedProject>("The project.").fails(&[404, 503, 504, 507]);

    /// Change the role of a member of a project, or hand the project over
    ///
    /// The owner or an administrator may do this. The role `owner` hands the project over with its
    /// quota, and makes the former owner a writer. An administrator may name a user that is no
    /// member. 409 `erased`: the project or the user is erased. 409 `needs_upgrade`: a node runs a
    /// release before 0.4.0. 409 `creator_stays`: the role of the creator cannot be lowered.
    PUT "/v1/projects/members" => projects::set_role, Node, AnyToken, About::default()
        .body::<projects::WantedProjectRole>()
        .answer::<ProjectChanged>("The member has the role.").fails(&[404, 409, 503, 504, 507]);

    /// Remove a member from a project, or leave it
    ///
    /// The owner or an administrator may remove others. Open streams of the member end with
    /// `rights_changed`. 409 `creator_stays`: the creator cannot be removed.
    DELETE "/v1/projects/members" => projects::remove, Node, AnyToken, About::default()
        .query::<projects::NamedProjectMember>()
        .answer::<ProjectChanged>("The member is removed.").fails(&[404, 409, 503, 504]);
}
