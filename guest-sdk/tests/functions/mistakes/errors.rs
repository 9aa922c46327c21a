use quorate_guest::prelude::*;

#[derive(ModuleError)]
pub enum SameCode {
    #[error(code = 1, "one")]
    One,
    #[error(code = 1, "two")]
    Two,
}

#[derive(ModuleError)]
pub enum NoCode {
    #[error("one")]
    One,
}

#[derive(ModuleError)]
pub enum Tuple {
    #[error(code = 1, "one")]
    One(u64),
}

fn fails() -> Result<()> {
    Err(SameCode::One.into())
}

fn main() {
    let _ = fails();
}
