//! A profile divides exactly the fuel that a node counts.

use quorate_core::module::{CallResult, Export, ModuleLimits, Modules as _, Trap};
use quorate_engine::{Config, Engine, Profile, ProfileFrame};

use crate::common::{FUEL, apply_function, load, module, module_with, pair, run, writes};

fn profile(wat: &str) -> (CallResult, ProfileFrame) {
    let profile = Profile::default();
    let engine = Engine::new(Config::default()).unwrap().with_profile(profile.clone()).unwrap();
    let mut instance = engine.instantiate(load(&engine, wat), &ModuleLimits::default()).unwrap();
    let result = instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap();
    (result, profile.take())
}

fn names(frame: &ProfileFrame) -> Vec<&str> {
    frame.children.iter().map(|child| child.name.as_str()).collect()
}

#[test]
fn functions_add_up_to_the_fuel_on_a_node() {
    let import = r#"(import "quorate" "store_delete" (func $delete (param i32 i32)))"#;
    let body = format!(
        "(table 1 funcref) (elem (i32.const 0) $cheap)
         (func $cheap (drop (i32.const 1)))
         (func $count_down (param i32)
           (call $delete (i32.const 0) (i32.const 1))
           (if (local.get 0) (then (return (call $count_down (i32.sub (local.get 0) (i32.const 1)))))))
         {}",
        apply_function(&format!("(call $count_down (i32.const 9)) (call_indirect (i32.const 0)) {}", pair(0, 1)))
    );
    let wat = module_with(import, "(memory (export \"memory\") 1 1)", &body);
    let (result, root) = profile(&wat);
    let on_node = run(&wat);
    assert_eq!((&result.outcome, result.fuel), (&on_node.outcome, on_node.fuel));
    assert_eq!(root.fuel, on_node.fuel);

    let apply = &root.children[0];
    assert_eq!(names(apply), ["count_down", "cheap"]);
    // The recursion is one frame. Its ten deletions cost a thousand each, and a little for the call.
    assert_eq!(names(&apply.children[0]), ["quorate.store_delete"]);
    assert_eq!(apply.children[0].children[0].fuel / 100, 100);
}

#[test]
fn endless_recursion_has_a_profile() {
    let wat = module(&apply_function("(call $apply (i32.const 0) (i32.const 0))"));
    let (result, root) = profile(&wat);
    assert_eq!(result.outcome, Err(Trap::StackOverflow));
    assert_eq!(names(&root)[0], "apply");
    assert_eq!(root.fuel, result.fuel);
}
