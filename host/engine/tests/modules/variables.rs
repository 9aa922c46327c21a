//! At core level 11, an instance ends with a call that changes the memory which its module lists as variables.

use quorate_core::context::Isolation;
use quorate_core::module::Export;

use crate::common::{FUEL, instance, module, pair, response, with_isolation, writes};

/// Returns a module whose calls add 1 to the byte at the address 1, and respond with it. `list` has its variables.
fn counter(list: &[u32]) -> String {
    let bytes = list.iter().flat_map(|number| number.to_le_bytes());
    let list: String = bytes.map(|byte| format!("\\{byte:02x}")).collect();
    module(&format!(
        r#"(func (export "quorate_apply") (param i32 i32) (result i64)
             (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.const 1)))
             {})
           (data (i32.const 1) "\05\06\07")
           (@custom "quorate_variables" "{list}")"#,
        pair(0, 2)
    ))
}

fn is_discarded(list: &[u32], isolation: Isolation) -> bool {
    let mut context = with_isolation(writes(), isolation);
    let called = instance(&counter(list)).call(Export::Apply, b"", FUEL, &mut context).unwrap();
    assert_eq!(response(&called), [6]);
    called.discard_instance
}

#[test]
fn instance_ends_only_if_a_variable_has_changed() {
    assert!(is_discarded(&[2, 2, 1, 1], Isolation::ListedVariables));
    assert!(!is_discarded(&[2, 2, 0, 1], Isolation::ListedVariables));
    assert!(!is_discarded(&[], Isolation::ListedVariables));
}

#[test]
fn list_that_cannot_be_compared_ends_each_instance() {
    let too_many = [2, 1].repeat(4097);
    for list in [&[2, u32::MAX][..], &[65_536, 1], &[2], &too_many] {
        assert!(is_discarded(list, Isolation::ListedVariables), "{:?}", &list[..1]);
    }
}

#[test]
fn commands_of_a_lower_level_keep_their_variables() {
    assert!(!is_discarded(&[1, 1], Isolation::None));
}
