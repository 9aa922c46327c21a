;; A module for split.rs. It stores nothing, and says that it can be split. It answers each command and query with 0.
;;
;; host/core/src/split/calls.rs has the layout of the inputs and results. A function returns the address of its result
;; in the upper 32 bits, and the length in the lower ones.
(module
  (memory (export "memory") 8 8)
  ;; A zero byte for success, and the answer.
  (data (i32.const 0) "\000")
  ;; Success, and the description of a split: the byte 1, one prefix of 8 bytes whose keys are not copied, and no summed items.
  (data (i32.const 16) "\00\01\01\00\00\00\08\00\00\00quorate.\00\00\00\00")
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
  (func (export "quorate_init") (param i32 i32) (result i64) (i64.const 1))
  (func (export "quorate_query") (param i32 i32) (result i64) (i64.const 2))

  (func (export "quorate_apply") (param $input i32) (param i32) (result i64)
    ;; Byte 53 of the input is its kind. Kind 22 asks for the description of a split.
    (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 22))
      (then (return (i64.const 0x10_0000_0016))))
    ;; Kind 1 is a command. All other inputs just succeed.
    (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 1))
      (then (return (i64.const 2))))
    (i64.const 1))
  {SECTIONS})
