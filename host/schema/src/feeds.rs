//! Finds the queries that consumers can follow as feeds. `quorate_layout::feeds` describes their JSON.

use quorate_layout::feeds::AFTER;
use serde_json::Value;

use crate::{Error, Operation, Schema, Type};

impl Schema {
    /// Returns the type of an event together with its position, if this query returns the pages of a feed.
    pub fn feed_event(&self, query: &Operation<'_>) -> Option<Type> {
        self.feed_event_schema(query).map(crate::types::parse)
    }

    pub(crate) fn feed_event_schema(&self, query: &Operation<'_>) -> Option<&Value> {
        let page = &self.document["results"]["query"][query.name];
        page.pointer("/properties/events/items").filter(|_| page["x-feed"] == true)
    }

    /// Refuses a feed query that cannot take a position. Its consumers would get the first page again and again.
    ///
    /// # Errors
    /// [`Error::NoPosition`]
    pub fn check_feeds(&self) -> Result<(), Error> {
        for query in self.queries().iter().filter(|query| self.feed_event_schema(query).is_some()) {
            let fields =
                query.argument.and_then(|argument| self.fields(argument)).unwrap_or_default();
            if !fields.iter().any(|field| field.name == AFTER && !field.is_required) {
                return Err(Error::NoPosition(query.name.to_owned()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a schema whose query `prices` has these arguments, and returns pages of strings.
    fn market(arguments: &Value) -> Schema {
        let event = json!({ "type": "object", "properties": { "event": { "type": "string" } } });
        let events = json!({ "type": "array", "items": event });
        let page = json!({ "type": "object", "properties": { "events": events }, "x-feed": true });
        let prices = json!({ "type": "object", "properties": { "prices": arguments }, "required": ["prices"] });
        let schema = json!({
            "name": "market", "version": "1.0.0", "command": null, "response": null,
            "query": { "oneOf": [prices, { "const": "total" }] }, "answer": true, "request": null,
            "results": { "query": { "prices": page, "total": { "type": "integer" } } },
        });
        Schema::parse(schema.to_string().as_bytes()).expect("it is valid")
    }

    #[test]
    fn only_a_feed_query_has_events_and_a_path_to_follow_them() {
        let schema = market(&json!({ "type": "object", "properties": { "after": {} } }));
        assert!(schema.check_feeds().is_ok());
        let events: Vec<_> =
            schema.queries().iter().map(|query| schema.feed_event(query)).collect();
        assert!(matches!(&events[..], [Some(Type::Object(_)), None]));

        let paths = &schema.openapi()["paths"];
        let post = &paths["/v1/feed/prices"]["post"];
        assert_eq!(
            post["responses"]["200"]["content"]["text/event-stream"]["schema"]["type"],
            "string"
        );
        assert_eq!(post["parameters"][1]["name"], "Last-Event-ID");
        assert!(paths["/v1/feed/total"].is_null());
    }

    #[test]
    fn feed_query_needs_an_optional_position() {
        for arguments in [
            json!({ "type": "object", "properties": { "since": {} } }),
            json!({ "type": "object", "properties": { "after": {} }, "required": ["after"] }),
            json!({ "type": "string" }),
        ] {
            let checked = market(&arguments).check_feeds();
            assert!(matches!(checked, Err(Error::NoPosition(name)) if name == "prices"));
        }
    }
}
