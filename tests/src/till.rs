//! The module till, for tests of live queries and users. It keeps a number for each letter.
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
//! | `l` | | returns `[c]`, with 64 KiB of spaces |
//! | `z` | | returns the number of commands that `quorate_apply` has run |

/// Returns the code of the module. Without `for_users`, it is an older version without their exports.
pub fn till(for_users: bool) -> Vec<u8> {
    let exports = r#"(export "_quorate_user_command" (func $user_command))
        (export "_quorate_user_query" (func $user_query))"#;
    let source = include_str!("till.wat")
        .replace("{VERSION}", if for_users { "2" } else { "1" })
        .replace("{EXPORTS}", if for_users { exports } else { "" });
    wat::parse_str(source).expect("the module is well-formed")
}
