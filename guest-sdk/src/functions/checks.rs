//! Finds the mistakes in a module's declarations that the compiler cannot see.

use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::declaration::check_distinct;

/// Runs at each build, installation and deployment.
pub(crate) fn check_module<M: Module>() -> Result<()> {
    check_distinct::<M>().map_err(Error::other)?;
    // This needs much code, so only the simulator and the build for the schema have it.
    #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
    if let Some(definition) = M::__DEFINITION.filter(|_| M::__IS_STRICT) {
        definition.commands.iter().chain(definition.queries).try_for_each(check_nulls)?;
    }
    Ok(())
}

/// Fails if an argument has an `Option<Option<T>>` in which serde would read null as absence.
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
fn check_nulls(function: &super::Function) -> Result<()> {
    const OPTION: &str = r#"{"optional":"#;
    for parameter in function.parameters {
        let whole = (parameter.ty.describe)();
        // The library reads the outermost option of a named parameter itself.
        let inner = whole.strip_prefix(OPTION).filter(|_| function.form == super::Form::Fields);
        let Some((before, _)) = inner.unwrap_or(&whole).split_once(&OPTION.repeat(2)) else {
            continue;
        };
        let names = before.rsplit_once("[[\"").and_then(|(_, names)| names.split('"').next());
        let (function, field) = (function.name, names.unwrap_or(parameter.name));
        return Err(Error::other(format_args!(
            "`{field}` in the arguments of `{function}` has an Option<Option<..>>, and would read null as absence. \
             Make it a parameter, or a field with #[serde(default, skip_serializing_if = \"Option::is_none\", \
             deserialize_with = \"quorate_guest::present\")]"
        )));
    }
    Ok(())
}

/// Panics if `error` has a name that the schema of `M` would lack.
pub(crate) fn error_is_listed<M: Module>(error: &Error) {
    if let (Some(definition), Some(name)) = (M::__DEFINITION, error.name()) {
        let is_listed =
            definition.errors.iter().any(|it| it.code == error.code() && it.name == name);
        assert!(is_listed, "name the type of the error `{name}` in #[module(error = ..)]");
    }
}
