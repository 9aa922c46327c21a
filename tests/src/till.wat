;; till.rs describes this module.
(module
  (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
  (memory (export "memory") 8 8)
  (data (i32.const 256) "\01\0c\00\ff\ffnot for you")
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 262144))

  (func $pair (param $start i32) (param $length i32) (result i64)
    (i64.or
      (i64.shl (i64.extend_i32_u (local.get $start)) (i64.const 32))
      (i64.extend_i32_u (local.get $length))))
  ;; Returns success with these bytes, and overwrites the byte before them.
  (func $success (param $start i32) (param $length i32) (result i64)
    (i32.store8 (i32.sub (local.get $start) (i32.const 1)) (i32.const 0))
    (call $pair (i32.sub (local.get $start) (i32.const 1)) (i32.add (local.get $length) (i32.const 1))))
  ;; Writes a number that ends before $at, and returns its start.
  (func $digits (param $number i32) (param $at i32) (result i32)
    (local $rest i32)
    (local.set $rest
      (select (i32.sub (i32.const 0) (local.get $number)) (local.get $number)
        (i32.lt_s (local.get $number) (i32.const 0))))
    (loop $next
      (local.set $at (i32.sub (local.get $at) (i32.const 1)))
      (i32.store8 (local.get $at) (i32.add (i32.const 48) (i32.rem_u (local.get $rest) (i32.const 10))))
      (br_if $next (local.tee $rest (i32.div_u (local.get $rest) (i32.const 10)))))
    (if (i32.lt_s (local.get $number) (i32.const 0))
      (then
        (local.set $at (i32.sub (local.get $at) (i32.const 1)))
        (i32.store8 (local.get $at) (i32.const 45))))
    (local.get $at))
  (func $number (param $number i32) (result i64)
    (local $start i32)
    (local.set $start (call $digits (local.get $number) (i32.const 128)))
    (call $success (local.get $start) (i32.sub (i32.const 128) (local.get $start))))

  ;; The key is at address 16, and the value at 20.
  (func $read (param $letter i32) (result i32)
    (i32.store8 (i32.const 16) (local.get $letter))
    (i32.store (i32.const 20) (i32.const 0))
    (drop (call $get (i32.const 16) (i32.const 1) (i32.const 20) (i32.const 4)))
    (i32.load (i32.const 20)))
  (func $add (param $letter i32) (param $amount i32) (result i32)
    (i32.store (i32.const 20) (i32.add (call $read (local.get $letter)) (local.get $amount)))
    (call $put (i32.const 16) (i32.const 1) (i32.const 20) (i32.const 4))
    (i32.load (i32.const 20)))

  (func $command (param $letter i32) (result i64)
    (if (i32.eq (local.get $letter) (i32.const 102)) ;; f
      (then (return (call $pair (i32.const 256) (i32.const 16)))))
    (if (i32.eq (local.get $letter) (i32.const 112)) (then unreachable)) ;; p
    (if (i32.eq (local.get $letter) (i32.const 116)) ;; t
      (then
        (drop (call $add (i32.const 97) (i32.const -1)))
        (local.set $letter (i32.const 98))))
    (call $number (call $add (local.get $letter) (i32.const 1))))
  (func $read_slowly (result i64)
    (local $left i32)
    (local.set $left (select (i32.const 1) (i32.const 150000000) (call $read (i32.const 99))))
    (loop $wait (br_if $wait (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
    (call $number (call $read (i32.const 99))))
  (func $query (param $letter i32) (result i64)
    (if (i32.eq (local.get $letter) (i32.const 102)) ;; f
      (then (return (call $pair (i32.const 256) (i32.const 16)))))
    (if (i32.eq (local.get $letter) (i32.const 112)) (then unreachable)) ;; p
    (if (i32.eq (local.get $letter) (i32.const 86)) (then (return (call $read_slowly)))) ;; V
    (loop $ever (br_if $ever (i32.eq (local.get $letter) (i32.const 115)))) ;; s
    (if (i32.eq (local.get $letter) (i32.const 108)) ;; l
      (then
        (memory.fill (i32.const {LONG_START}) (i32.const 32) (i32.const {LONG_BYTES}))
        (i32.store8 (i32.const {LONG_START}) (i32.const 91))
        (drop (call $digits (call $read (i32.const 99)) (i32.const 131071)))
        (i32.store8 (i32.const 131071) (i32.const 93))
        (return (call $success (i32.const {LONG_START}) (i32.const {LONG_BYTES})))))
    (call $number (call $read (local.get $letter))))

  (func (export "quorate_apply") (param $input i32) (param i32) (result i64)
    (if (i32.ne (i32.load8_u offset=53 (local.get $input)) (i32.const 1))
      (then (return (call $number (i32.const 0)))))
    (drop (call $add (i32.const 122) (i32.const 1)))
    (call $command (i32.load8_u offset=63 (local.get $input))))
  (func (export "quorate_query") (param $input i32) (param i32) (result i64)
    (call $query (i32.load8_u offset=63 (local.get $input))))

  (func $letter_of_user (param $input i32) (result i32)
    (i32.load8_u offset=67 (i32.add (local.get $input) (i32.load offset=62 (local.get $input)))))
  (func $user (param $input i32) (result i64)
    (call $success (i32.add (local.get $input) (i32.const 66)) (i32.load offset=62 (local.get $input))))
  (func $user_command (param $input i32) (param i32) (result i64)
    (if (i32.eq (call $letter_of_user (local.get $input)) (i32.const 119)) ;; w
      (then (return (call $user (local.get $input)))))
    (call $command (call $letter_of_user (local.get $input))))
  (func $user_query (param $input i32) (param i32) (result i64)
    (if (i32.eq (call $letter_of_user (local.get $input)) (i32.const 119)) ;; w
      (then (return (call $user (local.get $input)))))
    (call $query (call $letter_of_user (local.get $input))))
  {EXPORTS}
  (@custom "quorate_manifest"
    "{\"name\":\"till\",\"version\":\"{VERSION}.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\",\"reports-time\":true}"))
