//! The part of `meshwork status` about the room for the contents of files.

use indicatif::HumanBytes;
use meshwork::{MemberSpace, RoomReport};

use super::exit::Failure;
use super::output;

/// Prints the room of each member, unless the mesh has neither contents nor cold storage.
pub(super) fn print(report: &RoomReport) -> Result<(), Failure> {
    let has_contents = |member: &MemberSpace| {
        let usage = member.usage.unwrap_or_default();
        member.full || usage.kept_bytes + usage.cached_bytes > 0
    };
    if report.members.iter().any(|it| it.cold || has_contents(it)) {
        output::line("")?;
        output::line(table(&report.members))?;
        output::line("")?;
    }

    let mut problems = report.problems.iter();
    problems.try_for_each(|it| output::line(output::one_line(it)))
}

fn table(members: &[MemberSpace]) -> String {
    let has_cold = members.iter().any(|it| it.cold);
    let mut table = output::table(["files on", "tier", "kept", "free", "cached", "warm reads"]);
    for member in members
        .iter()
        .filter(|it| it.cold || it.full || it.usage.is_some())
    {
        let tier = match (member.cold, member.server && has_cold) {
            (true, _) => "cold",
            (false, true) => "warm",
            (false, false) => "-",
        };
        let [kept, free, cached, warm] = figures(member);
        let name = output::one_line(&member.name);
        table.add_row([name, tier.to_owned(), kept, free, cached, warm]);
    }

    output::align_right(&mut table, [2, 3, 4, 5]);
    output::spaced(table)
}

/// Returns the cells with the figures of a member.
fn figures(member: &MemberSpace) -> [String; 4] {
    let mut cells = ["-"; 4].map(str::to_owned);
    let [kept, free, cached, warm] = &mut cells;

    if let Some(usage) = member.usage {
        *kept = HumanBytes(usage.kept_bytes).to_string();
        *free = HumanBytes(usage.free_bytes()).to_string();
        *cached = HumanBytes(usage.cached_bytes).to_string();
        if let Some(percent) = usage
            .warm_reads
            .saturating_mul(100)
            .checked_div(usage.reads)
        {
            *warm = format!("{percent} % of {}", usage.reads);
        }
    }
    if member.full {
        "FULL".clone_into(free);
    }
    cells
}
