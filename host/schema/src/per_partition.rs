//! Reports the parts of a module, such as indexes or commands, that change their meaning if the data is spread over
//! several partitions (docs/build/partitions.md).
//!
//! A unique index on email addresses, for example, is then unique only within each partition. The author can *confirm*
//! in the module that this is intended. The SDK lists all unconfirmed parts in the module's schema.

use std::fmt;

use quorate_core::module::PayloadKind;

use crate::payload_kind::{CALL_KINDS, kind_name};
use crate::{Schema, types};

/// An unconfirmed part of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionProblem {
    /// The kind and the name, such as `item total`. The author confirms the part with this text.
    pub part: String,
}

impl fmt::Display for PartitionProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.part.split(' ').next().unwrap_or_default();
        let effect = match kind {
            "command" | "query" => {
                "is open to users and has no key, so a user chooses its partition"
            }
            "message" => "has no key, so it does not follow its data to a partition",
            "index" => "is unique only within each partition",
            "item" => "has a different value in each partition",
            "jobs" => "have the same ids in each partition",
            "schedule" | "init" => "runs once in each partition",
            // A newer library may know more kinds.
            _ => "works within each partition",
        };
        write!(f, "{:?} {effect}", self.part)
    }
}

impl Schema {
    /// Returns true if the module uses the stricter rules for partition keys. It then cannot run on several partitions
    /// while it has a [`PartitionProblem`]. Also, an id that a command generates belongs to the command's partition.
    pub fn has_strict_keys(&self) -> bool {
        self.document["strict-keys"] == true
    }

    /// Returns true if the schema has the list of unconfirmed parts. Libraries before 0.1.4 write none. For their
    /// modules, [`Schema::partition_problems`] can find only the functions and messages that lack a key.
    pub fn lists_partition_problems(&self) -> bool {
        self.document["unconfirmed"].is_array()
    }

    /// Returns the parts that change their meaning on several partitions, unless the author has confirmed them.
    pub fn partition_problems(&self) -> Vec<PartitionProblem> {
        let parts = if self.lists_partition_problems() {
            types::strings(&self.document["unconfirmed"])
        } else {
            self.parts_without_key()
        };
        parts.into_iter().map(|part| PartitionProblem { part }).collect()
    }

    /// Returns the functions for users, and the messages, that have no partition key. Public queries, which visitors
    /// may send too, do not count.
    fn parts_without_key(&self) -> Vec<String> {
        let mut parts = Vec::new();
        for kind in CALL_KINDS {
            for function in self.operations_of(kind) {
                let schema = &function.variant.schema;
                let is_for_users = types::is_open_to_users(schema) && !types::is_public(schema);
                if is_for_users && !types::has_key(&function.variant.schema) {
                    parts.push(format!("{} {}", kind_name(kind), function.name));
                }
            }
        }
        for (name, message) in &self.messages {
            if message.key.is_none() {
                parts.push(format!("message {name}"));
            }
        }
        parts
    }

    /// Returns true if the partition key of a command or query is the id of the user who sends it. `name` is `None`
    /// if the request names no function.
    pub fn is_keyed_by_user(&self, kind: PayloadKind, name: Option<&str>) -> bool {
        // The schema of all commands, or of all queries, may declare this key itself. It then holds for any name.
        if types::is_keyed_by_user(self.payload_schema(kind)) {
            return true;
        }
        let Some(name) = name else { return false };
        let function =
            self.operations_of(kind).into_iter().find(|function| function.has_name(name));
        function.is_some_and(|function| types::is_keyed_by_user(&function.variant.schema))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The schema of a module whose library lists no problems. `x-users` opens a function to users, and `x-visitors`
    /// makes it public. `x-key` and `x-user-key` declare a partition key.
    fn shop() -> Value {
        json!({
            "name": "shop", "version": "1.0.0", "response": true, "answer": true, "request": true,
            "command": { "oneOf": [
                { "const": "claim", "x-users": true },
                { "const": "redeem", "x-users": true, "x-user-key": true },
                { "const": "sweep" },
            ] },
            "query": { "oneOf": [
                { "const": "mine", "x-users": true },
                { "const": "catalog", "x-users": true, "x-visitors": true },
            ] },
            "messages": { "note": { "type": "string" }, "credit": { "type": "string", "x-key": [] } },
        })
    }

    fn parse(document: &Value) -> Schema {
        Schema::parse(document.to_string().as_bytes()).expect("it is a schema")
    }

    fn parts(document: &Value) -> Vec<String> {
        parse(document).partition_problems().into_iter().map(|problem| problem.part).collect()
    }

    #[test]
    fn problems_of_an_older_module_are_found_in_its_functions() {
        assert_eq!(parts(&shop()), ["command claim", "query mine", "message note"]);
    }

    #[test]
    fn list_of_the_library_leaves_out_what_the_author_has_confirmed() {
        let mut shop = shop();
        shop["unconfirmed"] = json!(["index users-by-email"]);
        assert_eq!(parts(&shop), ["index users-by-email"]);
    }

    #[test]
    fn user_is_a_key_that_must_not_change() {
        let mut document = shop();
        // `takes_a_place` is true if a module must know its partition, because it has a partition key or messages.
        // Remove the messages, so that the result depends only on the key.
        document["messages"] = json!({});
        let keyed = parse(&document);
        let redeem = &mut document["command"]["oneOf"][1];
        redeem["x-user-key"] = Value::Null;
        let keyless = parse(&document);

        assert!(keyed.is_keyed_by_user(PayloadKind::Command, Some("redeem")));
        assert!(!keyed.is_keyed_by_user(PayloadKind::Command, Some("claim")));
        assert!(keyed.takes_a_place());
        assert!(!keyless.takes_a_place());
        assert_eq!(keyed.key_changes(&keyless)[0].text, "no longer has the user's id as its key");
    }
}
