//! Recognises a function without a name in a backtrace. The released formats have only a text for that.

/// Returns true for a function of a backtrace that has only a number, such as `function 17`. The released format of the
/// admin API has no field for that.
pub(crate) fn is_unnamed_function(function: &str) -> bool {
    function.starts_with("function ")
}

/// Like [`is_unnamed_function`], for the detail of a trap in the simulator: `in function 17, called by function 4`. Its
/// public struct cannot gain a field.
pub(crate) fn is_unnamed_backtrace(detail: &str) -> bool {
    detail.strip_prefix("in ").is_some_and(is_unnamed_function)
}
