//! The records of quotas, one for each pattern.
#![allow(clippy::missing_errors_doc, reason = "internal")]

use crate::message::policy::Policy;
use crate::policy::namespaces::QUOTA_RECORD;
use crate::policy::settings::SetNamespace;
use crate::policy::{Administration, Policies};
use crate::quota::ledger::Ledger;
use crate::quota::rules::{QuotaLimits, QuotaRule};
use crate::records;

impl Policy {
    /// The pattern and the limits that an operator has set.
    pub(super) const QUOTA: u16 = 28;
    /// The pattern as a grant has it. Nodes set this field by themselves, so it is apart from the limits.
    pub(super) const GRANTED: u16 = 29;
}

impl Policies {
    /// Gives a new ledger the stored quotas and owners.
    pub(crate) fn fill_ledger(&self, ledger: &mut Ledger) {
        let records = self.namespaces.named(QUOTA_RECORD);
        let rules = records.filter_map(|it| rule_in(it.1));
        ledger.begin(rules, self.erasures().owners().clone());
    }
}

/// Returns the rule of a record. It has no effect if its limits were removed.
pub(super) fn rule_in(record: &Policy) -> Option<QuotaRule> {
    let field = |field| records::decode::<(String, QuotaLimits)>(record.said(field)?).ok();
    let granted = field(Policy::GRANTED);
    let is_granted = granted.is_some();

    let set = field(Policy::QUOTA).filter(|it| !is_granted || it.1 != QuotaLimits::default());
    let (pattern, limits) = set.or(granted)?;
    Some(QuotaRule {
        limits,
        is_granted,
        ..QuotaRule::parse(&pattern)?
    })
}

/// Replaces the limits for a pattern on all nodes. A rule that `is_granted` only enables the defaults.
pub fn set_quota(mut admin: Administration<'_>, rule: &QuotaRule) -> Result<(), SetNamespace> {
    let name = format!("{QUOTA_RECORD}{:.32}", rule.id().as_str());
    let known = admin.policies.policy(&name);
    let field = match rule.is_granted {
        true if known.said(Policy::GRANTED).is_some() => return Ok(()),
        true => Policy::GRANTED,
        false if !rule.has_effect() && known.said(Policy::QUOTA).is_none() => return Ok(()),
        false => Policy::QUOTA,
    };
    admin.admit_settings(&name)?;
    let value = records::encode(&(&rule.pattern, rule.limits));
    let record = known.with(field, admin.io.next_stamp(), value);
    admin.policies.say(name, record, admin.io);
    Ok(())
}
