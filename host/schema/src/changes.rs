//! Changes between two versions of a module that clients notice.
//!
//! A new module must accept all that clients send to the old one, and may return only what the
//! clients of the old one understand. Clients use JSON or the module's codec, so both must fit. The
//! schemas are compared ([`comparison`]), and examples are tried on the code ([`trial`]).

mod comparison;
pub(crate) mod examples;
mod services;
mod trial;

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::comparison::{Comparison, Problem, breaks};
pub use self::trial::Converter;
use self::trial::Trial;
use crate::types::{is_open_to_users, is_public};
use crate::{Kind, Operation, Schema, Type};

/// Effect of a change on clients of the old module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impact {
    /// Some calls fail, or clients do not understand the result.
    Breaks,
    /// Clients that handle only the known variants miss something.
    MayBreak,
    Safe,
}

/// A change that clients notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub impact: Impact,
    /// The place, such as `command set`.
    pub place: String,
    pub text: String,
}

impl Change {
    /// Returns true if more callers reach a function than before.
    pub fn opens_access(&self) -> bool {
        self.impact == Impact::Safe && self.text.contains("open to ")
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let impact = match self.impact {
            Impact::Breaks => "breaks",
            Impact::MayBreak => "may break",
            Impact::Safe => "safe",
        };
        write!(f, "{impact:9}  {:24}  {}", self.place, self.text)
    }
}

/// The codec, schema and conversions of one version of a module.
#[derive(Clone, Copy)]
pub struct Interface<'a> {
    /// Name of the codec in the manifest.
    pub codec: &'a str,
    pub schema: Option<&'a Schema>,
    /// Without the code, only declared aliases count, and a binary codec allows fewer changes.
    pub converter: Option<&'a dyn Converter>,
}

impl fmt::Debug for Interface<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interface").field("codec", &self.codec).finish_non_exhaustive()
    }
}

impl Interface<'_> {
    /// Returns the changes from this version to `new`, the worst first. Without both schemas, only
    /// the codecs are compared.
    pub fn changes_to(&self, new: &Self) -> Vec<Change> {
        let mut changes = Changes::default();
        if self.codec != new.codec {
            changes.add("codec", "", breaks(format!("is {} instead of {}", new.codec, self.codec)));
        }
        if let (Some(old_schema), Some(new_schema)) = (self.schema, new.schema) {
            let is_binary = self.codec == new.codec && self.codec != "json";
            let direction = |sender, receiver, converters, is_sent_by_client| Direction {
                sender,
                receiver,
                converters,
                is_binary,
                comparison: Comparison::new(sender, receiver, is_sent_by_client),
            };
            let up = direction(old_schema, new_schema, self.converter.zip(new.converter), true);
            let down = direction(new_schema, old_schema, new.converter.zip(self.converter), false);
            for kind in [Kind::Command, Kind::Query] {
                let operations = up.payloads(kind, &mut changes);
                down.results(kind, &operations, &mut changes);
            }
            down.payloads(Kind::Request, &mut changes);
            down.errors(&mut changes);
            services::messages(old_schema, new_schema, &mut changes);
            for (name, old) in &old_schema.jobs {
                let Some(new) = new_schema.jobs.get(name) else {
                    changes.add("jobs", name, breaks("are gone"));
                    continue;
                };
                changes.add("jobs", name, down.comparison.problem(&new.payload, &old.payload));
                // A module without a result ignores that of the worker.
                let problem = up.comparison.problem(&old.result, &new.result);
                changes.add("result of", name, problem.filter(|_| new.result != Type::Null));
            }
        }
        changes.0.sort_by_key(|change| change.impact);
        changes.0
    }
}

#[derive(Default)]
struct Changes(Vec<Change>);

impl Changes {
    fn add(&mut self, noun: &str, name: &str, problem: Option<Problem>) {
        let place = format!("{noun} {name}").trim_end().to_owned();
        self.0.extend(problem.map(|Problem { impact, text }| Change { impact, place, text }));
    }
}

fn note(impact: Impact, text: impl Into<String>) -> Option<Problem> {
    Some(Problem { impact, text: text.into() })
}

