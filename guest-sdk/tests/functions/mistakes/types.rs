use quorate_guest::prelude::*;

pub struct NoDerives;

#[derive(Deserialize, JsonSchema)]
pub struct NoSerialize;

#[derive(Serialize, Deserialize)]
pub struct NoSchema;

#[derive(ModuleError)]
pub enum BankError {
    #[error(code = 1, "one")]
    One { detail: NoSchema },
}

pub struct Bank;

#[module(name = "bank", error = BankError)]
impl Bank {
    #[command]
    fn takes(_cx: &mut Context<Self>, _value: NoDerives) -> Result<()> {
        Ok(())
    }

    #[query]
    fn returns(_cx: &ReadContext) -> Result<NoSerialize> {
        Ok(NoSerialize)
    }
}

fn main() {}
