//! An instance ends with a call that changes the memory which its module lists as variables.

use quorate_core::context::CallContext;
use quorate_core::module::{Export, ModuleLimits};

use crate::common::{ENGINE, FUEL, instance, load, module, pair, response, writes};

/// Returns a module whose calls add 1 to the byte at the address 1, and respond with it. `list` has its variables.
fn counter(list: &[u32]) -> String {
    let bytes = list.iter().flat_map(|number| number.to_le_bytes());
    let list: String = bytes.map(|byte| format!("\\{byte:02x}")).collect();
    module(&format!(
        r#"(func (export "quorate_apply") (export "quorate_query") (param i32 i32) (result i64)
             (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.const 1)))
             {})
           (data (i32.const 1) "\05\06\07")
           (@custom "quorate_variables" "{list}")"#,
        pair(0, 2)
    ))
}

fn is_discarded(list: &[u32], mut context: CallContext) -> bool {
    let called = instance(&counter(list)).call(Export::Apply, b"", FUEL, &mut context).unwrap();
    assert_eq!(response(&called), [6]);
    called.discard_instance
}

#[test]
fn instance_ends_only_if_a_variable_has_changed() {
    assert!(is_discarded(&[2, 2, 1, 1], writes()));
    assert!(!is_discarded(&[2, 2, 0, 1], writes()));
    assert!(!is_discarded(&[], writes()));
}

#[test]
fn list_that_cannot_be_compared_ends_each_instance() {
    let too_many = [2, 1].repeat(4097);
    for list in [&[2, u32::MAX][..], &[65_536, 1], &[2], &too_many] {
        assert!(is_discarded(list, writes()), "{:?}", &list[..1]);
    }
}

#[test]
fn commands_of_a_lower_level_keep_their_variables() {
    let mut context = writes();
    context.set_resets_variables(false);
    assert!(!is_discarded(&[1, 1], context));
}

#[test]
fn query_does_not_see_the_variables_of_an_earlier_one() {
    let hash = load(&ENGINE, &counter(&[1, 1]));
    let mut runner = ENGINE.query_runner(hash, &ModuleLimits::default()).unwrap();
    for _ in 0..3 {
        let answered = runner.call(b"", &mut CallContext::default(), 1_000).unwrap();
        assert_eq!(response(&answered), [6]);
    }
}
