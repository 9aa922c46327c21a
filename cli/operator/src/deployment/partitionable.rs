//! Decides whether a module can run on several partitions, and says why not.
//!
//! Some parts of a module change their meaning there. For example, a unique index is unique only within each partition.
//! The author *confirms* that this is intended by listing the part in `per_partition`.
//!
//! New projects have the setting *strict keys*, with which a new id belongs to the same partition as the command that
//! generates it. Such a module is refused if it has an unconfirmed part. A module without this setting may already run
//! on partitions, so it only gets warnings.

use quorate_schema::Schema;

use crate::{CliError, Result};

/// Fails unless a module with this schema can run in several partitions.
pub fn check_partitionable(schema: Option<&Schema>) -> Result<()> {
    let lacks_key = |problem: String| {
        CliError::input(problem)
            .hint("to name a partition key, see \"Write a module for partitions\" in the manual")
    };
    // Only a module with a partition key or with messages can learn which partition it is.
    let Some(schema) = schema.filter(|schema| schema.takes_a_place()) else {
        let problem = "the module has no key, message or outbox, so it cannot be a partition";
        return Err(lacks_key(problem.to_owned()));
    };
    // A message to the module's own service would reach the wrong partition, if its sender and its handler named
    // different partition keys.
    if let Some(name) = schema.misrouted_message() {
        let problem = format!("the outbox self/{name} must name the same key as its handler");
        return Err(lacks_key(problem));
    }
    let problems = schema.partition_problems();
    if problems.is_empty() || !schema.has_strict_keys() {
        return Ok(());
    }
    let mut text = "the module would change its meaning on partitions".to_owned();
    for problem in &problems {
        text += &format!("\n  {problem}");
    }
    Err(CliError::input(text).hint(
        "a function for users can have the user as its key: `key: \"cx.user.id\"`, or `key = sender` in Rust\n\
         an item that is a total can be summed: `owner: \"summed\"`, or `summed` in Rust\n\
         if a part is meant to work so, list it in `perPartition`, or `per_partition` in Rust",
    ))
}

/// Returns a line for each risk of a module that [`check_partitionable`] accepts.
pub fn partition_warnings(schema: &Schema) -> Vec<String> {
    // Such a module was accepted only without any problem.
    if schema.has_strict_keys() {
        return Vec::new();
    }
    let problems = schema.partition_problems();
    let mut warnings: Vec<String> = problems.iter().map(ToString::to_string).collect();
    // Libraries before 0.1.4 do not list the unconfirmed parts in the schema.
    if !schema.lists_partition_problems() {
        let text = "the module does not say if it has unique indexes, items or schedules, \
                    which work only within each partition";
        warnings.push(text.to_owned());
    }
    let text = "the module lacks strict keys, so its new ids would not survive a split \
                (see \"Strict keys\" in the manual)";
    warnings.push(text.to_owned());
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A module whose command `claim` is open to users (`x-users`) and has no partition key, so it needs a
    /// confirmation. The query has a partition key (`x-key`), without which the module could not be a partition at all.
    fn shop(has_strict_keys: bool) -> Schema {
        let document = json!({
            "name": "shop", "version": "1.0.0", "response": true, "answer": true, "request": true,
            "command": { "oneOf": [{ "const": "claim", "x-users": true }] },
            "query": { "type": "string", "x-key": [] },
            "strict-keys": has_strict_keys, "unconfirmed": ["command claim"],
        });
        Schema::parse(document.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn module_with_strict_keys_is_refused_for_an_unconfirmed_part() {
        let refusal = check_partitionable(Some(&shop(true))).unwrap_err();
        assert!(refusal.message().contains("\"command claim\""), "{}", refusal.message());
    }

    #[test]
    fn module_of_an_older_project_only_gets_warnings() {
        let shop = shop(false);
        check_partitionable(Some(&shop)).unwrap();
        assert!(partition_warnings(&shop)[0].contains("\"command claim\""));
    }
}