/// Compares who may call the old and the new form of a command or query.
fn access(schemas: [&Value; 2]) -> Option<Problem> {
    if schemas.map(|schema| schema["x-clients"] == false) == [false, true] {
        return breaks("is no longer open to clients");
    }
    match (schemas.map(is_open_to_users), schemas.map(is_public)) {
        (_, [false, true]) => note(Impact::Safe, "is now open to visitors"),
        ([true, false], _) => breaks("is no longer open to users"),
        (_, [true, false]) => breaks("is no longer open to visitors"),
        ([false, true], _) => note(Impact::Safe, "is now open to users"),
        _ => None,
    }
}

/// Describes a new command or query, if others than clients may call it.
fn new_access(schema: &Value) -> Option<Problem> {
    if is_public(schema) {
        return note(Impact::Safe, "is new, and open to visitors");
    }
    note(Impact::Safe, "is new, and open to users").filter(|_| is_open_to_users(schema))
}

/// The payloads that one version sends, and the other one must understand. The old version stands for
/// its clients.
struct Direction<'a> {
    sender: &'a Schema,
    receiver: &'a Schema,
    /// Those of the sender and of the receiver.
    converters: Option<(&'a dyn Converter, &'a dyn Converter)>,
    /// Both have the same codec, and it is not JSON.
    is_binary: bool,
    comparison: Comparison<'a>,
}

impl<'a> Direction<'a> {
    /// Compares one kind of payload. Returns each variant of the sender with that of the receiver.
    fn payloads(&self, kind: Kind, changes: &mut Changes) -> Vec<(Operation<'a>, Operation<'a>)> {
        let (sent, received) = (kind.of(self.sender), kind.of(self.receiver));
        let sent_variants = self.sender.operations(sent);
        let received_variants = self.receiver.operations(received);
        let noun = kind.name();
        if sent_variants.is_empty() || received_variants.is_empty() {
            let schemas = [self.sender, self.receiver].map(|schema| &schema.document[noun]);
            let trial = self.trial(kind, schemas[0]);
            let problem = self.judge(kind, self.comparison.problem(sent, received), &trial);
            changes.add(noun, "", worse(problem, self.untried(&trial, schemas, true)));
            changes.add(noun, "", access(schemas));
            for variant in received_variants.iter().filter(|_| kind.is_sent_by_client()) {
                changes.add(noun, variant.name, new_access(&variant.variant.schema));
            }
            return Vec::new();
        }
        let mut pairs = Vec::new();
        for (position, variant) in sent_variants.into_iter().enumerate() {
            let trial = self.trial(kind, &variant.variant.schema);
            let find = |name: &str| received_variants.iter().position(|it| it.name == name);
            let renamed = || {
                let declared = received_variants.iter().position(|it| it.has_name(variant.name));
                declared
                    .or_else(|| find(trial.name.as_deref()?))
                    .filter(|_| kind.is_sent_by_client())
            };
            let Some(at) = find(variant.name).or_else(renamed) else {
                changes.add(noun, variant.name, self.unknown(kind, position, &trial));
                continue;
            };
            let known = received_variants[at];
            let problem = match (variant.argument, known.argument) {
                (None, None) => None,
                (Some(sent), Some(received)) => self.comparison.problem(sent, received),
                _ => breaks("has another form"),
            };
            let schemas = [&variant.variant.schema, &known.variant.schema];
            let untried = self.untried(&trial, schemas, at == position);
            let problem = worse(self.judge(kind, problem, &trial), untried);
            let renamed = note(Impact::Safe, format!("is an old name of `{}`", known.name));
            let renamed = renamed.filter(|_| known.name != variant.name);
            changes.add(noun, variant.name, problem.or(renamed));
            changes.add(noun, variant.name, access(schemas));
            for alias in variant.variant.aliases.iter().filter(|it| !known.has_name(it)) {
                let is_gone = breaks(format!("is no longer an old name of `{}`", known.name));
                changes.add(noun, alias, is_gone.filter(|_| kind.is_sent_by_client()));
            }
            pairs.push((variant, known));
        }
        for variant in received_variants.iter().filter(|_| kind.is_sent_by_client()) {
            if !pairs.iter().any(|(_, known)| known.name == variant.name) {
                let access = new_access(&variant.variant.schema);
                changes.add(noun, variant.name, access.or_else(|| note(Impact::Safe, "is new")));
            }
        }
        pairs
    }

