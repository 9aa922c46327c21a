//! The methods of all types that implement `Caller`. A test compares this list with their sources.
//!
//! Each new method can hide a function of an existing module. So prefer a wrapper, such as the client's `StaleQueries`.

/// The index is the number of arguments after `self`.
const NAMES: &[&str] = &[
    "as_operator as_visitor close connect disconnect events failed_hooks fuel inner into_machine logged \
     machine partitions pending requests session session_deadline session_id sessions state time topology \
     wait_until_connected watch_topology",
    "accept_change advance as_user by call call_again call_bytes call_bytes_again close disconnect expire \
     for_key has_session outcome query query_bytes query_stale_bytes reconnect requests requests_bytes \
     run_script session set_limits try_session upgrade upgrade_to with_call_timeout",
    "acknowledge call call_as call_bytes end payload_from_json payload_to_json query_as query_bytes \
     upgrade_to_code work_on",
    "send_bytes",
];

pub(crate) fn is_library_method(name: &str, argument_count: usize) -> bool {
    NAMES.get(argument_count).is_some_and(|names| names.split(' ').any(|known| known == name))
}
