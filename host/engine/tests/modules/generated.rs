//! Seeded modules that change their instance in every way that admission allows.
//!
//! The input of `quorate_apply` is the number of a command (one byte), and an `i32` from which the command computes
//! addresses and conditions. The response is the whole memory, with the globals and the table copied into its start.

use std::fmt::Write as _;

use crate::common::module_with;

pub const COMMANDS: u8 = 12;
const HELPERS: u32 = 4;
/// The initial memory has two pages.
const MEMORY_BYTES: u32 = 2 << 16;
/// Each instruction that stores a value, and the type of the value.
const STORES: [(&str, &str); 9] = [
    ("i32.store", "i32"),
    ("i32.store8", "i32"),
    ("i32.store16", "i32"),
    ("i64.store", "i64"),
    ("i64.store8", "i64"),
    ("i64.store16", "i64"),
    ("i64.store32", "i64"),
    ("f32.store", "f32"),
    ("f64.store", "f64"),
];

const IMPORTS: &str = r#"
    (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "quorate" "store_scan" (func $scan (param i32 i32 i32 i32 i32 i32 i32 i32) (result i64)))
    (import "quorate" "session_client" (func $client (param i32 i32 i32) (result i64)))
    (import "quorate" "abort" (func $abort (param i32 i32 i32 i32 i32)))"#;
const CHECKPOINT_IMPORTS: &str = r#"
    (import "quorate" "checkpoint" (func $checkpoint))
    (import "quorate" "rewind" (func $rewind (param i32 i32)))
    (import "quorate" "read_kept" (func $read_kept (param i32 i32) (result i64)))"#;

/// The key `a` is at the address 64, and sixteen zeros follow it.
const FIXED_PARTS: &str = r#"
    (type $helper (func (param i32) (result i32)))
    (table 6 funcref)
    (elem (i32.const 0) $h0 $h1 $h2 $h3)
    (elem $functions funcref (ref.func $h3) (ref.func $h2))
    (global $i32 (mut i32) (i32.const 7))
    (global $i64 (mut i64) (i64.const -7))
    (global $f32 (mut f32) (f32.const 0.5))
    (global $f64 (mut f64) (f64.const -0.5))
    (global $ref (mut funcref) (ref.null func))
    (data (i32.const 64) "a")
    (func $hash (result i64) (local $at i32) (local $hash i64)
        (loop $next
            (local.set $hash (i64.add (i64.mul (local.get $hash) (i64.const 31)) (i64.load (local.get $at))))
            (br_if $next (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 8))) (i32.const 131072))))
        (local.get $hash))
    (func $respond (result i64)
        (i32.store8 (i32.const 1) (i32.load8_u (i32.const 0)))
        (i32.store8 (i32.const 0) (i32.const 0))
        (i32.store (i32.const 4) (global.get $i32))
        (i64.store (i32.const 8) (global.get $i64))
        (f32.store (i32.const 16) (global.get $f32))
        (f64.store (i32.const 20) (global.get $f64))
        (i32.store8 (i32.const 28) (ref.is_null (global.get $ref)))
        (i32.store8 (i32.const 29) (table.size))
        (i32.store8 (i32.const 30) (ref.is_null (table.get (i32.const 4))))
        (i32.store8 (i32.const 31) (ref.is_null (table.get (i32.const 5))))
        (i64.extend_i32_u (i32.shl (memory.size) (i32.const 16))))"#;

/// SplitMix64. It is spelled out because a golden digest depends on its numbers.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: u32) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % u64::from(limit)) as u32
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u32) as usize]
    }

    /// Returns an input for a generated module. Its length varies, because the host's write of it must be undone too.
    pub fn input(&mut self) -> Vec<u8> {
        let mut input = vec![self.below(COMMANDS.into()) as u8];
        input.extend(self.below(u32::MAX).to_le_bytes());
        input.resize(5 + self.pick(&[0, 0, 300, 900]), 0xee);
        input
    }
}

