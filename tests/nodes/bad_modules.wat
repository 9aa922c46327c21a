;; bad_modules.rs describes this module. The input has its time at offset 0, its session at 36, its tag at 53, and its
;; payload, a JSON string, at 62. The key of a timer is at 74.
(module
  (import "quorate" "emit" (func $emit (param i32 i32)))
  (import "quorate" "log" (func $log (param i32 i32 i32)))
  (memory (export "memory") 2 2)
  (data (i32.const 16) "bad\00")
  (data (i32.const 32) "again\00")
  (data (i32.const 48) "sound\00")
  (data (i32.const 64) "\00background\00")
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 4096))

  ;; Sets timers that are due at once. The effect has the byte 2, the due time, the length of the key, and the key:
  ;; 12 bytes from `$name`, and a number.
  (func $set_timers (param $name i32) (param $count i32)
    (i32.store8 (i32.const 512) (i32.const 2))
    (i64.store (i32.const 513) (i64.load (i32.const 4096)))
    (i32.store (i32.const 521) (i32.const 16))
    (i64.store (i32.const 525) (i64.load (local.get $name)))
    (i32.store (i32.const 533) (i32.load offset=8 (local.get $name)))
    (loop $next
      (i32.store (i32.const 537) (local.get $count))
      (call $emit (i32.const 512) (i32.const 29))
      (br_if $next (local.tee $count (i32.sub (local.get $count) (i32.const 1))))))

  ;; The effect has the byte 1, the number of sessions, and the sender's session.
  (func $send_request
    (i32.store8 (i32.const 512) (i32.const 1))
    (i32.store (i32.const 513) (i32.const 1))
    (i64.store (i32.const 517) (i64.load offset=36 (i32.const 4096)))
    (i64.store (i32.const 525) (i64.load offset=44 (i32.const 4096)))
    (call $emit (i32.const 512) (i32.const 21)))

  (func $misbehave (local $left i32) MISTAKE)

  (func $command (param $letter i32)
    (if (i32.eq (local.get $letter) (i32.const 98)) (then (call $misbehave))) ;; b
    (if (i32.eq (local.get $letter) (i32.const 116)) (then (call $set_timers (i32.const 16) (i32.const 1000)))) ;; t
    (if (i32.eq (local.get $letter) (i32.const 115)) (then (call $set_timers (i32.const 48) (i32.const 1)))) ;; s
    (if (i32.eq (local.get $letter) (i32.const 119)) (then (call $set_timers (i32.const 64) (i32.const 50)))) ;; w
    (if (i32.eq (local.get $letter) (i32.const 114)) (then (call $send_request)))) ;; r

  (func (export "quorate_apply") (param $input i32) (param i32) (result i64)
    (local $tag i32)
    (local.set $tag (i32.load8_u offset=53 (local.get $input)))
    (if (i32.eq (local.get $tag) (i32.const 1))
      (then (call $command (i32.load8_u offset=63 (local.get $input)))))
    (if (i32.and
          (i32.eq (local.get $tag) (i32.const 5))
          (i32.ne (i32.load8_u offset=74 (local.get $input)) (i32.const 115)))
      (then (call $misbehave)))
    (if (i32.and (i32.ge_u (local.get $tag) (i32.const 2)) (i32.le_u (local.get $tag) (i32.const 4)))
      (then (call $misbehave)))
    ;; Success without a response: one zero byte at address 0.
    (i64.const 1))
  (@custom "quorate_schema"
    "{\"name\":\"bad\",\"version\":\"VERSION\",\"command\":{\"oneOf\":[{\"const\":\"b\"},{\"const\":\"c\"},{\"const\":\"r\"}]},"
    "\"response\":true,\"query\":{\"oneOf\":[{\"const\":\"c\"}]},\"answer\":true,\"request\":{\"type\":\"null\"}}")
  (@custom "quorate_manifest"
    "{\"name\":\"bad\",\"version\":\"VERSION\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}"))
