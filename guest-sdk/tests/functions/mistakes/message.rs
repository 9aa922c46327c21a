use quorate_guest::prelude::*;

#[derive(ModuleError)]
pub enum UnknownField {
    #[error(code = 1, "only {rest}")]
    One { available: u64 },
}

fn main() {}