/// Returns the text of a module. With checkpoints, it panics if a rewind does not bring its memory back.
pub fn module(seed: u64, has_checkpoints: bool) -> String {
    let mut generator = Generator { random: Random(seed), has_checkpoints, helpers: 0 };
    let mut body = FIXED_PARTS.to_owned();
    write!(body, "(data $bytes \"{}\")", generator.text(1000)).unwrap();
    for _ in 0..6 {
        let address = 2048 + generator.random.below(MEMORY_BYTES - 6000);
        write!(body, "(data (i32.const {address}) \"{}\")", generator.text(3000)).unwrap();
    }
    for number in 0..HELPERS {
        body += &generator.function(&format!("$h{number}"));
        generator.helpers += 1;
    }
    let mut apply = String::new();
    for number in 0..COMMANDS {
        body += &generator.function(&format!("$c{number}"));
        write!(
            apply,
            "(if (i32.eq (local.get $command) (i32.const {number}))
                 (then (drop (call $c{number} (i32.load offset=1 (local.get 0))))))"
        )
        .unwrap();
    }
    write!(
        body,
        "(func (export \"quorate_apply\") (param i32 i32) (result i64) (local $command i32)
             (local.set $command (i32.load8_u (local.get 0))) {apply} (call $respond))"
    )
    .unwrap();
    let imports = [IMPORTS, if has_checkpoints { CHECKPOINT_IMPORTS } else { "" }].concat();
    module_with(&imports, "(memory (export \"memory\") 2 4)", &body)
}

struct Generator {
    random: Random,
    has_checkpoints: bool,
    /// The number of helpers that are generated already. A function calls only these, or the table.
    helpers: u32,
}

impl Generator {
    fn text(&mut self, length: u32) -> String {
        (0..length).map(|_| char::from(b'a' + self.random.below(26) as u8)).collect()
    }

