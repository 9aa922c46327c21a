//! [`Filter`]: conditions on the fields of a row, such as `status=open` or `lines.price>=100`.
//!
//! Each condition is first checked against the declared type of the rows, so that a misspelled field or variant is an
//! error instead of an empty result. `filter/path.rs` finds a field, and `filter/operand.rs` compares its value.

mod operand;
mod path;

use std::cmp::Ordering;

use quorate_core::state::Fault;
use quorate_schema::Type;
use serde_json::value::RawValue;

use self::operand::{Literal, Operand};
use self::path::FieldPath;
use crate::{Application, RowReader};

#[derive(Debug)]
pub(crate) struct Filter {
    /// The position of the collection in the module's description.
    position: usize,
    conditions: Vec<Condition>,
}

impl Filter {
    /// `text` has one condition on each line.
    pub(crate) fn new(application: &Application, name: &str, text: &str) -> Result<Self, String> {
        let mut declared = application.declarations().enumerate();
        let found = declared.find(|(_, table)| table.name == name && table.has_rows());
        let Some((position, table)) = found.filter(|(_, table)| table.codec == "json") else {
            return Err(format!(
                "a filter needs rows that are declared as JSON, and {name} has none"
            ));
        };
        let row_type = table.row_type_with_formats();
        let mut conditions = Vec::new();
        for line in text.split('\n') {
            let condition = Condition::new(&row_type, line);
            conditions.push(condition.map_err(|problem| format!("{line}: {problem}"))?);
        }
        Ok(Self { position, conditions })
    }

    /// Tells whether a row meets all conditions. Returns `None` if the module cannot read the row.
    ///
    /// The stored bytes would not do: they may have an older version, or lack a field that has a default.
    pub(crate) fn check(
        &self,
        stored: &[u8],
        reader: &mut RowReader<'_>,
    ) -> Result<Option<bool>, Fault> {
        // A batch would be a little faster, but could not pause after a row whose upgrade uses all its fuel.
        let Some(Ok(json)) = reader.values(self.position, &[stored])?.pop() else {
            return Ok(None);
        };
        let Ok(row) = serde_json::from_slice::<&RawValue>(&json) else { return Ok(None) };
        Ok(Some(self.conditions.iter().all(|condition| condition.holds_for(row))))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Operator {
    /// Each symbol comes before the shorter one with which it begins.
    const SYMBOLS: [(&str, Self); 6] = [
        ("!=", Self::NotEqual),
        ("<=", Self::AtMost),
        (">=", Self::AtLeast),
        ("=", Self::Equal),
        ("<", Self::Less),
        (">", Self::Greater),
    ];

    fn needs_order(self) -> bool {
        !matches!(self, Self::Equal | Self::NotEqual)
    }

    /// `!=` looks for an equal value too, and [`Condition::is_negated`] then inverts the result.
    fn looks_for(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal | Self::NotEqual => ordering.is_eq(),
            Self::Less => ordering.is_lt(),
            Self::AtMost => ordering.is_le(),
            Self::Greater => ordering.is_gt(),
            Self::AtLeast => ordering.is_ge(),
        }
    }
}

/// A condition as a person has written it.
struct WrittenCondition<'a> {
    path: &'a str,
    operator: Operator,
    value: Literal,
}

impl<'a> WrittenCondition<'a> {
    fn parse(text: &'a str) -> Result<Self, String> {
        let (path, rest) = text.split_at(text.find(['=', '!', '<', '>']).unwrap_or(text.len()));
        let path = path.trim();
        for (symbol, operator) in Operator::SYMBOLS {
            if let Some(value) = rest.strip_prefix(symbol)
                && !path.is_empty()
            {
                return Ok(Self { path, operator, value: Literal::parse(value.trim())? });
            }
        }
        Err("expected a field, one of = != < <= > >=, and a value".to_owned())
    }
}

#[derive(Debug)]
struct Condition {
    operator: Operator,
    /// A union has a comparison for each of its types that has the field.
    comparisons: Vec<Comparison>,
    /// True if the condition holds only if no comparison succeeds.
    is_negated: bool,
}

#[derive(Debug)]
struct Comparison {
    path: FieldPath,
    /// The possible meanings of the written value. The first that fits the field's JSON decides.
    operands: Vec<Operand>,
}

impl Condition {
    fn new(row_type: &Type, text: &str) -> Result<Self, String> {
        let WrittenCondition { path, operator, value } = WrittenCondition::parse(text)?;
        let fields = path::resolve(row_type, path)?;
        let is_null = value.is_null();
        if is_null && operator.needs_order() {
            return Err("null has no order, so use = or !=".to_owned());
        }
        let mut comparisons = Vec::new();
        let mut expected = Vec::new();
        for field in fields {
            for ty in path::element_types(field.ty) {
                if matches!(ty, Type::Enum(_)) && operator.needs_order() {
                    return Err("the variants of an enum have no order, so use = or !=".to_owned());
                }
                let operands = if is_null { vec![Operand::NotNull] } else { value.operands(ty) };
                if operands.is_empty() {
                    expected.extend(operand::expected(ty, path));
                } else {
                    comparisons.push(Comparison { path: field.path.clone(), operands });
                }
            }
        }
        if comparisons.is_empty() {
            expected.sort();
            expected.dedup();
            let expected =
                if expected.is_empty() { "null".to_owned() } else { expected.join(" or ") };
            return Err(format!("expected {expected}"));
        }
        // `=null` holds if the search for a value other than null fails.
        let is_negated = (operator == Operator::NotEqual) != is_null;
        Ok(Self { operator, comparisons, is_negated })
    }

    fn holds_for(&self, row: &RawValue) -> bool {
        let is_found = self.comparisons.iter().any(|Comparison { path, operands }| {
            path.any_value(row, &|value| {
                let ordering = operands.iter().find_map(|operand| operand.compare(value));
                ordering.is_some_and(|ordering| self.operator.looks_for(ordering))
            })
        });
        is_found != self.is_negated
    }
}

#[cfg(test)]
mod filter_test;
