//! Encodes and decodes the commands and queries of a `#[module]` (docs/reference/rust.md, "Commands and queries").
//!
//! Take the command `fn book(cx, room: u32)`. The macro lists it in a table of [`Function`]s. A [`Call`] of `book` is
//! its index in this table, with the room as a type-erased argument. The [`Form`] of the function decides the JSON:
//!
//! | form | with the room 7 | if the function had no parameters |
//! |---|---|---|
//! | `Fields` | `{"book":{"room":7}}` | `"book"` |
//! | `Transparent` | `{"book":7}` | `"book"` |
//! | `Unnamed` | `7` | `null` |
//!
//! If the rooms are spread over several clusters (partitions), the room is the call's *partition key*. Its hash selects
//! the partition, and `check_key` refuses the call in all others.
//!
//! An unknown field is refused at any depth. An argument that is `null` differs from one that is left out.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, Visitor};
use serde::ser::{Error as _, SerializeMap};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::value::Expected;
use super::{
    AnyValue, Field, FieldsJson, Form, Function, TypedCall, ValueType, Values, decode_fields,
    quick_call,
};
use crate::context::{Context, ReadContext};
use crate::module::Module;
use crate::split::forwards;
use crate::user::{Sender, User};
use crate::{codec, ids, place};

/// A command or query of `M`, with its arguments.
pub struct Call<M, const IS_QUERY: bool> {
    index: usize,
    arguments: Vec<AnyValue>,
    module: PhantomData<fn() -> M>,
}

impl<M: Module, const IS_QUERY: bool> Call<M, IS_QUERY> {
    /// The table of the commands, or of the queries. It is empty for a module that `#[module]` has not generated.
    const FUNCTIONS: &'static [Function] = match M::__DEFINITION {
        Some(definition) if IS_QUERY => definition.queries,
        Some(definition) => definition.commands,
        None => &[],
    };

    /// Creates a call of the function with this index in the table.
    pub fn new(index: usize, arguments: Vec<AnyValue>) -> Self {
        Self { index, arguments, module: PhantomData }
    }

    /// Decodes a call in one pass. `None` leaves it to `Deserialize`, which knows all forms and has the errors.
    pub(crate) fn read_quickly(json: &[u8]) -> Option<Self> {
        let call = quick_call::read(json, Self::FUNCTIONS)?;
        Some(Self::new(call.index, call.arguments))
    }

    fn function(&self) -> &'static Function {
        &Self::FUNCTIONS[self.index]
    }

    /// Returns the partition key of a call that the module has received: an argument, or the id of the signed-in user.
    /// Fails if the function needs the user's id, and the call does not come from a user.
    fn received_key(&self, user: Option<&User>) -> crate::Result<Option<String>> {
        if !self.function().is_keyed_by_user {
            return self.key();
        }
        let sender = user.map_or(Sender::Client, Sender::User);
        Ok(Some(sender.require_user()?.id().to_owned()))
    }

    /// Returns the partition key in the arguments, if the function has one there.
    fn key(&self) -> crate::Result<Option<String>> {
        let Some((index, path)) = self.function().key else { return Ok(None) };
        let ty = &self.function().parameters[index].ty;
        let json = ty.encode(&*self.arguments[index]).map_err(|error| codec::not_json(&error))?;
        place::key_in(&json, path).map(Some)
    }

    /// Returns the index of the function, the function, and its arguments.
    pub fn into_parts(self) -> (usize, &'static Function, Values) {
        (self.index, self.function(), Values::new(self.arguments))
    }

    /// Encodes the call for a client or a test, with its partition key. The function must return `T`.
    pub fn typed<T>(self) -> TypedCall<T> {
        let function = self.function();
        match self.key() {
            Ok(key) => TypedCall::new(self.payload(), key, function),
            Err(error) => TypedCall::new(Err(error), None, function),
        }
    }

    /// Encodes the call. Fails if an `Option` in the arguments would arrive changed.
    fn payload(&self) -> crate::Result<Vec<u8>> {
        let json = codec::to_json(self)?;
        // JSON can lose a `Some`: it writes `Some(None)` as null. So decode the call as the module will. Compare only
        // the number of `Some`s, because a module may normalise its arguments. If they cannot be decoded, send them
        // anyway, and let the module report that.
        let Ok(received) = codec::from_json::<Self>(&json) else { return Ok(json) };
        let parameters = self.function().parameters;
        let arguments = self.arguments.iter().zip(&received.arguments);
        for (Field { name, ty, .. }, (sent, received)) in parameters.iter().zip(arguments) {
            let options_received = (ty.count_options)(&**received);
            let options_sent = (ty.count_options)(&**sent);
            let cause = match options_received.cmp(&options_sent) {
                Ordering::Less => "a `Some` of `None`, `()` or null would arrive as `None`",
                Ordering::Greater => {
                    "a `None` would arrive as `Some`: check `default` and `skip_serializing_if`"
                }
                Ordering::Equal => continue,
            };
            return Err(codec::not_json(&format_args!("{cause}, in the field `{name}`")));
        }
        Ok(json)
    }
}