    fn function(&mut self, name: &str) -> String {
        format!(
            "(func {name} (type $helper) (param $x i32) (result i32)
                 (local $size i32) (local $turns0 i32) (local $turns1 i32) (local $turns2 i32)
                 (local $hash0 i64) (local $hash1 i64) (local $hash2 i64)
                 {} (local.get $x))",
            self.statements(0, true)
        )
    }

    /// `may_leave` is false between a checkpoint and its rewind.
    fn statements(&mut self, depth: u32, may_leave: bool) -> String {
        (0..=self.random.below(5 - depth)).map(|_| self.statement(depth, may_leave)).collect()
    }

    fn statement(&mut self, depth: u32, may_leave: bool) -> String {
        match self.random.below(if depth < 3 { 100 } else { 75 }) {
            0..36 => self.store(),
            36..48 => self.bulk_write(),
            48..56 => self.host_write(),
            56..61 => {
                let ty = self.random.pick(&["i32", "i64", "f32", "f64"]);
                format!("(global.set ${ty} {})", self.value(ty))
            }
            61..66 => format!("(local.set $x {})", self.value("i32")),
            66..70 if self.helpers > 0 => {
                let helper = self.random.below(self.helpers);
                format!("(local.set $x (call $h{helper} (local.get $x)))")
            }
            66..75 => format!("(if {} (then {}))", self.condition(), self.rare_statement(may_leave)),
            75..81 => {
                let condition = self.condition();
                let [one, other] = [(); 2].map(|()| self.statements(depth + 1, may_leave));
                format!("(if {condition} (then {one}) (else {other}))")
            }
            81..86 => format!(
                "(local.set $turns{depth} (i32.const {})) (loop {}
                     (br_if 0 (local.tee $turns{depth} (i32.sub (local.get $turns{depth}) (i32.const 1)))))",
                1 + self.random.below(3),
                self.statements(depth + 1, may_leave),
            ),
            86..100 if self.has_checkpoints && self.random.below(4) > 0 => self.rewound(depth),
            _ => {
                let [one, other] = [(); 2].map(|()| self.statements(depth + 1, may_leave));
                format!(
                    "(block (block (br_table 0 1 0 (i32.and (local.get $x) (i32.const 3))) {one}) {other})"
                )
            }
        }
    }

    /// Returns a statement that is likely to end the instance or the function.
    fn rare_statement(&mut self, may_leave: bool) -> String {
        let statement = self.random.pick(&[
            "(drop (memory.grow (i32.const 1))) (i32.store (i32.const 140000) (i32.const -1))",
            "(drop (memory.grow (i32.and (local.get $x) (i32.const 3))))",
            // This traps unless the memory has grown in the same call.
            "(local.set $x (i32.load (i32.const 140000)))",
            "(local.set $x (i32.load offset=300000 (local.get $x)))",
            "(local.set $x (i32.div_u (i32.const 1) (i32.and (local.get $x) (i32.const 16))))",
            "(local.set $x (call_indirect (type $helper) (local.get $x) (i32.const 0)))",
            "(global.set $ref (ref.func $h1))",
            "(table.set (i32.const 4) (ref.func $h1))",
            "(table.fill (i32.const 4) (ref.func $h2) (i32.const 2))",
            "(table.copy (i32.const 5) (i32.const 0) (i32.const 1))",
            "(table.init $functions (i32.const 4) (i32.const 0) (i32.const 2))",
            "(table.init $functions (i32.const 0) (i32.const 1) (i32.const 0))",
            "(drop (table.grow (ref.null func) (i32.const 1)))",
            "(elem.drop $functions)",
            "(data.drop $bytes)",
            "(return (local.get $x))",
            "(unreachable)",
        ]);
        if statement.starts_with("(return") && !may_leave { "" } else { statement }.to_owned()
    }

    fn rewound(&mut self, depth: u32) -> String {
        format!(
            "(local.set $hash{depth} (call $hash))
             (call $checkpoint) {} (call $rewind {} (i32.const {}))
             (if (i64.ne (call $hash) (local.get $hash{depth}))
                 (then (call $abort (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))))
             (drop (call $read_kept {} (i32.const 1000)))",
            self.statements(depth + 1, false),
            self.address(),
            self.random.below(700),
            self.address(),
        )
    }

    fn store(&mut self) -> String {
        let (instruction, ty) = self.random.pick(&STORES);
        let cards = self.random.pick(&[0, 0, 1, 3]);
        let offset = 256 * cards + self.random.pick(&[0, 0, 1, 100, 249, 250, 253, 254, 255]);
        format!("({instruction} offset={offset} {} {})", self.address(), self.value(ty))
    }

    fn bulk_write(&mut self) -> String {
        let size = self.random.pick(&[0, 1, 128, 129, 255, 256, 257, 258, 511, 512, 513, 514, 900]);
        let (before, size) = match self.random.below(3) {
            0 => (String::new(), format!("(i32.const {size})")),
            1 => (format!("(local.set $size (i32.const {size}))"), "(local.get $size)".to_owned()),
            _ => (String::new(), format!("(i32.add (i32.const {size}) (i32.const 0))")),
        };
        let address = self.address();
        before
            + &match self.random.below(3) {
                0 => format!("(memory.fill {address} (i32.const 0x55) {size})"),
                1 => format!("(memory.copy {address} {} {size})", self.address()),
                _ => format!("(memory.init $bytes {address} (i32.const 9) {size})"),
            }
    }

    fn host_write(&mut self) -> String {
        let out = format!("{} (i32.const 2000)", self.address());
        match self.random.below(3) {
            0 => format!("(drop (call $get (i32.const 64) (i32.const 1) {out}))"),
            1 => format!("(drop (call $client (i32.const 65) {out}))"),
            _ => format!("(drop (call $scan {} (i32.const 9) {out}))", "(i32.const 0)".repeat(5)),
        }
    }

    /// Returns an address that is often near the end of a card, and leaves room for the largest write.
    fn address(&mut self) -> String {
        let first_card = 8 + self.random.below(MEMORY_BYTES / 256 - 88);
        let within_card = self.random.pick(&[0, 1, 77, 249, 253, 255, 255, 255]);
        format!(
            "(i32.add (i32.const {}) (i32.and (local.get $x) (i32.const 0x3f00)))",
            256 * first_card + within_card
        )
    }

    /// Returns a value with few zeros in its bytes, so that storing it changes the memory.
    fn value(&mut self, ty: &str) -> String {
        let source = match self.random.below(3) {
            0 => format!("(i32.load {})", self.address()),
            1 => "(global.get $i32)".to_owned(),
            _ => "(local.get $x)".to_owned(),
        };
        let i32 = format!("(i32.mul (i32.add {source} (i32.const 1)) (i32.const 0x1e3779b9))");
        let i64 = format!("(i64.mul (i64.extend_i32_u {i32}) (i64.const 0x1e3779b97f4a7c15))");
        match ty {
            "i32" => i32,
            "i64" => i64,
            "f32" => format!("(f32.sqrt (f32.convert_i32_u {i32}))"),
            _ => format!("(f64.div (f64.convert_i64_s {i64}) (f64.const 3))"),
        }
    }

    fn condition(&mut self) -> String {
        format!("(i32.and (local.get $x) (i32.const {}))", 1 << self.random.below(31))
    }
}
