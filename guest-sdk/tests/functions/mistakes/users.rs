use quorate_guest::prelude::*;
use quorate_guest::{Sender, User};

pub struct Bank;

#[module(name = "bank", users)]
impl Bank {
    #[command(users)]
    fn no_sender(_cx: &mut Context<Self>, _account: String) -> Result<()> {
        Ok(())
    }

    #[command]
    fn not_open(_cx: &mut Context<Self>, _sender: Sender) -> Result<()> {
        Ok(())
    }

    #[query]
    fn chosen_by_the_sender(_cx: &ReadContext, _user: User) -> Result<()> {
        Ok(())
    }
}

fn main() {}