/// Commands.
impl<M: Module> Call<M, false> {
    /// Fails if the key of the command belongs to another partition. Otherwise stores the key's hash in `cx`, so that
    /// the ids which the command generates belong to the same partition as its key (`ids.rs`).
    pub fn check_key(&self, cx: &mut Context<'_, M>, user: Option<&User>) -> crate::Result<()> {
        // A module without partition keys and messages has no `__MESSAGING`, and nothing to check.
        if const { M::__MESSAGING.is_none() } {
            return Ok(());
        }
        // Read which partition this cluster is, such as 2 of 4. If it is none, the command may store data for any key.
        // `rely_on` then records that the cluster can no longer become one of several partitions.
        let place = place::rely_on(cx)?;
        let Some(key) = self.received_key(user)? else { return Ok(()) };
        // Fail if the key belongs to another partition. Usually the key's own hash decides that. But if the key is the
        // id of a row (`id_of` names its collection), a split may have stored a different hash that leads to this row.
        let hash = forwards::own_hash_of(cx, place.as_ref(), &key, self.function().id_of)?;
        ids::set_key(cx, Some(hash));
        Ok(())
    }
}

/// Queries.
impl<M: Module> Call<M, true> {
    /// Fails if the key of the query belongs to another partition.
    pub fn check_key(&self, cx: &ReadContext<'_>, user: Option<&User>) -> crate::Result<()> {
        if const { M::__MESSAGING.is_none() } {
            return Ok(());
        }
        let Some(key) = self.received_key(user)? else { return Ok(()) };
        forwards::own_hash_of(cx, cx.place()?.as_ref(), &key, self.function().id_of).map(drop)
    }
}

impl<M: Module, const IS_QUERY: bool> fmt::Debug for Call<M, IS_QUERY> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Call").field(&self.function().name).finish()
    }
}

impl<M: Module, const IS_QUERY: bool> Serialize for Call<M, IS_QUERY> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = self.function().parameters;
        let arguments = FieldsJson { fields, values: &self.arguments, omits_nested_none: true };
        serialize(self.function(), &arguments, serializer)
    }
}

/// Writes a call in the form of its function.
fn serialize<S: Serializer>(
    function: &Function,
    arguments: &FieldsJson<'_>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if arguments.fields.is_empty() {
        return match function.form {
            Form::Unnamed => serializer.serialize_unit(),
            Form::Fields | Form::Transparent => serializer.serialize_str(function.name),
        };
    }
    let content = match (function.form, arguments.fields, arguments.values) {
        (Form::Transparent | Form::Unnamed, [only], [value]) => only.ty.encode_raw(&**value),
        _ => serde_json::value::to_raw_value(arguments),
    };
    let content = content.map_err(S::Error::custom)?;
    if function.form == Form::Unnamed {
        return content.serialize(serializer);
    }
    let mut object = serializer.serialize_map(Some(1))?;
    object.serialize_entry(function.name, &content)?;
    object.end()
}

impl<'de, M: Module, const IS_QUERY: bool> Deserialize<'de> for Call<M, IS_QUERY> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // An unnamed function is the only one of its kind, so the JSON is just its argument.
        let RawCall { index, json } = match Self::FUNCTIONS {
            [Function { form: Form::Unnamed, parameters: [], .. }] => {
                <()>::deserialize(deserializer)?;
                RawCall { index: 0, json: Vec::new() }
            }
            [Function { form: Form::Unnamed, .. }] => {
                let argument = <&RawValue>::deserialize(deserializer)?;
                RawCall { index: 0, json: vec![Some(argument)] }
            }
            functions => deserializer.deserialize_any(CallVisitor(functions))?,
        };
        // Decode the arguments outside of the visitor. Inside it, serde would add a misleading position to an error.
        let arguments = decode(&Self::FUNCTIONS[index], &json);
        Ok(Self::new(index, arguments.map_err(de::Error::custom)?))
    }
}

/// A call whose arguments are not decoded yet.
struct RawCall<'de> {
    /// The index of the function.
    index: usize,
    json: ArgumentsJson<'de>,
}

/// The JSON of each parameter, in their order. A parameter that the client has left out is `None`, or beyond the end.
type ArgumentsJson<'de> = Vec<Option<&'de RawValue>>;