    /// Returns the problem with a variant of the sender that the receiver does not know.
    fn unknown(&self, kind: Kind, position: usize, trial: &Trial) -> Option<Problem> {
        if kind.is_sent_by_client() {
            // With an alias, the module knows the name, and has another reason.
            let reason = trial.refusal.as_ref().filter(|it| !it.contains("unknown variant"));
            return breaks(
                reason.map_or_else(|| "is gone".into(), |it| format!("is refused: {it}")),
            );
        }
        let is_inserted = position < self.receiver.operations(kind.of(self.receiver)).len();
        match &trial.misreading {
            Some(text) => breaks(text),
            None if self.is_binary && trial.tried == 0 && is_inserted => breaks(UNTRIED),
            None => note(Impact::MayBreak, "is new"),
        }
    }

    /// Corrects the `problem` that the schemas show by what the code does.
    fn judge(&self, kind: Kind, problem: Option<Problem>, trial: &Trial) -> Option<Problem> {
        let (is_sent, refusal) = (kind.is_sent_by_client(), trial.refusal.as_ref());
        let loss = trial.loss.as_ref().filter(|_| is_sent);
        // Aliases of fields and of inner variants look like a break in the schemas.
        let is_understood = trial.is_complete && !trial.exceeds_schema;
        let problem = if is_sent && is_understood && refusal.or(loss).is_none() {
            None
        } else {
            problem
                .or_else(|| breaks(format!("is refused: {}", refusal?)))
                .or_else(|| breaks(loss?))
        };
        worse(problem, trial.misreading.as_ref().and_then(breaks))
    }

    /// With a binary codec, a type that examples do not cover must stay as it is, and where it is.
    fn untried(&self, trial: &Trial, schemas: [&Value; 2], is_in_place: bool) -> Option<Problem> {
        if !self.is_binary || trial.is_complete {
            return None;
        }
        let is_same = self.sender.expanded(schemas[0]) == self.receiver.expanded(schemas[1]);
        breaks(UNTRIED).filter(|_| !is_same || (trial.tried == 0 && !is_in_place))
    }

    /// Compares the results of commands or queries. `operations` has the old and the new form of each.
    fn results(
        &self,
        kind: Kind,
        operations: &[(Operation<'a>, Operation<'a>)],
        changes: &mut Changes,
    ) {
        let (new, old) = (self.sender, self.receiver);
        let has_own = |schema: &Schema| schema.results.keys().any(|(of, _)| *of == kind);
        let is_by_operation = !operations.is_empty() && (has_own(old) || has_own(new));
        if !is_by_operation {
            self.payloads(kind.result(), changes);
        }
        for (was, is) in operations {
            let problem = if is_by_operation {
                let problem = self.comparison.problem(new.result(kind, is), old.result(kind, was));
                problem.map(|it| Problem { text: format!("result {}", it.text), ..it })
            } else {
                other_variant(old.result_of(was, kind.result().of(old)), new, kind, is)
            };
            changes.add(kind.name(), was.name, problem);
        }
    }

    /// Clients know an error by its code or by its name. They handle unknown errors as plain ones.
    fn errors(&self, changes: &mut Changes) {
        for error in &self.sender.errors {
            let mut known = self.receiver.errors.iter();
            let by_name = known.clone().find(|old| old.name == error.name);
            let problem = match by_name.or_else(|| known.find(|old| old.code == error.code)) {
                None => note(Impact::Safe, "is new"),
                Some(old) if old.name != error.name => {
                    breaks(format!("has the code of `{}`", old.name))
                }
                Some(old) if old.code != error.code => {
                    breaks(format!("has the code {} instead of {}", error.code, old.code))
                }
                Some(old) => self.comparison.problem(&error.fields, &old.fields),
            };
            changes.add("error", &error.name, problem);
        }
    }
}

const UNTRIED: &str = "may have another encoding, and could not be tried";

/// A generated client fails if a result is not the variant that it expects (`x-returns`).
fn other_variant(
    expected: Option<Operation<'_>>,
    new: &Schema,
    kind: Kind,
    operation: &Operation<'_>,
) -> Option<Problem> {
    let (expected, results) = (expected?.name, kind.result().of(new));
    let is_kept = match new.result_of(operation, results) {
        Some(result) => result.name == expected,
        None => new.operations(results).iter().any(|result| result.name == expected),
    };
    breaks(format!("does not return `{expected}` any more")).filter(|_| !is_kept)
}

/// Prefers the first of two problems with the same impact.
fn worse(one: Option<Problem>, other: Option<Problem>) -> Option<Problem> {
    comparison::worst(one.into_iter().chain(other))
}

#[cfg(test)]
mod changes_test;
