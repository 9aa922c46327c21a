//! The knowledge that all runs of a search share: the module's interface, and what has worked so far.

use std::collections::{BTreeMap, BTreeSet};

use quorate_layout::names::WORKER_CAPABILITY;
use serde_json::Value;

use super::hash::mix;
use super::interface::Interface;
use super::needs::Needs;

/// The name of the author's values for the capabilities of sessions. A stored job has a field of the same name.
pub(super) const CAPABILITY: &str = "capability";
/// The name of the author's values for the claims of users.
pub(super) const CLAIMS: &str = "claims";

const SCORE_SLOTS: usize = 1 << 18;
/// The credit for a refusal with an error that the function has never returned before.
const RARE_ERROR_CREDIT: f32 = 0.3;
const LEARNED_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Knowledge {
    first: Interface,
    upgraded: Option<Interface>,
    pub(super) hints: BTreeMap<String, Vec<Value>>,
    /// Capabilities for sessions, each as `NAME=VALUE`.
    pub(super) capabilities: BTreeSet<String>,
    pub(super) scores: Scores,
    /// By the hash of the command.
    pub(super) needs: BTreeMap<u64, Needs>,
    /// Numbers at which a comparison turns, by the stem of their field. Also the words and numbers in the errors of a
    /// function, by its hash.
    learned: BTreeMap<u64, Vec<Value>>,
}

impl Knowledge {
    pub(super) fn new(
        first: Interface,
        upgraded: Option<Interface>,
        hints: BTreeMap<String, Vec<Value>>,
    ) -> Self {
        let given = hints.get(CAPABILITY).into_iter().flatten().filter_map(Value::as_str);
        let mut capabilities: BTreeSet<String> = given.map(str::to_owned).collect();
        for interface in std::iter::once(&first).chain(&upgraded) {
            capabilities.extend(interface.jobs().map(|jobs| format!("{WORKER_CAPABILITY}={jobs}")));
            let examples = interface.functions.iter().flat_map(|function| &function.examples);
            capabilities.extend(examples.filter(|example| example.contains('=')).cloned());
        }
        let scores = Scores(vec![Score::default(); SCORE_SLOTS]);
        Self {
            first,
            upgraded,
            hints,
            capabilities,
            scores,
            needs: BTreeMap::new(),
            learned: BTreeMap::new(),
        }
    }

    pub(super) fn interfaces(&self) -> impl Iterator<Item = &Interface> {
        std::iter::once(&self.first).chain(&self.upgraded)
    }

    pub(super) fn interface(&self, has_upgraded: bool) -> &Interface {
        self.upgraded.as_ref().filter(|_| has_upgraded).unwrap_or(&self.first)
    }

    /// Removes a function. Returns false if neither module has it.
    pub(super) fn exclude(&mut self, name: &str) -> bool {
        let mut is_known = false;
        for Interface { functions, .. } in
            std::iter::once(&mut self.first).chain(&mut self.upgraded)
        {
            is_known |= functions.iter().any(|function| function.id.name == name);
            functions.retain(|function| function.id.name != name);
        }
        is_known
    }

    pub(super) fn needs(&self, function: u64) -> &Needs {
        self.needs.get(&function).unwrap_or(Needs::NONE)
    }

    pub(super) fn learned(&self, name: u64) -> &[Value] {
        self.learned.get(&name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn learn(&mut self, name: u64, value: Value) {
        let values = self.learned.entry(name).or_default();
        if !values.contains(&value) {
            if values.len() == LEARNED_MAX {
                values.remove(0);
            }
            values.push(value);
        }
    }

    /// An error often names what the function would accept, as in "the plan must be basic or pro".
    pub(super) fn learn_from_error(&mut self, function: u64, message: &str) {
        let is_separator = |letter: char| !letter.is_alphanumeric() && !"-_=@".contains(letter);
        for word in message.split(is_separator).filter(|word| !word.is_empty()) {
            if word.contains('=') && !word.starts_with('=') && self.capabilities.len() < LEARNED_MAX
            {
                self.capabilities.insert(word.to_owned());
            }
            self.learn(function, word.parse::<u64>().map_or_else(|_| word.into(), Value::from));
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Score {
    tries: f32,
    /// 1 for each call with an effect, and less for a refusal.
    credit: f32,
    /// The credit that average calls would have got in the same situations.
    expected: f32,
}

/// A choice in a call, such as "take the argument `order` of `pay` from the keys of `orders`".
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice {
    /// Names the choice.
    pub(super) special: u64,
    /// Names a group of similar choices, such as the same source for each argument `order`.
    pub(super) general: u64,
}

impl Choice {
    pub(super) fn new(within: u64, general: u64) -> Self {
        Self { special: mix(within, general), general }
    }
}

/// Counts how often the calls with each choice have had an effect.
#[derive(Debug)]
pub(super) struct Scores(Vec<Score>);

impl Scores {
    fn of(&self, name: u64) -> Score {
        self.0[name as usize % SCORE_SLOTS]
    }

    /// Returns the factor by which calls with this choice do better than others. It stays 1 while all calls fail alike.
    pub(super) fn lift(&self, choice: Choice) -> f32 {
        let general = self.of(choice.general);
        let special = self.of(choice.special);
        let general_lift = (general.credit + 1.5) / (general.expected + 1.5);
        (special.credit + 1.5 * general_lift) / (special.expected + 1.5)
    }

    /// Returns the average credit of a choice, and assumes the best of one that was seldom tried.
    pub(super) fn hope(&self, choice: Choice) -> f32 {
        let special = self.of(choice.special);
        (special.credit + 1.0) / (special.tries + 1.0)
    }

    pub(super) fn tries(&self, choice: Choice) -> f32 {
        self.of(choice.special).tries
    }

    /// Returns the average credit of the group of a choice.
    pub(super) fn usual(&self, choice: Choice) -> f32 {
        let general = self.of(choice.general);
        (general.credit + 1.0) / (general.tries + 2.0)
    }

    /// Judges the choices of a step. `situation` names its function and the kind of state. `refusal` is `None` if the step
    /// has had an effect, and otherwise names the reason. A rare reason shows that the call has passed the usual checks.
    pub(super) fn count(&mut self, choices: &[Choice], situation: u64, refusal: Option<u64>) {
        let all = self.of(situation);
        let expected = all.credit / (all.tries + 1.0);
        let reason = refusal.map(|reason| mix(situation, reason));
        let credit = reason.map_or(1.0, |reason| {
            RARE_ERROR_CREDIT * (1.0 - (self.of(reason).tries + 1.0) / (all.tries + 1.0)).max(0.0)
        });
        let names = choices.iter().flat_map(|choice| [choice.special, choice.general]);
        for name in names.chain([situation]).chain(reason) {
            let score = &mut self.0[name as usize % SCORE_SLOTS];
            score.tries += 1.0;
            score.credit += credit;
            score.expected += expected;
        }
    }
}

/// Names the calls of a function in the states in which the collections `filled` have rows.
pub(super) fn situation(function: u64, filled: u64) -> u64 {
    mix(!function, !filled)
}
