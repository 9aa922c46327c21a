//! Decodes a call in one pass, with the quick codec. `call.rs` decodes it again if this gives up, and has the errors.

use super::{AnyValue, Field, Form, Function, ValueType};
use crate::codec::quick::{self, Reader};

pub(super) struct QuickCall {
    /// The index of the function.
    pub(super) index: usize,
    pub(super) arguments: Vec<AnyValue>,
}

#[inline(never)]
pub(super) fn read(json: &[u8], functions: &[Function]) -> Option<QuickCall> {
    let read_call = |reader: &mut Reader<'_>| CallReader { reader }.call(functions);
    quick::read_with(json, read_call).or_else(|| {
        // An argument that keeps its JSON must keep the blanks too.
        let read_compact =
            |reader: &mut Reader<'_>| read_call(reader).filter(|_| !reader.has_read_raw());
        quick::read_with(&quick::without_blanks(json)?, read_compact)
    })
}

struct CallReader<'a, 'de> {
    reader: &'a mut Reader<'de>,
}

impl<'de> CallReader<'_, 'de> {
    fn call(&mut self, functions: &[Function]) -> Option<QuickCall> {
        if let [Function { form: Form::Unnamed, parameters, .. }] = functions {
            let [only] = parameters else { return None };
            return Some(QuickCall { index: 0, arguments: vec![self.argument(&only.ty)?] });
        }
        self.expect(b"{")?;
        let name = self.name()?;
        let index = functions.iter().position(|function| function.has_name(name))?;
        let arguments = match &functions[index] {
            Function { form: Form::Fields, parameters, .. } => self.named_arguments(parameters)?,
            Function { parameters: [only], .. } => vec![self.argument(&only.ty)?],
            _ => return None,
        };
        self.expect(b"}")?;
        Some(QuickCall { index, arguments })
    }

    fn expect(&mut self, token: &[u8; 1]) -> Option<()> {
        if self.reader.take(token) { Some(()) } else { None }
    }

    /// Takes `"name":`.
    fn name(&mut self) -> Option<&'de str> {
        let name = self.reader.take_plain()?;
        self.expect(b":").map(|()| name)
    }

    fn named_arguments(&mut self, parameters: &[Field]) -> Option<Vec<AnyValue>> {
        let mut sent: Vec<Option<AnyValue>> = parameters.iter().map(|_| None).collect();
        self.expect(b"{")?;
        let mut is_first = true;
        while !self.reader.take(b"}") {
            if !std::mem::take(&mut is_first) {
                self.expect(b",")?;
            }
            let name = self.name()?;
            let index = parameters.iter().position(|parameter| parameter.has_name(name))?;
            let argument = self.named_argument(&parameters[index].ty)?;
            let is_duplicate = sent[index].replace(argument).is_some();
            if is_duplicate {
                return None;
            }
        }
        let mut arguments = Vec::with_capacity(parameters.len());
        for (argument, parameter) in sent.into_iter().zip(parameters) {
            arguments.push(argument.or_else(|| parameter.when_absent())?);
        }
        Some(arguments)
    }

    /// The `null` of a nested option is `Some(None)`.
    fn named_argument(&mut self, ty: &ValueType) -> Option<AnyValue> {
        if self.reader.rest().starts_with(b"n")
            && let Some(value) = (ty.some_null)()
        {
            return if self.reader.take(b"null") { Some(value) } else { None };
        }
        self.argument(ty)
    }

    fn argument(&mut self, ty: &ValueType) -> Option<AnyValue> {
        let before = self.reader.rest();
        let value = (ty.read)(self.reader)?;
        if self.reader.may_have_dropped_field() {
            let json = &before[..before.len() - self.reader.rest().len()];
            ty.check_whole(str::from_utf8(json).ok()?, &*value).ok()?;
        }
        Some(value)
    }
}
