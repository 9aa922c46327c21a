//! The first version of the module in `board.rs`. Its cards have a remark, and few votes.

use quorate_guest::prelude::*;

#[derive(Debug, Row)]
pub struct Card {
    title: String,
    votes: u8,
    remark: String,
}

const CARDS: Table<u64, Card> = Table::new("cards", &[]);
const LABELS: Map<String, u64> = Map::new("labels");

#[derive(Debug)]
pub struct OldBoard;

#[module(name = "board", collections(CARDS, LABELS))]
impl OldBoard {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        for id in 1..=3 {
            let card = Card { title: format!("card {id}"), votes: 1, remark: format!("{id} €") };
            CARDS.insert(cx, &id, &card)?;
        }
        LABELS.insert(cx, &"urgent".to_owned(), &1)
    }
}
