;; Sends the request `7` to each new session. The test fills in the codec, and the 6 bytes that each conversion returns.
(module
  (@custom "quorate_manifest"
    "{\"name\":\"greeter\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"CODEC\"}")
  (import "quorate" "emit" (func $emit (param i32 i32)))
  (memory (export "memory") 32 32)
  (data (i32.const 8) "CONVERTED")
  ;; The effect: a request to a single session, 16 bytes for that session, and the payload.
  (data (i32.const 32) "\01\01\00\00\00" "................" "7")
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
  (func (export "quorate_apply") (export "quorate_query") (param $input i32) (param i32) (result i64)
    (if (i32.eq (i32.load8_u offset=53 (local.get $input)) (i32.const 2))
      (then
        (i64.store (i32.const 37) (i64.load offset=36 (local.get $input)))
        (i64.store (i32.const 45) (i64.load offset=44 (local.get $input)))
        (call $emit (i32.const 32) (i32.const 22))))
    (i64.const 1))
  (func (export "quorate_payload_from_json") (export "quorate_payload_to_json") (param i32 i32) (result i64)
    (i64.const 0x0000000800000006)))
