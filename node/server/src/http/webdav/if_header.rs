//! The header field `If`: the locks that a client has, and the versions that it expects (RFC 4918,
//! section 10.4).

/// The lists of conditions in the field. The request is carried out if all conditions of one list
/// are met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IfHeader(pub(super) Vec<ConditionList>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConditionList {
    /// The address that the conditions are about, or `None` for that of the request.
    pub(super) about: Option<String>,
    pub(super) conditions: Vec<StateCondition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StateCondition {
    pub(super) is_not: bool,
    pub(super) state: ExpectedState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ExpectedState {
    /// A lock with this token.
    Lock(String),
    /// A version with this entity tag.
    Version(String),
}

/// Maximum number of conditions. Each may need the value of a key.
const CONDITIONS_MAX: usize = 64;

impl IfHeader {
    /// Parses the field, or returns `None` if it is malformed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (mut lists, mut about) = (Vec::new(), None);
        let mut rest = text.trim();
        while !rest.is_empty() {
            if let Some(address) = rest.strip_prefix('<') {
                let (address, after) = address.split_once('>')?;
                about = Some(address.to_owned());
                rest = after.trim_start();
            }
            let (conditions, after) = conditions(rest.strip_prefix('(')?)?;
            let about = about.clone();
            lists.push(ConditionList { about, conditions });
            rest = after;
        }
        let count: usize = lists.iter().map(|list| list.conditions.len()).sum();
        (1..=CONDITIONS_MAX).contains(&count).then_some(Self(lists))
    }

    /// Returns the tokens of all locks that the client names.
    pub(super) fn tokens(&self) -> Vec<String> {
        let conditions = self.0.iter().flat_map(|list| &list.conditions);
        let tokens = conditions.filter_map(|condition| match &condition.state {
            ExpectedState::Lock(token) => Some(token.clone()),
            ExpectedState::Version(_) => None,
        });
        tokens.collect()
    }

    /// Whether the client expects a certain version of a file.
    pub(super) fn has_version(&self) -> bool {
        let mut conditions = self.0.iter().flat_map(|list| &list.conditions);
        conditions.any(|condition| matches!(condition.state, ExpectedState::Version(_)))
    }
}

/// Parses the conditions up to a closing parenthesis. Returns the text behind it as well.
fn conditions(text: &str) -> Option<(Vec<StateCondition>, &str)> {
    let (mut conditions, mut rest) = (Vec::new(), text.trim_start());
    loop {
        if let Some(after) = rest.strip_prefix(')') {
            return (!conditions.is_empty()).then_some((conditions, after.trim_start()));
        }
        let negated = rest
            .get(..3)
            .filter(|word| word.eq_ignore_ascii_case("not"));
        if negated.is_some() {
            rest = rest.get(3..)?.trim_start();
        }
        let (state, after) = match rest.strip_prefix('<') {
            Some(token) => {
                let (token, after) = token.split_once('>')?;
                (ExpectedState::Lock(token.to_owned()), after)
            }
            None => {
                let (tag, after) = rest.strip_prefix('[')?.split_once(']')?;
                (ExpectedState::Version(tag.trim().to_owned()), after)
            }
        };
        conditions.push(StateCondition {
            is_not: negated.is_some(),
            state,
        });
        rest = after.trim_start();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_conditions_of_clients_are_understood() {
        let header = IfHeader::parse("(<urn:a> [\"1\"]) (Not <DAV:no-lock>[W/\"2\"])").unwrap();
        let state = |is_not, state| StateCondition { is_not, state };
        let lock = |token: &str| ExpectedState::Lock(token.into());
        let version = |tag: &str| ExpectedState::Version(tag.into());
        let lists = [
            vec![state(false, lock("urn:a")), state(false, version("\"1\""))],
            vec![
                state(true, lock("DAV:no-lock")),
                state(false, version("W/\"2\"")),
            ],
        ];
        let lists = lists.map(|conditions| ConditionList {
            about: None,
            conditions,
        });
        assert_eq!(header, IfHeader(lists.to_vec()));
        assert_eq!(header.tokens(), ["urn:a", "DAV:no-lock"]);
        assert!(header.has_version());

        let tagged = "<http://a/files/b> (<urn:a>) (<urn:b>) </files/c> (<urn:c>)";
        let tagged = IfHeader::parse(tagged).unwrap();
        let about: Vec<_> = tagged.0.iter().map(|list| list.about.as_deref()).collect();
        let (b, c) = (Some("http://a/files/b"), Some("/files/c"));
        assert_eq!(about, [b, b, c]);
    }

    #[test]
    fn malformed_conditions_are_refused() {
        let many = "(<a>)".repeat(CONDITIONS_MAX + 1);
        for text in [
            "", "()", "(<a>", "(<a)", "<a>", "(a)", "(Not)", "([a)", "(no", &many,
        ] {
            assert_eq!(IfHeader::parse(text), None, "{text}");
        }
    }
}
