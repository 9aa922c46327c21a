//! `till`, a small module in WebAssembly text for tests of live queries and users. It keeps a number for each letter.
//!
//! A payload is a JSON string, of which only the first letter counts. So `/v1/call/c` adds 1 to the number `c` and
//! returns it, and `/v1/query/c` reads it. Some letters are special:
//!
//! | letter | command | query |
//! |---|---|---|
//! | `t` | moves 1 from `a` to `b` | |
//! | `f` | returns the error `FORBIDDEN` | the same |
//! | `p` | traps | the same |
//! | `w` | returns the user | the same |
//! | `s` | | never ends |
//! | `V` | | returns the number `c`, and is slow while that is 0 |
//! | `l` | | returns the number `c` in an array, padded with spaces to 64 KiB |
//! | `z` | | returns the number of commands that `quorate_apply` has run |

use serde_json::json;

/// The largest size of the answer to the query `l`.
const LONG_BYTES_MAX: usize = 64 << 10;
/// The address in the memory of the module at which that answer ends.
const LONG_END: usize = 128 << 10;

/// The exports through which users, who send a login token, reach the module.
const USER_EXPORTS: &str = r#"(export "_quorate_user_command" (func $user_command))
    (export "_quorate_user_query" (func $user_query))"#;

/// Returns the code of the module. Without `for_users`, it is an older version without their exports.
pub fn till(for_users: bool) -> Vec<u8> {
    if for_users {
        build("2", USER_EXPORTS, LONG_BYTES_MAX)
    } else {
        build("1", "", LONG_BYTES_MAX)
    }
}

/// Returns a version whose schema opens all commands and queries to users, and the queries `c`, `l`, `p` and `w`
/// to visitors, who have not signed in. The answer to `l` has `long_bytes`, at most 64 KiB.
pub fn public_till(long_bytes: usize) -> Vec<u8> {
    till_with_schema(&["c", "d", "l", "p", "w"], long_bytes)
}

/// Like [`public_till`], but the schema has these letters.
pub fn till_with_schema(letters: &[&str], long_bytes: usize) -> Vec<u8> {
    // `d` is the one ordinary letter in the schema that is closed to visitors.
    let call = |name: &str| json!({"const": name, "x-users": true, "x-visitors": name != "d"});
    let calls = json!({"oneOf": Vec::from_iter(letters.iter().copied().map(call))});
    let schema = json!({
        "name": "till", "version": "3.0.0", "command": calls, "response": true, "query": calls,
        "answer": true, "request": {"type": "null"},
    });
    let section = format!("(@custom \"quorate_schema\" {:?})", schema.to_string());
    build("3", &format!("{USER_EXPORTS}\n{section}"), long_bytes)
}

/// Fills the placeholders of `till.wat`, and compiles it.
fn build(version: &str, exports: &str, long_bytes: usize) -> Vec<u8> {
    let source = include_str!("till.wat")
        .replace("{VERSION}", version)
        .replace("{EXPORTS}", exports)
        .replace("{LONG_START}", &(LONG_END - long_bytes).to_string())
        .replace("{LONG_BYTES}", &long_bytes.to_string());
    wat::parse_str(source).expect("the module is well-formed")
}
