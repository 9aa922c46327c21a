;; A module for partitions.rs. It accepts any place and any key, so that the tests see where the clients have sent
;; their calls.
;;
;; It counts its commands, and answers each command and query with the count. The count is stored as one ASCII
;; digit, so it must stay below 10. Each new session gets a job.
;;
;; docs/internals/module-abi.md has the layout of the inputs and results. Each result starts at address 0, so a
;; function returns only the length: 1 for success, and 2 for success with the count.
(module
  (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
  (import "quorate" "emit" (func $emit (param i32 i32)))
  (memory (export "memory") 8 8)
  ;; The result: a zero byte for success, and the digit of the count.
  (data (i32.const 0) "\000")
  ;; The keys of the data.
  (data (i32.const 16) "quorate.place\00")
  (data (i32.const 32) "count\00")
  (data (i32.const 48) "argument\00")
  ;; A request with a job, for one session. The session's id replaces the dots at address 69.
  (data (i32.const 64) "\01\01\00\00\00................"
    "{\"quorate.jobs.mails\":{\"id\":1,\"key\":\"k\",\"attempt\":1,\"lease-seconds\":60,\"payload\":\"hi\"}}")
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))

  ;; Loads the count to address 1. Without a stored count, it is "0" (48).
  (func $count (export "quorate_query") (param i32 i32) (result i64)
    (i32.store8 (i32.const 1) (i32.const 48))
    (drop (call $get (i32.const 32) (i32.const 6) (i32.const 1) (i32.const 1)))
    (i64.const 2))

  (func (export "quorate_apply") (param $input i32) (param $length i32) (result i64)
    ;; Byte 53 of the input is its kind. Kind 2 is a new session, whose id is at offset 36: send it the job.
    (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 2))
      (then
        (memory.copy (i32.const 69) (i32.add (local.get $input) (i32.const 36)) (i32.const 16))
        (call $emit (i32.const 64) (i32.const 108))))
    ;; Kind 1 is a command. All other inputs just succeed.
    (if (i32.ne (i32.load8_u offset=53 (local.get $input)) (i32.const 1))
      (then (return (i64.const 1))))
    ;; The payload starts at offset 62. If it is {"quorate.place":PLACE}, store PLACE. The constant is "te.place".
    (if (i64.eq (i64.load offset=69 (local.get $input)) (i64.const 0x6563616c702e6574))
      (then
        (call $put (i32.const 16) (i32.const 14)
          (i32.add (local.get $input) (i32.const 79)) (i32.sub (local.get $length) (i32.const 80)))
        (return (i64.const 1))))
    ;; Any other command adds 1 to the count.
    (drop (call $count (i32.const 0) (i32.const 0)))
    (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.const 1)))
    (call $put (i32.const 32) (i32.const 6) (i32.const 1) (i32.const 1))
    (i64.const 2))

  ;; Stores its argument, if it has one.
  (func (export "quorate_init") (param $input i32) (param $length i32) (result i64)
    (if (i32.gt_u (local.get $length) (i32.const 62))
      (then
        (call $put (i32.const 48) (i32.const 9)
          (i32.add (local.get $input) (i32.const 62)) (i32.sub (local.get $length) (i32.const 62)))))
    (i64.const 1))

  ;; Fails if the count is "1" (49).
  (func (export "quorate_migrate") (param i32 i32) (result i64)
    (drop (call $count (i32.const 0) (i32.const 0)))
    (if (i32.eq (i32.load8_u (i32.const 1)) (i32.const 49)) (then unreachable))
    (i64.const 1))
  {SECTIONS})
