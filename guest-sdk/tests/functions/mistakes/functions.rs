use quorate_guest::prelude::*;

const ENDS: Timers<u64> = Timers::new("ends");

pub struct Bank;

#[module(name = "bank")]
impl Bank {
    #[query]
    fn writes(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[invariant]
    fn is_balanced(_cx: &ReadContext) -> Result<bool> {
        Ok(true)
    }

    #[command]
    fn send(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[command(alias = "send")]
    fn transfer(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[command]
    fn borrows(_cx: &mut Context<Self>, _name: &str) -> Result<()> {
        Ok(())
    }

    #[command]
    fn no_result(_cx: &mut Context<Self>) {}

    #[command]
    fn has_self(&self, _cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[query(unnamed)]
    fn first(_cx: &ReadContext) -> Result<()> {
        Ok(())
    }

    #[query]
    fn second(_cx: &ReadContext) -> Result<()> {
        Ok(())
    }

    #[timer]
    fn no_timers(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[timer(ENDS)]
    fn other_key(_cx: &mut Context<Self>, _key: String) -> Result<()> {
        Ok(())
    }

    #[migrate(from = 1)]
    fn same_version(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
}

fn main() {}
