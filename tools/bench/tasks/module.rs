//! The module of `quorate-bench compare --parts tasks`. module.ts is the same in TypeScript.
//! Its header explains the comments that mark the lines of each variant.

//+cents use quorate_guest::Upgrade;
use quorate_guest::prelude::*;

const PAGE_ROWS: u32 = 100;

type Id = u64; //-text-keys
//+text-keys type Id = String;
type Note = String; //-nested
//+nested #[derive(Row, JsonSchema)]
//+nested pub struct Note { address: Address, purchases: Vec<Purchase> }
//+nested #[derive(Row, JsonSchema)]
//+nested pub struct Address { street: String, zip: String }
//+nested #[derive(Row, JsonSchema)]
//+nested pub struct Purchase { item: String, count: u32, tags: Vec<String> }

#[derive(Row)]
struct Customer {
    email: String,
    name: String,
    city: String,
    note: Note,
    //+cents cents: u64,
    euros: u64, //-cents
}

#[derive(Row, JsonSchema)]
pub struct Line {
    id: Id,
    email: String,
    name: String,
    city: String,
    note: Note,
}

#[derive(Row, JsonSchema)]
pub struct Mail {
    customer: u64,
}

//+cents #[derive(Row)]
//+cents struct InEuros { email: String, name: String, city: String, note: Note, euros: u64 }
//+cents const CENTS: Upgrade<InEuros, Customer> = Upgrade::new(2, |InEuros { email, name, city, note, euros }| {
//+cents     Customer { email, name, city, note, cents: 100 * euros }
//+cents }).back(|Customer { email, name, city, note, cents }| InEuros { email, name, city, note, euros: cents / 100 });

type By<Field> = Index<Field, Id, Customer>;
const BY_EMAIL: By<String> = Index::unique("by-email", |row| Some(row.email.clone()));
const BY_CITY: By<String> = Index::new("by-city", |row| Some(row.city.clone()));
//+staged const BY_NAME: By<String> = By::new("by-name", |row| Some(row.name.clone())).staged();
//+by-name const BY_NAME: By<String> = Index::new("by-name", |row| Some(row.name.clone()));
//+by-cents const BY_CENTS: By<u64> = Index::new("by-cents", |row| Some(row.cents));
const FIRST_TABLE: Table<Id, Customer> = Table::new(
    "customers",
    &[
        &BY_EMAIL,
        &BY_CITY,
        //+staged &BY_NAME,
        //+by-name &BY_NAME,
        //+by-cents &BY_CENTS,
    ],
);
const CUSTOMERS: Table<Id, Customer> = FIRST_TABLE; //-cents
//+cents const CUSTOMERS: Table<Id, Customer> = FIRST_TABLE.upgrades(&[&CENTS]);

const SCORE: Item<u64> = Item::new("score");
const OFFERS: Map<u64, String> = Map::new("offers");
const OFFER_ENDS: Timers<u64> = Timers::new("offer-ends");
const STEPS_LEFT: Item<u64> = Item::new("steps-left");
const STEPS: Timers<u64> = Timers::new("steps");
const RECEIPTS: Map<u64, String> = Map::new("receipts");
const MAILS: TypedJobs<Mail, String> = TypedJobs::new("mails");

pub struct Customers;

#[module(
    //+cents state_version = 2,
    collections(CUSTOMERS, SCORE, OFFERS, STEPS_LEFT, RECEIPTS, MAILS)
)]
impl Customers {
    #[command]
    fn add(
        cx: &mut Context<Self>,
        id: Id,
        email: String,
        name: String,
        city: String,
        note: Note,
        euros: u64,
    ) -> Result<()> {
        //+cents CUSTOMERS.insert(cx, &id, &Customer { email, name, city, note, cents: 100 * euros })
        CUSTOMERS.insert(cx, &id, &Customer { email, name, city, note, euros }) //-cents
    }

    #[query]
    fn page(cx: &ReadContext, order: String, after: Option<String>) -> Result<Page<Line>> {
        let after = after.as_deref();
        let page = match order.as_str() {
            "email" => CUSTOMERS.range_by(cx, &BY_EMAIL, ..).page(after, PAGE_ROWS)?,
            //+by-name "name" => CUSTOMERS.range_by(cx, &BY_NAME, ..).page(after, PAGE_ROWS)?,
            //+by-cents "cents" => CUSTOMERS.range_by(cx, &BY_CENTS, ..).page(after, PAGE_ROWS)?,
            _ => CUSTOMERS.iter(cx).page(after, PAGE_ROWS)?,
        };
        Ok(page.map(|(id, Customer { email, name, city, note, .. })| Line {
            id,
            email,
            name,
            city,
            note,
        }))
    }

    #[command]
    fn rate(cx: &mut Context<Self>, value: u64) -> Result<()> {
        SCORE.set(cx, &value)
    }

    #[query]
    fn score(cx: &ReadContext) -> Result<u64> {
        //+changed Ok(SCORE.get(cx)?.unwrap_or(1))
        Ok(SCORE.get(cx)?.unwrap_or(0)) //-changed
    }

    #[command]
    fn offer(cx: &mut Context<Self>, first: u64, end: u64, millis: u64) -> Result<()> {
        for id in first..end {
            OFFERS.insert(cx, &id, &"tea".to_owned())?;
            OFFER_ENDS.set(cx, &id, Timestamp::from_micros(1000 * millis));
        }
        Ok(())
    }

    #[timer(OFFER_ENDS)]
    fn end_offer(cx: &mut Context<Self>, id: u64) -> Result<()> {
        OFFERS.remove(cx, &id)
    }

    #[query]
    fn has_offers(cx: &ReadContext) -> Result<bool> {
        Ok(OFFERS.iter(cx).next().is_some())
    }

    #[command]
    fn chain(cx: &mut Context<Self>, count: u64) -> Result<()> {
        Self::step(cx, count)
    }

    #[timer(STEPS)]
    fn step(cx: &mut Context<Self>, left: u64) -> Result<()> {
        if left > 0 {
            STEPS.set(cx, &(left - 1), cx.time());
        }
        STEPS_LEFT.set(cx, &left)
    }

    #[query]
    fn steps_left(cx: &ReadContext) -> Result<u64> {
        Ok(STEPS_LEFT.get(cx)?.unwrap_or(0))
    }

    #[command]
    fn mail(cx: &mut Context<Self>, first: u64, end: u64) -> Result<()> {
        (first..end).try_for_each(|customer| MAILS.submit(cx, Mail { customer }).map(drop))
    }

    #[job_done(MAILS)]
    fn keep_receipt(cx: &mut Context<Self>, job: Job<Mail>, receipt: String) -> Result<()> {
        RECEIPTS.insert(cx, &job.payload.customer, &receipt)
    }

    #[query]
    fn receipts(cx: &ReadContext) -> Result<u64> {
        Ok(RECEIPTS.iter(cx).count() as u64)
    }
}
