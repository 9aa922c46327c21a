//! Small modules that would take the compiler gigabytes and hours.

use crate::admission::rejected;
use crate::common::{apply_function, assemble, check, module, module_with};

/// Returns a function with nested loops. The innermost one changes all locals.
fn nested(locals: usize, loops: usize) -> String {
    let change = |n| format!("(local.set {n} (i64.add (local.get {n}) (i64.const 1)))");
    let changes: String = (0..locals).map(change).collect();
    format!(
        "(func (local {}) {} {changes} {})",
        "i64 ".repeat(locals),
        "loop ".repeat(loops),
        "i32.const 0 br_if 0 end ".repeat(loops)
    )
}

#[test]
fn locals_times_blocks_are_limited() {
    let with = |body: &str| module(&format!("{} {body}", apply_function("(i64.const 0)")));
    for (locals, loops) in [(513, 512), (8_192, 33), (33, 8_192)] {
        let wat = with(&nested(locals, loops));
        rejected(&wat, "module-limit", "locals times blocks in one function");
    }
    // Parameters of blocks and functions count, too.
    let values = "(param i32)".repeat(100);
    let taken = format!("(block {values} {})", "(drop)".repeat(100));
    let body = format!("unreachable {}", taken.repeat(2_622));
    rejected(&with(&format!("(func {body})")), "module-limit", "locals times blocks");
    let named = format!("(func $_ZN4bank5apply17h6edcd095b0d4b6b9E {body})");
    rejected(&with(&named), "module-limit", "split up `bank::apply`");
    let body = "(block)".repeat(2_622);
    rejected(&with(&format!("(func {values} {body})")), "module-limit", "locals times blocks");
    let many = nested(400, 640).repeat(33);
    rejected(&with(&many), "module-limit", "locals times blocks in all functions");
    assert!(check(&assemble(&with(&nested(512, 512)))).is_ok());
    // Imported functions have no body.
    let import = "(import \"quorate\" \"log\" (func (param i32 i32 i32)))";
    let body = format!("{} {}", apply_function("(i64.const 0)"), nested(512, 512));
    let wat = module_with(import, "(memory (export \"memory\") 1 1024)", &body);
    assert!(check(&assemble(&wat)).is_ok());
}
