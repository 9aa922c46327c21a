//! Checks the payloads that travel in one direction between the old clients and the new module.
//!
//! The old version of the module stands in for its clients. So for commands and queries, the old
//! version is the *sender* and the new one is the *receiver*. For responses, answers, requests and
//! errors, it is the other way round.
//!
//! A payload is usually an enum, such as one with a variant for each command. Each variant (an [`Operation`]) is
//! checked separately, so that the report can say which command has changed. A *function* is a command or a query.
//!
//! Each check has two parts. It compares the schemas, and it runs a [`RoundTrip`], in which the sender's code writes
//! example values and the receiver's code reads them. With a binary codec such as Postcard, only the round trip shows
//! whether the bytes still mean the same. So with such a codec, a change that no example covers counts as breaking.

use quorate_core::module::PayloadKind;
use serde_json::Value;

use super::comparison::Comparison;
use super::fingerprint::fingerprint;
use super::round_trip::{Converter, RoundTrip};
use super::{Changes, Finding, access};
use crate::payload_kind::{is_sent_by_client, kind_name, result_kind};
use crate::{Operation, Schema, Type, compat};

/// The finding for a change in a binary codec that no example has covered.
const UNTRIED: &str = "may have a different encoding, and could not be tried";

/// One version of a module as the sender, and the other version as the receiver.
pub(super) struct Direction<'a> {
    pub(super) sender: &'a Schema,
    pub(super) receiver: &'a Schema,
    /// Runs the sender's conversions from and to JSON. `None` if only the schemas are compared.
    pub(super) sender_code: Option<&'a dyn Converter>,
    pub(super) receiver_code: Option<&'a dyn Converter>,
    /// True if both versions have the same codec, and that codec is not JSON.
    pub(super) is_binary: bool,
    pub(super) comparison: Comparison<'a>,
}

/// A variant of the sender's enum, and the variant that the receiver reads it as.
pub(super) struct VariantPair<'a> {
    sent: Operation<'a>,
    received: Operation<'a>,
    /// True if the two variants have different positions in their enums.
    has_moved: bool,
}

impl<'a> Direction<'a> {
    /// Compares the payloads of one kind, such as all commands, and adds the differences to `changes`. Returns the
    /// variants that both versions know.
    pub(super) fn compare_payloads(
        &self,
        kind: PayloadKind,
        changes: &mut Changes,
    ) -> Vec<VariantPair<'a>> {
        // A line of the report has this noun, a name and a finding, as in "command", "book", "is gone".
        let noun = kind_name(kind);
        let sent_variants = self.sender.operations_of(kind);
        let received_variants = self.receiver.operations_of(kind);
        // No client can have called a module without functions, so all of the new ones are new.
        if has_no_functions(self.sender, self.sender_code, kind) {
            changes.add(noun, "", access::describe_new(self.receiver.payload_schema(kind)));
            add_new_functions(noun, &received_variants, &[], changes);
            return Vec::new();
        }
        let has_received_list = !received_variants.is_empty()
            || has_no_functions(self.receiver, self.receiver_code, kind);
        if sent_variants.is_empty() || !has_received_list {
            self.compare_as_a_whole(kind, changes);
            return Vec::new();
        }

        let mut pairs = Vec::new();
        for (position, sent) in sent_variants.into_iter().enumerate() {
            let round_trip = RoundTrip::run(self, kind, &sent.variant.ty);
            match find_counterpart(kind, sent.name, &received_variants, &round_trip) {
                Some(received_position) => {
                    let received = received_variants[received_position];
                    let has_moved = received_position != position;
                    let pair = VariantPair { sent, received, has_moved };
                    self.compare_variants(kind, &pair, &round_trip, changes);
                    pairs.push(pair);
                }
                // The old version has a command or query that the new module lacks.
                None if is_sent_by_client(kind) => {
                    changes.add(noun, sent.name, removed_function(&round_trip));
                }
                // The new module sends a variant that old clients lack.
                None => {
                    let is_at_end = position >= received_variants.len();
                    changes.add(noun, sent.name, self.new_variant(is_at_end, &round_trip));
                }
            }
        }

