//! A module in WebAssembly text that migrates in steps, for `migrations.rs` and `backups.rs`.
//!
//! The first byte of a command selects what it does. `gK` gets the value of the one-byte key K, `pKvalue` puts a value
//! there, and `t` followed by a time of 8 bytes sets a timer. A query consists of a key, and returns its value. For any
//! other event, such as the end of a session, the module stores the event's *tag*, the byte that says its kind, under
//! the id of its session.
//!
//! The steps of a migration are numbered from 0. Each step but the last returns a *cursor*, bytes that the host passes
//! to the next step. Step n writes two bytes under the key `0x80 + n`: n itself, and the cursor that it has received,
//! or [`NO_CURSOR`].

/// The options of [`step_module`].
#[derive(Debug, Clone, Copy)]
pub struct StepModule {
    pub version: u32,
    /// Number of steps of the migration from the previous version.
    pub steps: u32,
    /// Number of the step that traps.
    pub traps_at: Option<u32>,
    /// If true, the last step sets a timer that fires at once.
    pub sets_timer: bool,
}

/// Key of the first step.
pub const FIRST: u8 = 0x80;
/// The first step gets no cursor, and stores this instead.
pub const NO_CURSOR: u8 = b'-';
/// The cursor that each step passes to the next one.
pub const CURSOR: u8 = b'c';
/// A number that no step has.
const NO_STEP: i32 = -1;

/// Returns the module's manifest, escaped for a string in WebAssembly text.
fn escaped_manifest(version: u32, steps: u32) -> String {
    let previous = if version == 1 { String::new() } else { (version - 1).to_string() };
    let manifest = format!(
        "{{\"name\":\"steps\",\"version\":\"{version}.0.{steps}\",\"abi\":1,\
         \"state-version\":{version},\"migrates-from\":[{previous}],\"codec\":\"raw\"}}"
    );
    manifest.replace('"', "\\\"")
}

/// Returns the code of the module.
pub fn step_module(options: StepModule) -> Vec<u8> {
    let StepModule { version, steps, traps_at, sets_timer } = options;
    let manifest = escaped_manifest(version, steps);
    let traps_at = traps_at.map_or(NO_STEP, |step| i64::from(step) as i32);
    // The numbers in the text below (see `docs/internals/module-abi.md`):
    // - Offsets into the input: the session is at 36, the tag at 53, and the payload at 62. The tag is 1 for a command.
    // - Each step of a migration except the first has the tag 9, its number at offset 70, and its cursor at 78.
    // - 103 and 116 are the letters `g` and `t`.
    // - To set a timer, the module passes 14 bytes at address 512 to `emit`: the byte 2, which means "set a timer", the
    //   due time (8 bytes), the length of the key (4 bytes), and a key of one byte.
    // - The result is built at address 1024. Its first byte is 0 for success, or 2 to ask for another step.
    // - A step builds its key at address 1099, and its value at 1100.
    // - An export returns the address of its result in the high 32 bits, and the length in the low ones. So
    //   `0x40000000002` means two bytes at address 1024.
    let text = format!(
        r#"(module
  (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
  (import "quorate" "emit" (func $emit (param i32 i32)))
  (memory (export "memory") 8 8)
  (global $top (mut i32) (i32.const 4096))
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param $length i32) (result i32)
    (global.get $top)
    (global.set $top (i32.add (global.get $top) (local.get $length))))
  ;; Returns success with a response of this length at address 1025.
  (func $done (param $length i64) (result i64)
    (i32.store8 (i32.const 1024) (i32.const 0))
    (i64.or (i64.const 0x40000000000) (i64.add (local.get $length) (i64.const 1))))
  (func $found (param $key i32) (result i64)
    (local $length i64)
    (local.set $length
      (call $get (local.get $key) (i32.const 1) (i32.const 1025) (i32.const 1024)))
    (if (i64.lt_s (local.get $length) (i64.const 0)) (then (local.set $length (i64.const 0))))
    (call $done (local.get $length)))
  (func $timer (param $input i32) (result i64)
    (i32.store8 (i32.const 512) (i32.const 2))
    (i64.store (i32.const 513) (i64.load offset=63 (local.get $input)))
    (i32.store (i32.const 521) (i32.const 1))
    (i32.store8 (i32.const 525) (i32.const 116))
    (call $emit (i32.const 512) (i32.const 14))
    (call $done (i64.const 0)))
  (func (export "quorate_apply") (param $input i32) (param $length i32) (result i64)
    (local $what i32)
    (if (i32.ne (i32.load8_u offset=53 (local.get $input)) (i32.const 1))
      (then
        (call $put (i32.add (local.get $input) (i32.const 36)) (i32.const 16)
          (i32.add (local.get $input) (i32.const 53)) (i32.const 1))
        (return (call $done (i64.const 0)))))
    (local.set $what (i32.load8_u offset=62 (local.get $input)))
    (if (i32.eq (local.get $what) (i32.const 103))
      (then (return (call $found (i32.add (local.get $input) (i32.const 63))))))
    (if (i32.eq (local.get $what) (i32.const 116)) (then (return (call $timer (local.get $input)))))
    (call $put (i32.add (local.get $input) (i32.const 63)) (i32.const 1)
      (i32.add (local.get $input) (i32.const 64)) (i32.sub (local.get $length) (i32.const 64)))
    (call $done (i64.const 0)))
  (func (export "quorate_query") (param $input i32) (param $length i32) (result i64)
    (call $found (i32.add (local.get $input) (i32.const 62))))
  (func (export "quorate_migrate") (param $input i32) (param $length i32) (result i64)
    (local $number i32)
    (i32.store8 (i32.const 1101) (i32.const {NO_CURSOR}))
    (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 9))
      (then
        (local.set $number (i32.load offset=70 (local.get $input)))
        (i32.store8 (i32.const 1101) (i32.load8_u offset=78 (local.get $input)))))
    (if (i32.eq (local.get $number) (i32.const {traps_at})) (then unreachable))
    (i32.store8 (i32.const 1100) (local.get $number))
    (i32.store8 (i32.const 1099) (i32.add (local.get $number) (i32.const {FIRST})))
    (call $put (i32.const 1099) (i32.const 1) (i32.const 1100) (i32.const 2))
    (if (i32.eq (local.get $number) (i32.const {last}))
      (then
        (if (i32.const {sets_timer})
          (then
            (i32.store8 (i32.const 512) (i32.const 2))
            (i64.store (i32.const 513) (i64.const 1))
            (i32.store (i32.const 521) (i32.const 1))
            (call $emit (i32.const 512) (i32.const 14))))
        (return (call $done (i64.const 0)))))
    ;; Asks for another step.
    (i32.store8 (i32.const 1024) (i32.const 2))
    (i32.store8 (i32.const 1025) (i32.const {CURSOR}))
    (i64.const 0x40000000002))
  (@custom "quorate_manifest" "{manifest}"))"#,
        last = steps.saturating_sub(1),
        sets_timer = u8::from(sets_timer),
    );
    wat::parse_str(text).unwrap()
}
