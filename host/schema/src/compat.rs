//! Recognises facts by the wording of a message, where an older release has no field for them.

/// Returns true if a module has refused a payload because it does not know the variant's name. A
/// module gives only a sentence as its reason. These are serde's words, which the libraries of
/// release 0.1.3 also use.
pub(crate) fn is_unknown_variant(refusal: &str) -> bool {
    refusal.contains("unknown variant")
}
