//! The losses of machines that the data survives: one answer for `status`, `doctor`, the dashboard
//! and the metrics.

use std::time::Duration;

use meshwork_membership::{MemberRole, NodeId};
use meshwork_protocol::{Availability, Clock, Node, Status};
use serde::{Deserialize, Serialize};

use super::archives::{ArchiveStatus, archive_statuses};
use super::last_saved::{LastSaved, REPEATED_MS};
use crate::copies::census::{CopyTotals, copy_totals};
use crate::copies::map::COPIES;
use crate::mesh::Mesh;
use crate::setup::settings::backup::BackupSettings;

/// The losses that one part of the data survives, as this node sees the mesh.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct LossAnswer {
    /// `keys`, `files`, `strong` for strong keys and claims, or `backup`.
    pub part: String,
    /// The number of machines that can be lost for good. For `backup`, it is the number of members
    /// if the mesh can be restored, and otherwise 0.
    pub survives: usize,
    /// The answer in words.
    pub text: String,
    /// The next step, if the answer is a problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The ids of the members that make this answer worse if they leave.
    pub depends_on: Vec<String>,
    /// For `files`: the contents by the state of their copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<CopyTotals>,
}

/// A daily backup is never older.
const RECENT_MS: u64 = 25 * 3_600_000;

/// Returns the answer for each part. `strong` is left out if the mesh has no strong group, and `files` on a
/// limited member, which may not read the records of their copies.
pub async fn loss_answers(
    mesh: &Mesh,
    status: &Status,
    replicas: &Availability,
) -> Vec<LossAnswer> {
    let (me, archives) = (mesh.id(), archive_statuses(mesh));
    let settings = mesh
        .running
        .files
        .as_ref()
        .filter(|_| archives.is_empty())
        .and_then(|it| BackupSettings::read(&it.folder).ok());
    let has_server = replicas
        .members
        .values()
        .any(|it| it.role == MemberRole::Server);
    let facts = mesh.call(move |node, clock| {
        let copies = node
            .replication()
            .policies()
            .records()
            .filter_map(|it| it.1.file_copies());
        (
            backup(node, me, clock, &archives),
            copies.map(usize::from).fold(COPIES, usize::min),
        )
    });
    let Some((mut backup, file_copies)) = facts.await else {
        return Vec::new();
    };
    backup.survives *= replicas.members.len();
    // Without a server, each laptop is a backup of the others.
    backup.advice.take_if(|it| !has_server && it == BACK_UP);
    if settings.is_some_and(|it| it.backup_to.is_some()) {
        backup.advice = Some(NO_FOLLOWER.into());
    }
    let files = files(mesh, status, replicas, file_copies).await;
    [keys(status, replicas)]
        .into_iter()
        .chain(files)
        .chain(strong(status))
        .chain([backup])
        .collect()
}

impl LossAnswer {
    fn of_copies(part: &str, subject: &str, copies: usize) -> Self {
        let text = match copies {
            0 => format!("{subject} depend on machines that are offline"),
            1 => format!("{subject} do not survive the loss of a machine"),
            2 => format!("{subject} survive the loss of any one machine"),
            _ => format!("{subject} survive the loss of any {} machines", copies - 1),
        };
        Self {
            part: part.into(),
            survives: copies.saturating_sub(1),
            text,
            ..Self::default()
        }
    }

    /// Adds advice if one loss is too many, although the mesh has further members.
    fn advised(mut self, status: &Status, advice: &str) -> Self {
        let has_others = status
            .members
            .iter()
            .any(|it| !it.me && !matches!(it.state, "left" | "removed"));
        self.advice = (self.survives == 0 && has_others).then(|| advice.into());
        self
    }
}

/// The running members that store data.
fn storing(status: &Status) -> Vec<String> {
    let running = status
        .members
        .iter()
        .filter(|it| it.storage && it.state == "alive");
    running.map(|it| it.id.clone()).collect()
}

fn keys(status: &Status, replicas: &Availability) -> LossAnswer {
    let (is_filling, holders) = (status.partitions_filling > 0, storing(status));
    let copies = replicas.running_least.min(holders.len());
    let mut answer = LossAnswer::of_copies(
        "keys",
        "ordinary keys",
        copies - usize::from(is_filling && copies > 1),
    );
    if holders.len() <= replicas.replicas {
        answer.depends_on = holders;
    }
    if copies < replicas.replicas {
        answer.text += "; offline replicas have only the earlier writes";
    } else if is_filling {
        answer.text += ", until this node has caught up";
    } else {
        return answer.advised(status, "let a further member store data");
    }
    answer
}

async fn files(
    mesh: &Mesh,
    status: &Status,
    replicas: &Availability,
    wanted: usize,
) -> Option<LossAnswer> {
    let contents = copy_totals(mesh).await?;
    let holders = storing(status);

    // The records lack a content until the reference of its file has reached them.
    let owed = mesh
        .running
        .contents
        .as_ref()
        .map_or(0, |it| it.owed().count(None));
    let alone = status.files.alone.max(owed as u64);
    let least = contents.copies_least.unwrap_or(wanted);
    let least = if alone > 0 { least.min(1) } else { least };

    // The names and the short files are keys.
    let copies = least
        .min(wanted)
        .min(holders.len())
        .min(replicas.running_least);
    let mut answer = LossAnswer::of_copies("files", "files", copies);
    answer.contents = Some(contents);
    answer.note_contents(holders.len(), alone);
    if wanted == 1 && answer.advice.is_none() {
        answer.text += "; a namespace keeps one copy of each";
    }

    if holders.len() <= wanted {
        answer.depends_on = holders;
    }
    Some(answer)
}