/// Decodes the arguments of a call. Refuses unknown fields inside them.
fn decode(function: &Function, json: &[Option<&RawValue>]) -> Result<Vec<AnyValue>, String> {
    match (function.form, function.parameters, json) {
        (Form::Transparent | Form::Unnamed, [only], [Some(argument)]) => {
            Ok(vec![only.ty.decode_whole(argument.get())?])
        }
        (_, parameters, _) => {
            decode_fields(parameters, &|index| json.get(index).copied().flatten(), decode_present)
        }
    }
}

/// Decodes a named argument. The client could have left it out, so an explicit `null` means
/// something else: for an `Option<Option<T>>`, it is `Some(None)`.
fn decode_present(ty: &ValueType, json: &str) -> Result<AnyValue, String> {
    if json == "null"
        && let Some(value) = (ty.some_null)()
    {
        return Ok(value);
    }
    ty.decode_whole(json)
}

/// Reads `"name"` or `{"name":content}`, where the name is that of one of these functions.
struct CallVisitor(&'static [Function]);

impl CallVisitor {
    /// Returns the index of the function with this name or alias.
    fn find(&self, name: &str) -> Result<usize, String> {
        self.0.iter().position(|function| function.has_name(name)).ok_or_else(|| {
            let names = self.0.iter().map(|function| function.name);
            // Keep the wording of serde's own error. The HTTP API recognises an unknown function by "unknown variant".
            format!("unknown variant `{name}`, {}", Expected(names))
        })
    }
}

impl<'de> Visitor<'de> for CallVisitor {
    type Value = RawCall<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#""name" or {"name":{...}}"#)
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Self::Value, E> {
        let index = self.find(name).map_err(E::custom)?;
        Ok(RawCall { index, json: Vec::new() })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let Some(index) = object.next_key_seed(NameVisitor(&|name| self.find(name)))? else {
            return Err(de::Error::invalid_length(0, &self));
        };
        let function = &self.0[index];
        let json = match function.form {
            Form::Fields => object.next_value_seed(FieldsVisitor(function.parameters))?,
            Form::Transparent | Form::Unnamed => vec![Some(object.next_value()?)],
        };
        // The object must have exactly one key.
        match object.next_key::<IgnoredAny>()? {
            Some(_) => Err(de::Error::invalid_length(2, &self)),
            None => Ok(RawCall { index, json }),
        }
    }
}

/// Reads an object with some of these fields, or `null`.
struct FieldsVisitor(&'static [Field]);

impl<'de> DeserializeSeed<'de> for FieldsVisitor {
    type Value = ArgumentsJson<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = ArgumentsJson<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the arguments")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let find = |name: &str| {
            self.0.iter().position(|field| field.has_name(name)).ok_or_else(|| {
                let names = self.0.iter().map(|field| field.name);
                format!("unknown field `{name}`, {}", Expected(names))
            })
        };
        let mut json = vec![None; self.0.len()];
        while let Some(index) = object.next_key_seed(NameVisitor(&find))? {
            let earlier = json[index].replace(object.next_value()?);
            if earlier.is_some() {
                return Err(de::Error::duplicate_field(self.0[index].name));
            }
        }
        Ok(json)
    }
}

/// Reads a key of an object, and looks up its index.
struct NameVisitor<'a>(&'a dyn Fn(&str) -> Result<usize, String>);

impl<'de> DeserializeSeed<'de> for NameVisitor<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for NameVisitor<'_> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<usize, E> {
        self.0(name).map_err(E::custom)
    }
}

/// The result of a function, as JSON.
#[derive(Debug)]
pub struct Reply(pub(crate) Vec<u8>);

impl Reply {
    /// Checks the syntax of `json`. `None` leaves it to `Deserialize`.
    pub(crate) fn read_quickly(json: &[u8]) -> Option<Self> {
        let mut json = codec::quick::with_room(json);
        let IgnoredAny = codec::quick::read(&mut json)?;
        Some(Self(json))
    }
}

impl Serialize for Reply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::from_slice::<&RawValue>(&self.0)
            .map_err(S::Error::custom)?
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Reply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Box::<RawValue>::deserialize(deserializer).map(|json| Self(json.get().into()))
    }
}

// `Module` requires these two implementations, but the real schema comes from the `Definition`. `true` accepts any
// JSON.
impl JsonSchema for Reply {
    fn schema_name() -> Cow<'static, str> {
        "Reply".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        true.into()
    }
}

impl<M, const IS_QUERY: bool> JsonSchema for Call<M, IS_QUERY> {
    fn schema_name() -> Cow<'static, str> {
        "Call".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        true.into()
    }
}
