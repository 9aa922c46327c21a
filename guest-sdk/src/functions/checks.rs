//! Finds the mistakes in a module's declarations that the compiler cannot see. `entry.rs` runs these checks.

use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::declaration::check_distinct;

/// Checks a module at each build, installation and deployment. Fails if two collections have the same name.
///
/// An `Option<Option<T>>` in an argument must be `None` for an absent field, and
/// `Some(None)` for `null`. By default, serde reads both as `None`. So this also fails if an argument is read that way.
pub(crate) fn check_module<M: Module>() -> Result<()> {
    check_distinct::<M>().map_err(Error::other)?;
    // The check for null needs much code. So it is only in native builds, which the simulator runs, and in the
    // extra build from which `quorate module build` takes the schema.
    #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
    if let Some(definition) = M::__DEFINITION {
        definition.commands.iter().chain(definition.queries).try_for_each(check_nulls)?;
    }
    Ok(())
}

/// Fails if an argument has an `Option<Option<T>>` in which serde would read null as absence.
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
fn check_nulls(function: &super::Function) -> Result<()> {
    for parameter in function.parameters {
        // The description of a type hides the fields behind `tag`, `untagged` and `flatten`. The second search finds
        // those by decoding sample values.
        let found = described_nested_option(parameter, function.form)
            .or_else(|| super::null_probes::field_that_loses_null(&parameter.ty));
        let Some(field) = found else { continue };
        let function = function.name;
        return Err(Error::other(format_args!(
            "`{field}` in the arguments of `{function}` has an Option<Option<..>>, and would read null as absence. \
             Make it a parameter, or a field with #[serde(default, skip_serializing_if = \"Option::is_none\", \
             deserialize_with = \"quorate_guest::present\")]"
        )));
    }
    Ok(())
}

/// Returns the name of a field whose type is an `Option<Option<T>>`. It searches the JSON that describes the
/// parameter's type (`store/migration/stored_type.rs`), in which such a type is `{"optional":{"optional":T}}`.
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
fn described_nested_option(parameter: &super::Field, form: super::Form) -> Option<String> {
    const OPTION: &str = r#"{"optional":"#;
    let whole = (parameter.ty.describe)();
    let mut description = whole.as_str();
    if form == super::Form::Fields {
        // If arguments are sent by name, the library reads the outermost option itself, and can tell null from absence.
        // So a parameter may be an `Option<Option<T>>`, and the search skips that option.
        description = description.strip_prefix(OPTION).unwrap_or(description);
    }
    let (before, _) = description.split_once(&OPTION.repeat(2))?;
    // A field is described as `[["name"],TYPE]`, so the last name before the type is its own.
    let field = match before.rsplit_once("[[\"") {
        Some((_, names)) => names.split('"').next().unwrap_or(names),
        None => parameter.name,
    };
    Some(field.to_owned())
}

/// Panics if `error` has a name, but is not a variant of the type in `#[module(error = ..)]`. The schema of `M` would
/// then lack an error that clients receive.
pub(crate) fn error_is_listed<M: Module>(error: &Error) {
    if let (Some(definition), Some(name)) = (M::__DEFINITION, error.name()) {
        let mut variants = definition.errors.iter();
        let is_listed =
            variants.any(|variant| variant.code == error.code() && variant.name == name);
        assert!(is_listed, "name the type of the error `{name}` in #[module(error = ..)]");
    }
}