impl LossAnswer {
    /// Names the contents that are not safe, in a mesh with this number of running holders.
    fn note_contents(&mut self, holders: usize, alone: u64) {
        let totals = self.contents.unwrap_or_default();
        let doubt = if totals.uncounted_partitions > 0 {
            Some("no up-to-date replica has counted their copies")
        } else if totals.copies_least == Some(0) {
            Some("some of them have no recorded copy")
        } else {
            None
        };
        if let Some(doubt) = doubt {
            self.survives = 0;
            self.text = format!("files may not survive the loss of a machine, because {doubt}");
        }
        if totals.lost > 0 {
            self.text = format!(
                "files are LOST: no member has the content of {} of them",
                totals.lost
            );
            self.advice = Some(LOST_FILES.into());
        }

        let others = totals.short.saturating_sub(totals.single);
        let counts = [
            (
                totals.single.max(alone) * u64::from(holders > 1 || totals.single > alone),
                "with only one copy",
            ),
            (others, "with fewer copies than required"),
            (totals.unknown, "with unknown copies"),
            (
                totals.undelivered.saturating_sub(totals.lost),
                "that no server has yet",
            ),
        ];
        for (count, which) in counts.into_iter().filter(|it| it.0 > 0) {
            self.text += &format!("; contents {which}: {count}");
        }
    }
}

fn strong(status: &Status) -> Option<LossAnswer> {
    let group = status
        .strong
        .group
        .as_ref()
        .map(|_| &status.strong.members)?;
    let is_alive = |id: &str| {
        status
            .members
            .iter()
            .any(|it| it.id == id && it.state == "alive")
    };
    let holders = Vec::from_iter(
        group
            .iter()
            .filter(|it| it.answers && is_alive(&it.node))
            .map(|it| it.node.clone()),
    );
    let mut answer = LossAnswer::of_copies("strong", "strong keys and claims", holders.len());
    let voters = || group.iter().filter(|it| it.role == "voter");
    let spare = voters()
        .filter(|it| it.answers)
        .count()
        .saturating_sub(voters().count() / 2 + 1);
    if status.strong.no_majority.is_some() && !holders.is_empty() {
        answer.text += "; if the missing voters are lost for good, run `meshwork strong recover` on a voter or learner";
    } else if answer.survives > spare {
        let names = status
            .members
            .iter()
            .filter(|it| voters().any(|voter| voter.node == it.id));
        let lost = match Vec::from_iter(names).as_slice() {
            [only] => only.name.clone(),
            _ => "a majority of the voters".into(),
        };
        answer.text += &format!(
            ", but without {lost} only by `meshwork strong recover`, which may lose the last writes"
        );
    }
    answer.depends_on = holders;
    Some(
        match group.len() == 1 && !status.strong.namespaces.is_empty() {
            true => answer.advised(
                status,
                "set `voter = true` in the settings of a further machine that stays on",
            ),
            false => answer,
        },
    )
}

fn backup(node: &Node, me: NodeId, clock: Clock, archives: &[ArchiveStatus]) -> LossAnswer {
    let answer = |text: &str, advice: Option<&str>| LossAnswer {
        part: "backup".into(),
        text: text.into(),
        advice: advice.map(Into::into),
        ..LossAnswer::default()
    };
    if node.saved_members().is_key_revoked {
        return answer(
            "the mesh cannot be restored, because it has no valid mesh key",
            Some("run `meshwork mesh-key new FILE`, and back up again"),
        );
    }
    let is_recent = |it: &LastSaved| {
        it.is_followed && clock.wall_ms.saturating_sub(it.at_ms) < REPEATED_MS + 60_000
    };
    let mut all = Vec::from_iter(node.members().filter_map(|it| {
        let saved = LastSaved::of(&it.meta)?;
        Some((
            is_recent(&saved) && it.state.is_live(),
            saved.at_ms,
            it.id,
            &it.meta.name,
        ))
    }));
    let is_followed = archives.iter().any(|it| it.problem.is_none());
    all.extend(LastSaved::of(node.meta()).map(|it| (is_followed, it.at_ms, me, &node.meta().name)));
    let Some(&(is_followed, at_ms, id, name)) = all.iter().max() else {
        return answer(
            "the mesh cannot be restored, because no member knows of a complete backup",
            Some(BACK_UP),
        );
    };
    let age_ms = clock.wall_ms.saturating_sub(at_ms);
    let state = match is_followed {
        true => format!("up to the last seconds, from the archive of {name}"),
        false => format!(
            "as it was {} ago, from the backup of {name}",
            humantime::format_duration(Duration::from_secs(age_ms / 1_000))
        ),
    };
    let is_only = is_followed && all.iter().filter(|it| it.0).count() == 1;
    LossAnswer {
        survives: 1,
        depends_on: Vec::from_iter(is_only.then(|| id.to_string())),
        ..answer(
            &format!("with its mesh key, the mesh can be restored {state}"),
            (age_ms > RECENT_MS).then_some(BACK_UP),
        )
    }
}

const LOST_FILES: &str = "let the machine that had them join again with its data folder, or run `meshwork restore`. `meshwork files ls --long` shows them as `nowhere`";
const BACK_UP: &str = "run `meshwork backup --to ARCHIVE`, or set `backup_to` on a server";
const NO_FOLLOWER: &str = "`backup_to` is set, but no follower runs: restart the node, or call `ArchivePlan::follow` in an embedded one";
