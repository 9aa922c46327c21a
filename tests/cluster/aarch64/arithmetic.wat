;; A module with the instructions on which CPUs differ. docs/internals/module-abi.md explains its imports and exports.
;;
;; A command is a letter and a number u32. More bytes are ignored.
;;
;;   c  calculates with all pairs of the operands, and stores and returns the bits of the results
;;   r  recurses as deep as the number says
;;   l  loops as often as the number says
;;   t  runs the trapping instruction with that number
;;
;; A query returns the stored results.
(module
  (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "quorate" "store_put" (func $put (param i32 i32 i32 i32)))
  (memory (export "memory") 8 8)
  ;; The key under which the results are stored: 7 bytes at address 8.
  (data (i32.const 8) "results")
  (func (export "quorate_abi_v1"))
  ;; The host writes each input to address 4096.
  (func (export "quorate_alloc") (param i32) (result i32) (i32.const 4096))

  ;; The operands are in memory, so that the compiler cannot calculate the results. Each has 8 bytes of an f64, and 4
  ;; of an f32. The same bytes serve as integers.
  (data (i32.const 256)
    "\23\01\00\00\00\00\f8\ff" "\23\01\c0\ff"  ;; a negative, quiet NaN with a payload
    "\56\04\00\00\00\00\f0\7f" "\56\04\80\7f"  ;; a signalling NaN
    "\ff\ff\ff\ff\ff\ff\ff\ff" "\ff\ff\ff\ff"  ;; the NaN that is the integer -1
    "\00\00\00\00\00\00\00\00" "\00\00\00\00"  ;; 0
    "\00\00\00\00\00\00\00\80" "\00\00\00\80"  ;; -0, and the lowest integer
    "\00\00\00\00\00\00\f0\7f" "\00\00\80\7f"  ;; infinity
    "\00\00\00\00\00\00\f0\ff" "\00\00\80\ff"  ;; -infinity
    "\41\00\00\00\00\00\00\00" "\21\00\00\00"  ;; a subnormal number, and a shift by more than all bits
    "\00\00\00\00\00\00\10\00" "\00\00\80\00"  ;; the smallest normal number
    "\ff\ff\ff\ff\ff\ff\ef\7f" "\ff\ff\7f\7f"  ;; the largest number
    "\9a\99\99\99\99\99\b9\3f" "\cd\cc\cc\3d"  ;; 0.1
    "\00\00\00\00\00\00\e0\bf" "\00\00\00\bf"  ;; -0.5
    "\00\00\00\00\00\00\04\40" "\00\00\20\40"  ;; 2.5
    "\00\00\00\00\00\00\24\c0" "\00\00\20\c1"  ;; -10
    "\00\00\00\00\00\00\e0\41" "\00\00\00\4f"  ;; 2^31
    "\00\00\00\00\00\00\e0\43" "\00\00\00\5f") ;; 2^63
  (global $operands_end i32 (i32.const 448))

  ;; The outcome, which the host reads after a call, begins at 65536 with the byte 0 for success. The response follows
  ;; from 65537 up to $end. Each of the next four functions appends a value to it, as 8 bytes.
  (global $end (mut i32) (i32.const 0))
  (func $i64 (param i64)
    (i64.store (global.get $end) (local.get 0))
    (global.set $end (i32.add (global.get $end) (i32.const 8))))
  (func $i32 (param i32) (call $i64 (i64.extend_i32_u (local.get 0))))
  (func $f64 (param f64) (call $i64 (i64.reinterpret_f64 (local.get 0))))
  (func $f32 (param f32) (call $i32 (i32.reinterpret_f32 (local.get 0))))
  ;; Returns the address of the outcome in the upper 32 bits, and its length in the lower ones.
  (func $outcome (result i64)
    (i64.or (i64.const 0x1_0000_0000_0000) (i64.extend_i32_u (i32.sub (global.get $end) (i32.const 65536)))))

  (func $calculate_pair (param $first i32) (param $second i32)
    (call $calculate_f64 (f64.load (local.get $first)) (f64.load (local.get $second)))
    (call $calculate_f32 (f32.load offset=8 (local.get $first)) (f32.load offset=8 (local.get $second)))
    (call $calculate_i64 (i64.load (local.get $first)) (i64.load (local.get $second)))
    (call $calculate_i32 (i32.load offset=8 (local.get $first)) (i32.load offset=8 (local.get $second))))
  (func $calculate_f64 (param $x f64) (param $y f64)
    (call $f64 (f64.add (local.get $x) (local.get $y)))
    (call $f64 (f64.sub (local.get $x) (local.get $y)))
    (call $f64 (f64.mul (local.get $x) (local.get $y)))
    (call $f64 (f64.div (local.get $x) (local.get $y)))
    (call $f64 (f64.min (local.get $x) (local.get $y)))
    (call $f64 (f64.max (local.get $x) (local.get $y)))
    (call $f64 (f64.copysign (local.get $x) (local.get $y)))
    (call $f64 (f64.neg (local.get $x)))
    (call $f64 (f64.abs (local.get $x)))
    (call $f64 (f64.sqrt (local.get $x)))
    (call $f64 (f64.ceil (local.get $x)))
    (call $f64 (f64.floor (local.get $x)))
    (call $f64 (f64.trunc (local.get $x)))
    (call $f64 (f64.nearest (local.get $x)))
    (call $f32 (f32.demote_f64 (local.get $x)))
    (call $i32 (f64.eq (local.get $x) (local.get $y)))
    (call $i32 (f64.ne (local.get $x) (local.get $y)))
    (call $i32 (f64.lt (local.get $x) (local.get $y)))
    (call $i32 (f64.ge (local.get $x) (local.get $y)))
    (call $i32 (i32.trunc_sat_f64_s (local.get $x)))
    (call $i32 (i32.trunc_sat_f64_u (local.get $x)))
    (call $i64 (i64.trunc_sat_f64_s (local.get $x)))
    (call $i64 (i64.trunc_sat_f64_u (local.get $x)))
    ;; A compiler could turn the next two lines into a fused multiply-add and a minimum, which have different results.
    (call $f64 (f64.add (f64.mul (local.get $x) (local.get $y)) (f64.const 1)))
    (call $f64 (select (local.get $x) (local.get $y) (f64.lt (local.get $x) (local.get $y)))))
  (func $calculate_f32 (param $x f32) (param $y f32)
    (call $f32 (f32.add (local.get $x) (local.get $y)))
    (call $f32 (f32.sub (local.get $x) (local.get $y)))
    (call $f32 (f32.mul (local.get $x) (local.get $y)))
    (call $f32 (f32.div (local.get $x) (local.get $y)))
    (call $f32 (f32.min (local.get $x) (local.get $y)))
    (call $f32 (f32.max (local.get $x) (local.get $y)))
    (call $f32 (f32.copysign (local.get $x) (local.get $y)))
    (call $f32 (f32.neg (local.get $x)))
    (call $f32 (f32.abs (local.get $x)))
    (call $f32 (f32.sqrt (local.get $x)))
    (call $f32 (f32.ceil (local.get $x)))
    (call $f32 (f32.floor (local.get $x)))
    (call $f32 (f32.trunc (local.get $x)))
    (call $f32 (f32.nearest (local.get $x)))
    (call $f64 (f64.promote_f32 (local.get $x)))
    (call $i32 (f32.eq (local.get $x) (local.get $y)))
    (call $i32 (f32.ne (local.get $x) (local.get $y)))
    (call $i32 (f32.lt (local.get $x) (local.get $y)))
    (call $i32 (f32.ge (local.get $x) (local.get $y)))
    (call $i32 (i32.trunc_sat_f32_s (local.get $x)))
    (call $i32 (i32.trunc_sat_f32_u (local.get $x)))
    (call $i64 (i64.trunc_sat_f32_s (local.get $x)))
    (call $i64 (i64.trunc_sat_f32_u (local.get $x)))
    (call $f32 (f32.add (f32.mul (local.get $x) (local.get $y)) (f32.const 1)))
    (call $f32 (select (local.get $x) (local.get $y) (f32.lt (local.get $x) (local.get $y)))))
  (func $calculate_i64 (param $x i64) (param $y i64)
    (call $i64 (i64.shl (local.get $x) (local.get $y)))
    (call $i64 (i64.shr_s (local.get $x) (local.get $y)))
    (call $i64 (i64.rotl (local.get $x) (local.get $y)))
    (call $i64 (i64.clz (local.get $x)))
    (call $i64 (i64.ctz (local.get $x)))
    (call $i64 (i64.popcnt (local.get $x)))
    (call $i64 (i64.rem_s (local.get $x) (i64.or (local.get $y) (i64.const 1))))
    (call $f32 (f32.convert_i64_s (local.get $x)))
    (call $f32 (f32.convert_i64_u (local.get $x)))
    (call $f64 (f64.convert_i64_s (local.get $x)))
    (call $f64 (f64.convert_i64_u (local.get $x))))
  (func $calculate_i32 (param $x i32) (param $y i32)
    (call $i32 (i32.shl (local.get $x) (local.get $y)))
    (call $i32 (i32.shr_s (local.get $x) (local.get $y)))
    (call $i32 (i32.rotl (local.get $x) (local.get $y)))
    (call $i32 (i32.clz (local.get $x)))
    (call $i32 (i32.ctz (local.get $x)))
    (call $i32 (i32.popcnt (local.get $x)))
    (call $i32 (i32.rem_s (local.get $x) (i32.or (local.get $y) (i32.const 1))))
    (call $f32 (f32.convert_i32_s (local.get $x)))
    (call $f32 (f32.convert_i32_u (local.get $x)))
    (call $f64 (f64.convert_i32_s (local.get $x)))
    (call $f64 (f64.convert_i32_u (local.get $x))))
  ;; The command `c`. The operands begin at 256, and each takes 12 bytes.
  (func $calculate
    (local $first i32) (local $second i32)
    (local.set $first (i32.const 256))
    (loop $firsts
      (local.set $second (i32.const 256))
      (loop $seconds
        (call $calculate_pair (local.get $first) (local.get $second))
        (local.set $second (i32.add (local.get $second) (i32.const 12)))
        (br_if $seconds (i32.lt_u (local.get $second) (global.get $operands_end))))
      (local.set $first (i32.add (local.get $first) (i32.const 12)))
      (br_if $firsts (i32.lt_u (local.get $first) (global.get $operands_end))))
    (call $put (i32.const 8) (i32.const 7) (i32.const 65537) (i32.sub (global.get $end) (i32.const 65537))))

  ;; Keeps floats alive across the recursive call. AArch64 has callee-saved registers for floats and x86-64 has none, so
  ;; the stack frames differ between the CPUs. The greatest depth must still be the same.
  (func $recurse (param $depth i32) (param $x f64) (result f64)
    (if (i32.eqz (local.get $depth)) (then (return (local.get $x))))
    (f64.add
      (f64.sqrt (local.get $x))
      (f64.div
        (f64.mul (local.get $x) (local.get $x))
        (call $recurse (i32.sub (local.get $depth) (i32.const 1)) (f64.add (local.get $x) (f64.const 0.1))))))

  (func $loop (param $count i32)
    (loop $again
      (local.set $count (i32.sub (local.get $count) (i32.const 1)))
      (br_if $again (local.get $count))))

  ;; Traps by the number: 0 divides by zero, 1 divides the lowest integer by -1, 2 converts a NaN to an integer, and 3
  ;; writes beyond the memory. The loads read the operands above. On x86-64, the CPU itself reports some of these
  ;; errors, but not on AArch64.
  (func $trap (param $number i32)
    (block $store
      (block $conversion
        (block $overflow
          (block $zero (br_table $zero $overflow $conversion $store (local.get $number)))
          (return (call $i32 (i32.div_u (i32.const 1) (i32.load (i32.const 292))))))
        (return (call $i64 (i64.div_s (i64.load (i32.const 304)) (i64.load (i32.const 280))))))
      (return (call $i32 (i32.trunc_f64_s (f64.load (i32.const 256))))))
    ;; Half of these bytes are outside the memory.
    (i64.store (i32.const 524284) (i64.const -1)))

  (func (export "quorate_apply") (param $input i32) (param i32) (result i64)
    (local $letter i32) (local $number i32)
    (global.set $end (i32.const 65537))
    ;; Byte 53 of the input is the kind of call. Ignore all kinds but 1, a command, whose payload begins at byte 62.
    (if (i32.ne (i32.load8_u offset=53 (local.get $input)) (i32.const 1)) (then (return (call $outcome))))
    (local.set $letter (i32.load8_u offset=62 (local.get $input)))
    (local.set $number (i32.load offset=63 (local.get $input)))
    (if (i32.eq (local.get $letter) (i32.const 99)) (then (call $calculate))) ;; c
    (if (i32.eq (local.get $letter) (i32.const 114)) ;; r
      (then (call $f64 (call $recurse (local.get $number) (f64.const 1)))))
    (if (i32.eq (local.get $letter) (i32.const 108)) (then (call $loop (local.get $number)))) ;; l
    (if (i32.eq (local.get $letter) (i32.const 116)) (then (call $trap (local.get $number)))) ;; t
    (call $outcome))

  (func (export "quorate_query") (param i32 i32) (result i64)
    ;; Read the stored value into the response, which has room for 400000 bytes. $get returns the value's length.
    (global.set $end
      (i32.add
        (i32.const 65537)
        (i32.wrap_i64 (call $get (i32.const 8) (i32.const 7) (i32.const 65537) (i32.const 400000)))))
    (call $outcome))

  (@custom "quorate_manifest"
    "{\"name\":\"arithmetic\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"raw\"}"))
