//! The parts of a compiled module that `instrument.rs` needs, and the traces of its author's source code.

use std::collections::BTreeMap;

use serde_json::Value;
use wasmparser::{
    BinaryReader, DataKind, Export, FunctionBody, Name, NameSectionReader, Operator, Parser,
    Payload,
};

use super::instrument::Place;

const PATH_BYTES_MAX: usize = 300;
/// The paths of the standard library, of crates from a registry, and of the SDK begin like this.
const FOREIGN_PATHS: [&str; 7] =
    ["/", "library/", "crates/index.", "crates/-", "crates/quorate-", "guest-sdk/", "protocol/"];

#[derive(Default)]
pub(super) struct WasmParts<'a> {
    pub(super) code: &'a [u8],
    pub(super) types: u32,
    /// The number of imports, all of which are functions.
    pub(super) imports: u32,
    /// The initial size of the memory.
    pub(super) pages: u32,
    pub(super) pages_max: u32,
    pub(super) exports: Vec<Export<'a>>,
    pub(super) bodies: Vec<FunctionBody<'a>>,
    /// The symbols of functions, by index.
    pub(super) names: BTreeMap<u32, &'a str>,
    pub(super) is_quickjs: bool,
    /// For each file and line in TypeScript, the addresses of its bytecode (guest-sdk/typescript/runtime/lines.mjs).
    lines: BTreeMap<String, BTreeMap<u32, Vec<u32>>>,
    /// The initial content of the memory, by address.
    data: BTreeMap<u32, &'a [u8]>,
}

impl<'a> WasmParts<'a> {
    pub(super) fn read(code: &'a [u8]) -> Option<Self> {
        let mut parts = Self { code, ..Self::default() };
        for payload in Parser::new(0).parse_all(code) {
            parts.read_section(payload.ok()?)?;
        }
        Some(parts)
    }

    fn read_section(&mut self, payload: Payload<'a>) -> Option<()> {
        match payload {
            Payload::TypeSection(types) => self.types = types.count(),
            Payload::ImportSection(imports) => self.imports = imports.into_imports().count() as u32,
            Payload::MemorySection(memories) => {
                let memory = memories.into_iter().next()?.ok()?;
                self.pages = memory.initial.try_into().ok()?;
                self.pages_max = memory.maximum?.try_into().ok()?;
            }
            Payload::ExportSection(exports) => {
                self.exports = exports.into_iter().collect::<Result<_, _>>().ok()?;
            }
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            Payload::DataSection(segments) => {
                for segment in segments.into_iter().flatten() {
                    if let DataKind::Active { offset_expr, .. } = segment.kind
                        && let Ok(Operator::I32Const { value }) =
                            offset_expr.get_operators_reader().read()
                    {
                        self.data.insert(value.cast_unsigned(), segment.data);
                    }
                }
            }
            Payload::CustomSection(section) if section.name() == "quorate_manifest" => {
                let manifest: Value = serde_json::from_slice(section.data()).ok()?;
                self.is_quickjs = manifest.get("quickjs").is_some();
            }
            Payload::CustomSection(section) if section.name() == "quorate_lines" => {
                self.lines = serde_json::from_slice(section.data()).unwrap_or_default();
            }
            Payload::CustomSection(section) if section.name() == "name" => {
                for names in NameSectionReader::new(BinaryReader::new(section.data(), 0)) {
                    if let Ok(Name::Function(names)) = names {
                        let names = names.into_iter().flatten();
                        self.names.extend(names.map(|naming| (naming.index, naming.name)));
                    }
                }
            }
            _ => {}
        }
        Some(())
    }

    pub(super) fn bytecode_places(&self) -> impl Iterator<Item = Place> {
        self.lines.iter().flat_map(|(file, lines)| {
            let all = lines.iter().flat_map(|(&line, all)| all.iter().map(move |&at| (line, at)));
            all.map(move |(line, address)| Place { file: file.clone(), line, address })
        })
    }

    /// Returns the line, if `address` is that of a `core::panic::Location` in the author's files. It consists of the
    /// address and the length of a path, a line and a column.
    pub(super) fn own_line(&self, address: u32) -> Option<Place> {
        let (words, _) = self.bytes_at(address, 12)?.as_chunks::<4>();
        let [path, length, line] = [0, 1, 2].map(|at| u32::from_le_bytes(words[at]));
        let path = self.bytes_at(path, (length as usize).min(PATH_BYTES_MAX))?;
        let file = str::from_utf8(path).ok()?;
        let is_own =
            file.ends_with(".rs") && !FOREIGN_PATHS.iter().any(|start| file.starts_with(start));
        if is_own { Some(Place { file: file.to_owned(), line, address: 0 }) } else { None }
    }

    fn bytes_at(&self, address: u32, length: usize) -> Option<&'a [u8]> {
        let (start, segment) = self.data.range(..=address).next_back()?;
        segment.get((address - start) as usize..)?.get(..length)
    }
}