        if is_sent_by_client(kind) {
            add_new_functions(noun, &received_variants, &pairs, changes);
        }
        pairs
    }

    /// Compares payloads as one type, because at least one version has no enum. There is no variant to name in the
    /// report, so the changes get the name `""`.
    fn compare_as_a_whole(&self, kind: PayloadKind, changes: &mut Changes) {
        let noun = kind_name(kind);
        let sent_schema = self.sender.payload_schema(kind);
        let received_schema = self.receiver.payload_schema(kind);
        let sent_type = self.sender.payload_type(kind);
        let round_trip = RoundTrip::run(self, kind, sent_type);

        let received_type = self.receiver.payload_type(kind);
        let from_schemas = self.comparison.check(sent_type, received_type);
        let mut finding = judge(kind, from_schemas, &round_trip);
        if self.has_untried_change(&round_trip, sent_schema, received_schema) {
            finding = Finding::worse(finding, Some(Finding::breaks(UNTRIED)));
        }
        changes.add(noun, "", finding);
        // `access` reports changes in who may call a function: clients, users or visitors.
        for finding in access::compare(sent_schema, received_schema) {
            changes.add(noun, "", finding);
        }

        // If the payload has become an enum, all of its functions are new. Report those open to users or visitors.
        if is_sent_by_client(kind) {
            for function in self.receiver.operations_of(kind) {
                changes.add(noun, function.name, access::describe_new(&function.variant.schema));
            }
        }
    }

    /// Compares the content, the name, the access and the aliases of a variant.
    fn compare_variants(
        &self,
        kind: PayloadKind,
        pair: &VariantPair<'a>,
        round_trip: &RoundTrip,
        changes: &mut Changes,
    ) {
        let noun = kind_name(kind);
        let sent = pair.sent;
        let received = pair.received;
        let sent_schema = &sent.variant.schema;
        let received_schema = &received.variant.schema;

        let from_schemas = match (sent.argument, received.argument) {
            (None, None) => None,
            (Some(sent), Some(received)) => self.comparison.check(sent, received),
            _ => Some(Finding::breaks("has a different form")),
        };
        let mut finding = judge(kind, from_schemas, round_trip);
        // A binary codec identifies a variant by a number, its *tag*, which is usually its position in the enum. So a
        // variant that has moved may have different bytes, even if its type is the same.
        let has_untried_move = pair.has_moved && self.has_unknown_tag(round_trip);
        if has_untried_move || self.has_untried_change(round_trip, sent_schema, received_schema) {
            finding = Finding::worse(finding, Some(Finding::breaks(UNTRIED)));
        }
        if finding.is_none() && sent.name != received.name {
            finding = Some(Finding::safe(format!("is an old name of `{}`", received.name)));
        }
        changes.add(noun, sent.name, finding);
        for finding in access::compare(sent_schema, received_schema) {
            changes.add(noun, sent.name, finding);
        }

        // Even older clients may still use an alias that the old module accepts.
        if is_sent_by_client(kind) {
            for alias in &sent.variant.aliases {
                if !received.has_name(alias) {
                    let text = format!("is no longer an old name of `{}`", received.name);
                    changes.add(noun, alias, Finding::breaks(text));
                }
            }
        }
    }

    /// Judges a variant that the new module can send, and old clients do not know. `is_at_end` says that its position
    /// is beyond those of all old variants.
    fn new_variant(&self, is_at_end: bool, round_trip: &RoundTrip) -> Finding {
        // In the round trip, the old version has taken the bytes of the new variant for something else.
        if let Some(misreading) = &round_trip.misreading {
            return Finding::breaks(misreading);
        }
        // A variant that is not at the end may have the tag of an old one.
        if !is_at_end && self.has_unknown_tag(round_trip) {
            return Finding::breaks(UNTRIED);
        }
        Finding::may_break("is new")
    }

    /// Returns true if the codec is binary and no example was tried, so that the tag of the variant is unknown.
    fn has_unknown_tag(&self, round_trip: &RoundTrip) -> bool {
        self.is_binary && round_trip.tried == 0
    }

    /// Returns true if the codec is binary, the type has changed in any detail, and the examples do not cover it. A
    /// *fingerprint* is the JSON Schema of a type, together with all types that it uses.
    fn has_untried_change(&self, round_trip: &RoundTrip, sent: &Value, received: &Value) -> bool {
        self.is_binary
            && !round_trip.is_complete
            && fingerprint(self.sender, sent) != fingerprint(self.receiver, received)
    }

    /// Compares the results that the new module sends to the old clients. `calls` are the commands or queries that both
    /// versions know, and `kind` says which of the two they are.
    ///
    /// A schema either declares a type of result for each call, or all calls share one type. A shared type is compared
    /// once, and then each call must still return the same variant of it.
    pub(super) fn compare_results(
        &self,
        kind: PayloadKind,
        calls: &[VariantPair<'a>],
        changes: &mut Changes,
    ) {
        let new = self.sender;
        let old = self.receiver;
        if has_no_functions(old, self.receiver_code, kind)
            || has_no_functions(new, self.sender_code, kind)
        {
            return;
        }
        let has_result_per_call =
            !calls.is_empty() && (declares_results(old, kind) || declares_results(new, kind));
        if !has_result_per_call {
            self.compare_payloads(result_kind(kind), changes);
        }
        for call in calls {
            // The pairs come from the opposite direction, in which the old version is the sender.
            let old_call = &call.sent;
            let new_call = &call.received;
            let finding = if has_result_per_call {
                let old_result = old.result_type(kind, old_call);
                let new_result = new.result_type(kind, new_call);
                let finding = self.comparison.check(new_result, old_result);
                finding.map(|finding| finding.with_prefix("result "))
            } else {
                self.compare_result_variants(kind, old_call, new_call)
            };
            changes.add(kind_name(kind), old_call.name, finding);
        }
    }

    /// Checks that a call still returns the variant that its schema has promised (`x-returns`). A generated client
    /// fails on any other one.
    fn compare_result_variants(
        &self,
        kind: PayloadKind,
        old_call: &Operation<'_>,
        new_call: &Operation<'_>,
    ) -> Option<Finding> {
        let new = self.sender;
        let old = self.receiver;
        let expected = old.result_variant(kind, old_call)?.name;
        let is_kept = match new.result_variant(kind, new_call) {
            Some(result) => result.name == expected,
            // The new module does not say which variant it returns, so it may be any of them.
            None => {
                let results = new.operations_of(result_kind(kind));
                results.iter().any(|result| result.name == expected)
            }
        };
        if is_kept {
            return None;
        }
        Some(Finding::breaks(format!("does not return `{expected}` any more")))
    }

    /// Compares the named errors that the new module sends to the old clients.
    ///
    /// Clients recognise an error by its code or by its name. They treat an unknown error as a plain one.
    pub(super) fn compare_errors(&self, changes: &mut Changes) {
        let old_errors = &self.receiver.errors;
        for new in &self.sender.errors {
            let same_name = old_errors.iter().find(|old| old.name == new.name);
            let same_code = old_errors.iter().find(|old| old.code == new.code);
            let finding = match (same_name, same_code) {
                (None, None) => Some(Finding::safe("is new")),
                (None, Some(old)) => {
                    Some(Finding::breaks(format!("has the code of `{}`", old.name)))
                }
                (Some(old), _) if old.code != new.code => {
                    let text = format!("has the code {} instead of {}", new.code, old.code);
                    Some(Finding::breaks(text))
                }
                (Some(old), _) => self.comparison.check(&new.fields, &old.fields),
            };
            changes.add("error", &new.name, finding);
        }
    }
}

