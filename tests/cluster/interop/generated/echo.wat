;; Returns each command as its response, and each query as its answer.
(module
  (@custom "quorate_manifest"
    "{\"name\":\"NAME\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}")
  (memory (export "memory") 32 32)
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
  (func (export "quorate_apply") (export "quorate_query")
    (param $input i32) (param $length i32) (result i64)
    ;; The last byte of the header becomes the first one of the outcome: success.
    (i32.store8 offset=61 (local.get $input) (i32.const 0))
    (i64.or
      (i64.shl (i64.extend_i32_u (i32.add (local.get $input) (i32.const 61))) (i64.const 32))
      (i64.extend_i32_u (i32.sub (local.get $length) (i32.const 61))))))
