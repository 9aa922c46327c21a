;; bad_modules.rs describes this module. The input has its time at offset 0, its tag at 53, and its payload at 62.
(module
  (import "quorate" "emit" (func $emit (param i32 i32)))
  (memory (export "memory") 2 2)
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 4096))

  ;; The effect at address 512 has the byte 2, the due time, the length of the key, and the key.
  (func $set_timer (param $number i32) (param $due i64)
    (i32.store8 (i32.const 512) (i32.const 2))
    (i64.store (i32.const 513) (local.get $due))
    (i32.store (i32.const 521) (i32.const 5))
    (i32.store8 (i32.const 525) (i32.const 116))
    (i32.store (i32.const 526) (local.get $number))
    (call $emit (i32.const 512) (i32.const 18)))

  (func $misbehave (MISTAKE))

  (func (export "quorate_apply") (param $input i32) (param i32) (result i64)
    (local $tag i32) (local $letter i32) (local $number i32)
    (local.set $tag (i32.load8_u offset=53 (local.get $input)))
    (if (i32.eq (local.get $tag) (i32.const 1))
      (then (local.set $letter (i32.load8_u offset=62 (local.get $input)))))
    (if (i32.or (i32.eq (local.get $tag) (i32.const 5)) (i32.eq (local.get $letter) (i32.const 98))) ;; b
      (then (call $misbehave)))
    (if (i32.eq (local.get $letter) (i32.const 116)) ;; t
      (then (loop $next
        (call $set_timer (local.get $number) (i64.load (local.get $input)))
        (local.set $number (i32.add (local.get $number) (i32.const 1)))
        (br_if $next (i32.lt_u (local.get $number) (i32.const 1000))))))
    ;; Success without a response: one zero byte at address 0.
    (i64.const 1))
  (@custom "quorate_manifest"
    "{\"name\":\"bad\",\"version\":\"VERSION\",\"abi\":1,\"state-version\":1,\"codec\":\"raw\"}"))