/// Returns true if a module has no command, or no query. Its schema then has null for the payload and for the result.
/// So has that of a single unnamed function without an argument and a result, but its code accepts the null.
fn has_no_functions(schema: &Schema, code: Option<&dyn Converter>, kind: PayloadKind) -> bool {
    let is_null = |kind| *schema.payload_type(kind) == Type::Null;
    is_sent_by_client(kind)
        && is_null(kind)
        && is_null(result_kind(kind))
        // A query without a result is useless, so nobody can miss it.
        && (kind == PayloadKind::Query || code.is_some_and(|code| code.encode(kind, b"null").is_err()))
}

/// Reports the commands or queries of the new module that are in none of the `pairs`, and who may call them.
fn add_new_functions(
    noun: &str,
    functions: &[Operation<'_>],
    pairs: &[VariantPair<'_>],
    changes: &mut Changes,
) {
    for function in functions {
        let is_new = !pairs.iter().any(|pair| pair.received.name == function.name);
        if is_new {
            let opened = access::describe_new(&function.variant.schema);
            let finding = opened.unwrap_or_else(|| Finding::safe("is new"));
            changes.add(noun, function.name, finding);
        }
    }
}

/// Returns the position of the receiver's variant that reads the sender's variant `name`.
fn find_counterpart(
    kind: PayloadKind,
    name: &str,
    variants: &[Operation<'_>],
    round_trip: &RoundTrip,
) -> Option<usize> {
    let position_of = |name: &str| variants.iter().position(|variant| variant.name == name);
    if let Some(position) = position_of(name) {
        return Some(position);
    }
    // A new module can accept an old name, but an old client cannot know a new one.
    if !is_sent_by_client(kind) {
        return None;
    }
    if let Some(position) = variants.iter().position(|variant| variant.has_name(name)) {
        return Some(position);
    }
    // An alias of serde is not in the schema, so only the round trip shows it.
    position_of(round_trip.received_name.as_deref()?)
}

/// Describes a command or query for which the new module has no counterpart.
fn removed_function(round_trip: &RoundTrip) -> Finding {
    match &round_trip.refusal {
        // The module has refused an example for a reason other than an unknown name. So it knows the name as an alias
        // of serde, which the schema does not show, and only the content is at fault.
        Some(reason) if !compat::is_unknown_variant(reason) => refused(reason),
        _ => Finding::breaks("is gone"),
    }
}

fn refused(reason: &str) -> Finding {
    Finding::breaks(format!("is refused: {reason}"))
}

/// Combines the comparison of the schemas with the round trip. One finding is about the payload as JSON, and
/// another about its bytes in a binary codec. Returns the worse of the two, or `None` if there is nothing to report.
fn judge(
    kind: PayloadKind,
    from_schemas: Option<Finding>,
    round_trip: &RoundTrip,
) -> Option<Finding> {
    let json_finding = if is_sent_by_client(kind) {
        judge_json_to_module(from_schemas, round_trip)
    } else {
        // Clients may drop new fields, so a loss in the round trip does not count.
        from_schemas.or_else(|| round_trip.refusal.as_deref().map(refused))
    };
    // A misreading means that the sender's bytes mean something else to the receiver.
    let binary_finding = round_trip.misreading.as_deref().map(Finding::breaks);
    Finding::worse(json_finding, binary_finding)
}

/// Judges the JSON of a command or query, which old clients send to the new module.
fn judge_json_to_module(from_schemas: Option<Finding>, round_trip: &RoundTrip) -> Option<Finding> {
    if let Some(reason) = &round_trip.refusal {
        return from_schemas.or_else(|| Some(refused(reason)));
    }
    // A loss means that the module has read two different examples as equal, as when it drops a field.
    if let Some(loss) = &round_trip.loss {
        return from_schemas.or_else(|| Some(Finding::breaks(loss)));
    }
    // The schemas can raise a false alarm. They do not show `#[serde(alias)]`, so a renamed field looks like a break
    // even if its old name still works. So ignore them if the round trip proves that the new module understands its
    // clients: the examples cover the whole type, and the module has read each one as a value that its own schema
    // allows.
    let is_understood = round_trip.is_complete && !round_trip.exceeds_schema;
    if is_understood { None } else { from_schemas }
}

/// Returns true if a schema declares the result of any single command, or of any single query.
fn declares_results(schema: &Schema, kind: PayloadKind) -> bool {
    schema.results.keys().any(|(declared_kind, _)| *declared_kind == kind)
}
