//! Finds the variables of a module in Rust, in the *link map*: the linker's list of all that it has placed.
//!
//! ```text
//!     Addr      Off     Size Out     In      Symbol
//!   104a10        0       98 .bss
//!   104a10        0        8         shop.o:(.bss._ZN4shop5CACHE17h5d3c0a2b1e4f6789E)
//!   104a10        0        8                 shop::CACHE::h5d3c0a2b1e4f6789
//! ```

use std::ops::Range;

use wasm_encoder::{CustomSection, Section as _};
use wasmparser::{DataKind, Operator, Parser, Payload};

use super::{SECTION, encode};

/// The statics whose paths begin like this change in most calls, and carry none of the author's data from one call to
/// the next. Those of `log` are named, because the author's crate may be called `log` too.
const TRUSTED_PATHS: [&str; 5] =
    ["quorate_guest::", "std::", "log::LOGGER", "log::STATE", "log::MAX_LOG_LEVEL_FILTER"];
/// Stands for the variables of a module whose map cannot be read.
const ALL_MEMORY: Range<u32> = 0..u32::MAX;

/// Appends the list of the variables to a module whose constants are prepared.
///
/// The variables are the statics that can change, and the heap that the constants have left. Any other data that
/// outlives a call can be reached only through these.
pub fn declare_statics(mut code: Vec<u8>, link_map: &str) -> Vec<u8> {
    let ranges = variables(&code, link_map).unwrap_or_else(|| vec![ALL_MEMORY]);
    if !ranges.is_empty() {
        CustomSection { name: SECTION.into(), data: encode(&ranges).into() }.append_to(&mut code);
    }
    code
}

/// Returns the paths of the statics that can change, such as `shop::CACHE`.
pub fn variable_paths(link_map: &str) -> Vec<String> {
    let statics = link_map.lines().filter_map(Piece::in_line).filter(Piece::is_variable);
    statics.map(|piece| piece.path()).collect()
}

fn variables(code: &[u8], link_map: &str) -> Option<Vec<Range<u32>>> {
    let pieces: Vec<Piece<'_>> = link_map.lines().filter_map(Piece::in_line).collect();
    let heap_start = pieces.iter().map(|piece| piece.range.end).max()?;
    let statics = pieces.into_iter().filter(Piece::is_variable);
    let mut ranges: Vec<_> = statics.map(|piece| piece.range).collect();
    ranges.push(heap_start..end_of_data(code)?);
    ranges.retain(|range| !range.is_empty());
    Some(ranges)
}

/// Returns the address behind the last data segment. The library ends the heap of the constants with a byte that is
/// not zero, so the segments cover that heap.
fn end_of_data(code: &[u8]) -> Option<u32> {
    let mut end = 0;
    for payload in Parser::new(0).parse_all(code) {
        let Payload::DataSection(segments) = payload.ok()? else { continue };
        for segment in segments {
            let segment = segment.ok()?;
            let DataKind::Active { offset_expr, .. } = segment.kind else { continue };
            let Operator::I32Const { value } = offset_expr.get_operators_reader().read().ok()?
            else {
                return None;
            };
            end = end.max(value.cast_unsigned().checked_add(segment.data.len() as u32)?);
        }
    }
    Some(end)
}

/// A static or a constant in the memory.
struct Piece<'a> {
    range: Range<u32>,
    /// The compiler's section for the piece, such as `.bss.SYMBOL`.
    section: &'a str,
}

impl<'a> Piece<'a> {
    /// Returns `None` for any other line. That of a function has no address.
    fn in_line(line: &'a str) -> Option<Self> {
        let mut numbers = line.split_whitespace().map(|word| u32::from_str_radix(word, 16).ok());
        let start = numbers.next()??;
        let size = numbers.nth(1)??;
        let (_file, section) = line.strip_suffix(')')?.rsplit_once(":(")?;
        Some(Self { range: start..start.checked_add(size)?, section })
    }

    fn path(&self) -> String {
        let symbol = self.section.splitn(3, '.').nth(2).unwrap_or_default();
        format!("{:#}", rustc_demangle::demangle(symbol))
    }

    fn is_variable(&self) -> bool {
        if self.section.starts_with(".rodata") {
            return false;
        }
        let path = self.path();
        !TRUSTED_PATHS.iter().any(|start| path.starts_with(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "    Addr      Off     Size Out     In      Symbol
       -      1a0       20         my shop.o:(_ZN4shop3add17h5d3c0a2b1e4f6789E)
     100      300       10 .rodata
     100      300       10         my shop.o:(.rodata._ZN4shop5NAMES17h5d3c0a2b1e4f6789E)
     110      310        4         my shop.o:(.data._ZN4shop4NEXT17h5d3c0a2b1e4f6789E)
     110      310        4                 shop::NEXT::h5d3c0a2b1e4f6789
     118        0        8         my shop.o:(.bss._ZN13quorate_guest9allocator9ALLOCATOR17h5d3c0a2b1e4f6789E.0)
     120        0        4         std.o:(.bss._RNvNtCsjrHSEGnQ3l9_3std9panicking4HOOK)
     124        0        c         cached.o:(.bss._ZN6cached5CACHE17h5d3c0a2b1e4f6789E.llvm.7)";

    fn variables_with_data_at(address: u32, link_map: &str) -> Option<Vec<Range<u32>>> {
        let module = format!(r#"(module (memory 1) (data (i32.const {address}) "ab"))"#);
        variables(&wat::parse_str(module).unwrap(), link_map)
    }

    #[test]
    fn variables_are_the_statics_of_other_crates_and_the_heap_of_the_constants() {
        assert_eq!(variables_with_data_at(0x110, MAP).unwrap(), [0x110..0x114, 0x124..0x130]);
        assert_eq!(variables_with_data_at(0x200, MAP).unwrap()[2], 0x130..0x202);
        assert_eq!(variables_with_data_at(0x110, "no map"), None);
        assert_eq!(variable_paths(MAP), ["shop::NEXT", "cached::CACHE"]);
    }
}
