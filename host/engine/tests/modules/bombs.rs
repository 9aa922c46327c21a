//! Small modules that would take the compiler gigabytes and hours.

use quorate_core::levels;
use quorate_engine::core_level;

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

#[test]
fn module_beyond_the_limits_of_older_nodes_needs_a_level() {
    let level = |imports: &str, body: &str| {
        let body = format!("{} {body}", apply_function("(i64.const 0)"));
        let code = assemble(&module_with(imports, "(memory (export \"memory\") 16 16)", &body));
        assert!(check(&code).is_ok());
        core_level(&code)
    };
    let stack = |bytes: u32| {
        format!("(global (mut i32) (i32.const {bytes})) (data (i32.const {bytes}) \"x\")")
    };
    let segments = |count: usize| "(data \"\")".repeat(count);
    for (within, beyond) in [
        (nested(256, 256), nested(257, 256)),
        (nested(256, 256).repeat(32), nested(256, 256).repeat(33)),
        (stack(262_144), stack(262_145)),
        (segments(10_000), segments(10_001)),
    ] {
        assert_eq!(level("", &within), levels::FIRST);
        assert_eq!(level("", &beyond), levels::LARGER_MODULES);
    }
    let import = "(import \"quorate\" \"discard_instance\" (func))";
    assert_eq!(level(import, ""), levels::DISCARDED_INSTANCES);
}
