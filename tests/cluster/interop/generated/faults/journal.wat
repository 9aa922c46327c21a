;; The module for world.js. It keeps a journal of the commands that have taken effect.
;;
;; Each command of a user appends `[USER,COMMAND],` to one stored value, and is returned as its own response. A
;; query returns that value between `[` and `null]`, which makes it a JSON array. docs/internals/module-abi.md has
;; the layout of inputs and results.
(module
  (@custom "quorate_manifest"
    "{\"name\":\"journal\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}")
  (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
  (memory (export "memory") 32 32)
  ;; The key `k` of the journal, and the pieces of JSON: `[` at 1, `,` at 2, `],` at 3, and `null]` at 5.
  (data (i32.const 0) "k[,],null]")
  ;; The result of a query begins here: a zero byte for success, and `[`. The journal follows at 65538.
  (data (i32.const 65536) "\00[")
  ;; The address after the journal in memory.
  (global $end (mut i32) (i32.const 0))

  ;; Loads the journal, which is empty if the key does not exist.
  (func $load
    (global.set $end (i32.wrap_i64 (call $get (i32.const 0) (i32.const 1) (i32.const 65538) (i32.const 1000000))))
    (if (i32.lt_s (global.get $end) (i32.const 0)) (then (global.set $end (i32.const 0))))
    (global.set $end (i32.add (global.get $end) (i32.const 65538))))

  ;; Appends bytes to the journal in memory.
  (func $append (param $start i32) (param $length i32)
    (memory.copy (global.get $end) (local.get $start) (local.get $length))
    (global.set $end (i32.add (global.get $end) (local.get $length))))

  ;; Returns a range of memory as a result: its start in the upper half, and its length in the lower.
  (func $pair (param $start i32) (param $end i32) (result i64)
    (i64.or
      (i64.shl (i64.extend_i32_u (local.get $start)) (i64.const 32))
      (i64.extend_i32_u (i32.sub (local.get $end) (local.get $start)))))

  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
  ;; Calls without a user just succeed.
  (func (export "quorate_apply") (param i32 i32) (result i64)
    (call $pair (i32.const 65536) (i32.const 65537)))

  (func (export "_quorate_user_command") (param i32) (param $length i32) (result i64)
    (local $command i32)
    (local $input_end i32)
    ;; The input is at 1024: a header of 62 bytes, the length of the user at 1086, the user at 1090, and the
    ;; command.
    (local.set $command (i32.add (i32.const 1090) (i32.load (i32.const 1086))))
    (local.set $input_end (i32.add (i32.const 1024) (local.get $length)))
    (call $load)
    (call $append (i32.const 1) (i32.const 1))
    (call $append (i32.const 1090) (i32.load (i32.const 1086)))
    (call $append (i32.const 2) (i32.const 1))
    (call $append (local.get $command) (i32.sub (local.get $input_end) (local.get $command)))
    (call $append (i32.const 3) (i32.const 2))
    (call $put (i32.const 0) (i32.const 1) (i32.const 65538) (i32.sub (global.get $end) (i32.const 65538)))
    ;; The response is the command, after a zero byte for success.
    (i32.store8 (i32.sub (local.get $command) (i32.const 1)) (i32.const 0))
    (call $pair (i32.sub (local.get $command) (i32.const 1)) (local.get $input_end)))

  (func (export "quorate_query") (param i32 i32) (result i64)
    (call $load)
    (call $append (i32.const 5) (i32.const 5))
    (call $pair (i32.const 65536) (global.get $end))))
