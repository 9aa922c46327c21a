//! The JSON of calls and their results (docs/reference/rust.md, "Commands and queries").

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
};
use crate::context::{Context, ReadContext};
use crate::module::Module;
use crate::{codec, place};

/// A command or query of `M`, with its arguments.
pub struct Call<M, const IS_QUERY: bool> {
    index: usize,
    arguments: Vec<AnyValue>,
    module: PhantomData<fn() -> M>,
}

impl<M: Module, const IS_QUERY: bool> Call<M, IS_QUERY> {
    const FUNCTIONS: &'static [Function] = match M::__DEFINITION {
        Some(definition) if IS_QUERY => definition.queries,
        Some(definition) => definition.commands,
        None => &[],
    };

    /// Creates a call of the function with this index in the table.
    pub fn new(index: usize, arguments: Vec<AnyValue>) -> Self {
        Self { index, arguments, module: PhantomData }
    }

    fn function(&self) -> &'static Function {
        &Self::FUNCTIONS[self.index]
    }

    fn key(&self) -> crate::Result<Option<String>> {
        let Some((index, path)) = self.function().key else { return Ok(None) };
        let json = self.function().parameters[index].ty.encode(&*self.arguments[index]);
        place::key_in(json.map_err(|error| codec::not_json(&error))?.get(), path).map(Some)
    }

    /// Returns the index of the function, the function, and its arguments.
    pub fn into_parts(self) -> (usize, &'static Function, Values) {
        (self.index, self.function(), Values::new(self.arguments))
    }

    /// Encodes the call. The function must return `T`.
    pub fn typed<T>(self) -> TypedCall<T> {
        let (payload, key) = match self.key() {
            Ok(key) => (self.payload(), key),
            Err(error) => (Err(error), None),
        };
        TypedCall::new(payload, key, &self.function().result)
    }

    /// Fails if the module would receive other arguments.
    fn payload(&self) -> crate::Result<Vec<u8>> {
        let json = codec::to_json(self)?;
        // Only options are compared: a module may refuse or tidy its arguments when it decodes them.
        let Ok(received) = codec::from_json::<Self>(&json) else { return Ok(json) };
        let arguments = self.arguments.iter().zip(&received.arguments);
        for (Field { name, ty, .. }, (sent, received)) in
            self.function().parameters.iter().zip(arguments)
        {
            let cause = match (ty.count_options)(&**received).cmp(&(ty.count_options)(&**sent)) {
                Ordering::Less => "a `Some` of `None`, `()` or null would arrive as `None`",
                Ordering::Greater if M::__IS_STRICT => {
                    "a `None` would arrive as `Some`: check `default` and `skip_serializing_if`"
                }
                _ => continue,
            };
            return Err(codec::not_json(&format_args!("{cause}, in the field `{name}`")));
        }
        Ok(json)
    }
}

impl<M: Module> Call<M, false> {
    /// Fails if the key of the command belongs to another partition.
    pub fn check_key(&self, cx: &mut Context<'_, M>) -> crate::Result<()> {
        if const { M::__MESSAGING.is_none() } {
            return Ok(());
        }
        // A command without a key may write what belongs to any key.
        let place = place::rely_on(cx)?;
        self.key()?.map_or(Ok(()), |key| place::check_key(place.as_ref(), &key))
    }
}

impl<M: Module> Call<M, true> {
    /// Fails if the key of the query belongs to another partition.
    pub fn check_key(&self, cx: &ReadContext<'_>) -> crate::Result<()> {
        if const { M::__MESSAGING.is_none() } {
            return Ok(());
        }
        self.key()?.map_or(Ok(()), |key| place::check_key(cx.place()?.as_ref(), &key))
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
        let arguments = FieldsJson { fields, values: &self.arguments, is_strict: M::__IS_STRICT };
        serialize(self.function(), &arguments, serializer)
    }
}

fn serialize<S: Serializer>(
    function: &Function,
    arguments: &FieldsJson<'_>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let content = match (function.form, arguments.fields, arguments.values) {
        (Form::Unnamed, [], _) => return serializer.serialize_unit(),
        (_, [], _) => return serializer.serialize_str(function.name),
        (Form::Transparent | Form::Unnamed, [only], [value]) => only.ty.encode(&**value),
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
        let (index, json) = match Self::FUNCTIONS {
            [Function { form: Form::Unnamed, parameters: [], .. }] => {
                <()>::deserialize(deserializer).map(|()| (0, Vec::new()))?
            }
            [Function { form: Form::Unnamed, .. }] => {
                (0, vec![Some(<&RawValue>::deserialize(deserializer)?)])
            }
            functions => deserializer.deserialize_any(CallVisitor(functions))?,
        };
        // Not in the visitor, where serde would add a position that does not belong to the value.
        let arguments = decode(&Self::FUNCTIONS[index], &json, M::__IS_STRICT);
        Ok(Self::new(index, arguments.map_err(de::Error::custom)?))
    }
}

/// The JSON of each parameter that the client has sent. The list may end early.
type ArgumentsJson<'de> = Vec<Option<&'de RawValue>>;

fn decode(
    function: &Function,
    json: &[Option<&RawValue>],
    is_strict: bool,
) -> Result<Vec<AnyValue>, String> {
    match (function.form, function.parameters, json) {
        (Form::Transparent | Form::Unnamed, [only], [Some(json)]) => {
            let decode = if is_strict { ValueType::decode_whole } else { ValueType::decode };
            Ok(vec![decode(&only.ty, json.get())?])
        }
        (_, parameters, _) => {
            let decode = if is_strict { decode_present } else { ValueType::decode };
            decode_fields(parameters, &|index| json.get(index).copied().flatten(), decode)
        }
    }
}

/// Decodes an argument that the client could have left out.
fn decode_present(ty: &ValueType, json: &str) -> Result<AnyValue, String> {
    if json == "null"
        && let Some(value) = (ty.some_null)()
    {
        return Ok(value);
    }
    ty.decode_whole(json)
}

/// Reads `"name"` or `{"name":content}`. Returns the index of the function.
struct CallVisitor(&'static [Function]);

impl CallVisitor {
    fn find(&self, name: &str) -> Result<usize, String> {
        let found = self.0.iter().position(|it| it.name == name || it.aliases.contains(&name));
        // The HTTP API looks for these words of serde.
        found.ok_or_else(|| {
            format!("unknown variant `{name}`, {}", Expected(self.0.iter().map(|it| it.name)))
        })
    }
}

impl<'de> Visitor<'de> for CallVisitor {
    type Value = (usize, ArgumentsJson<'de>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#""name" or {"name":{...}}"#)
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok((self.find(name).map_err(E::custom)?, Vec::new()))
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
        match object.next_key::<IgnoredAny>()? {
            Some(_) => Err(de::Error::invalid_length(2, &self)),
            None => Ok((index, json)),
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
            self.0.iter().position(|field| field.name == name).ok_or_else(|| {
                format!("unknown field `{name}`, {}", Expected(self.0.iter().map(|it| it.name)))
            })
        };
        let mut json = vec![None; self.0.len()];
        while let Some(index) = object.next_key_seed(NameVisitor(&find))? {
            if json[index].replace(object.next_value()?).is_some() {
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
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Reply(pub(super) Box<RawValue>);

// `Module` requires these two. The schema of a module comes from its `Definition`.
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
