;; Refuses each command with one named error, and answers each query with 5.
(module
  (@custom "quorate_manifest"
    "{\"name\":\"bank\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}")
  (memory (export "memory") 32 32)
  (data (i32.const 0) "\005")
  (data (i32.const 8) "\01\01\00\00\00"
    "{\"error\":\"too-low\",\"message\":\"too low\","
    "\"fields\":{\"available\":7,\"account\":[\"ann\",1]}}")
  (func (export "quorate_abi_v1"))
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
  (func (export "quorate_apply") (param i32 i32) (result i64) (i64.const 0x0000000800000059))
  (func (export "quorate_query") (param i32 i32) (result i64) (i64.const 2)))
