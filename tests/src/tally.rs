//! The module tally, which counts names. Tests can create many versions of it.

const SOURCE: &str = include_str!("tally.wat");

/// Options of a version of the module.
#[derive(Debug, Clone)]
pub struct Tally {
    pub name: &'static str,
    /// The first byte of each response.
    pub version: u8,
    pub state_version: u32,
    pub migrates_from: Vec<u32>,
    pub migrates_down_to: Vec<u32>,
    /// Code that runs at the end of the migration.
    pub migrate: &'static str,
    /// Code that runs at the end of the migration to the previous version.
    pub migrate_down: &'static str,
    /// Code that runs at the start of each command and query.
    pub decode: &'static str,
    /// Code that runs in each hook and timer.
    pub hook: &'static str,
    /// Code for the number that a command adds to a count.
    pub step: &'static str,
    /// Length of a value that the module can decode. `None` if it cannot check its data. Its values have 8
    /// bytes.
    pub value_bytes: Option<u32>,
    /// Size of a section without a purpose.
    pub padding: usize,
}

impl Tally {
    pub fn new(version: u8, state_version: u32) -> Self {
        Self {
            name: "tally",
            version,
            state_version,
            migrates_from: Vec::new(),
            migrates_down_to: Vec::new(),
            migrate: "",
            migrate_down: "",
            decode: "",
            hook: "",
            step: "(i64.const 1)",
            value_bytes: None,
            padding: 0,
        }
    }

    /// Returns version 2. Its keys differ from those of version 1, and it can migrate in both
    /// directions.
    pub fn second() -> Self {
        Self { migrates_from: vec![1], migrates_down_to: vec![1], ..Self::new(2, 2) }
    }

    /// Returns the code of the module.
    pub fn wasm(&self) -> Vec<u8> {
        let padding = match self.padding {
            0 => String::new(),
            bytes => format!("(@custom \"padding\" \"{}\")", "x".repeat(bytes)),
        };
        let source = SOURCE
            .replace("{PADDING}", &padding)
            .replace("{VERSION}", &self.version.to_string())
            .replace("{LETTER}", &(96 + self.state_version).to_string())
            .replace(
                "{CHECK_DATA}",
                self.value_bytes.map_or("", |_| "(export \"quorate_check_data\")"),
            )
            .replace("{VALUE_BYTES}", &self.value_bytes.unwrap_or(8).to_string())
            .replace("{DECODE}", self.decode)
            .replace("{HOOK}", self.hook)
            .replace("{STEP}", self.step)
            .replace("{MIGRATE}", self.migrate)
            .replace("{DOWN}", self.migrate_down);
        let mut wasm = wat::parse_str(source).expect("the module is well-formed");
        let manifest = format!(
            r#"{{"name":"{}","version":"{}.0.0","abi":1,"state-version":{},"migrates-from":{:?},
                "migrates-down-to":{:?},"codec":"raw"}}"#,
            self.name, self.version, self.state_version, self.migrates_from, self.migrates_down_to
        );
        let mut section = vec![16];
        section.extend_from_slice(b"quorate_manifest");
        section.extend_from_slice(manifest.as_bytes());
        wasm.push(0);
        length(section.len(), &mut wasm);
        wasm.extend_from_slice(&section);
        wasm
    }
}

/// Appends a length in LEB128.
fn length(mut left: usize, out: &mut Vec<u8>) {
    while left > 127 {
        out.push((left & 127) as u8 | 128);
        left >>= 7;
    }
    out.push(left as u8);
}

/// Returns a response of the module, which consists of version and count.
pub fn counted(version: u8, count: u64) -> Vec<u8> {
    let mut answer = vec![version];
    answer.extend_from_slice(&count.to_le_bytes());
    answer
}

/// Code that panics with a message and a source line.
pub const PANICS: &str = "
    (call $abort (i32.const 256) (i32.const 15) (i32.const 288) (i32.const 12) (i32.const 17))
    (unreachable)";
/// A hook that traps at the end of a session.
pub const TRAPS_AT_SESSION_END: &str =
    "(if (i32.eq (i32.load8_u (i32.const 65589)) (i32.const 3)) (then unreachable))";
/// Code that loops for ever.
pub const LOOPS: &str = "(loop $ever (br $ever))";
/// Code that returns an invalid outcome.
pub const BAD_OUTCOME: &str = "(return (i64.const 0))";
/// Code that returns the application error 7.
pub const REFUSES: &str = "(return (i64.const 0x0000018000000014))";
/// Code that returns the error for a malformed payload, 0xffff0001, if the name begins with `x`.
pub const CANNOT_DECODE_X: &str = "
    (if (i32.eq (i32.load8_u (i32.const 65598)) (i32.const 120))
      (then
        (i32.store8 (i32.const 1024) (i32.const 1))
        (i32.store (i32.const 1025) (i32.const 0xffff0001))
        (return (i64.const 0x0000040000000005))))";

/// Code that makes all names of one letter share a count, like a sequence of ids.
pub const ONE_COUNT: &str = "(i32.store8 (i32.const 65598) (i32.const 97))";
/// Like [`ONE_COUNT`], but the name `x` traps.
pub const ONE_COUNT_BUT_X_TRAPS: &str = "
    (if (i32.eq (i32.load8_u (i32.const 65598)) (i32.const 120)) (then unreachable))
    (i32.store8 (i32.const 65598) (i32.const 97))";

/// Changes the version in the manifest of a module, and thus its hash.
pub fn with_version(wasm: &[u8], version: &str) -> Vec<u8> {
    with_manifest(wasm, |manifest| {
        let (before, rest) =
            manifest.split_once("\"version\":\"").expect("the manifest has a version");
        let (_, after) = rest.split_once('"').expect("the version ends");
        format!("{before}\"version\":\"{version}\"{after}")
    })
}

/// Changes the manifest of a module.
pub fn with_manifest(wasm: &[u8], change: impl Fn(&str) -> String) -> Vec<u8> {
    let (mut out, mut at) = (wasm[..8].to_vec(), 8);
    while at < wasm.len() {
        let (id, mut body, mut shift) = (wasm[at], 0, 0);
        at += 1;
        loop {
            let byte = wasm[at];
            at += 1;
            body |= usize::from(byte & 127) << shift;
            shift += 7;
            if byte < 128 {
                break;
            }
        }
        let mut section = wasm[at..at + body].to_vec();
        at += body;
        if id == 0 && section[1..].starts_with(b"quorate_manifest") {
            let text = String::from_utf8(section[17..].to_vec()).expect("a manifest is JSON");
            section.truncate(17);
            section.extend(change(&text).bytes());
        }
        out.push(id);
        length(section.len(), &mut out);
        out.extend_from_slice(&section);
    }
    out
}
