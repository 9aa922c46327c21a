//! Rows with many kinds of types. Each command and query stresses one kind.

use std::collections::BTreeMap;

use quorate_guest::prelude::*;
use quorate_guest::Upgrade;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Position {
    latitude: f64,
    longitude: f64,
    price: f64,
    ratio: f64,
    weight: f32,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    Opened,
    Paid { cents: u64, method: String },
    Moved(u32, u32),
    Noted(String),
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
pub enum Shape {
    Circle { radius: u32 },
    Label { text: String, size: u32 },
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Inventory {
    by_name: BTreeMap<String, u64>,
    by_number: BTreeMap<u32, (String, bool)>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Profile {
    #[serde(alias = "name")]
    display_name: String,
    #[serde(rename = "e-mail", skip_serializing_if = "Option::is_none")]
    mail_address: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preferred_delivery_window: Option<u32>,
    last_seen_at: Option<Timestamp>,
    visit_count: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Article {
    title: String,
    body: String,
    reads: u64,
}

#[derive(Serialize, Deserialize)]
struct OldTask {
    title: String,
    owner: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Task {
    title: String,
    owner: String,
    tags: Vec<String>,
    priority: u32,
}

const POSITIONS: Map<u64, Position> = Map::new("positions");
const HISTORIES: Map<u64, Vec<Event>> = Map::new("histories");
const DRAWINGS: Map<u64, Vec<Shape>> = Map::new("drawings");
const INVENTORIES: Map<u64, Inventory> = Map::new("inventories");
const PROFILES: Map<String, Profile> = Map::new("profiles");
const ARTICLES: Map<u64, Article> = Map::new("articles");
const BY_OWNER: Index<String, u64, Task> = Index::new("tasks-by-owner", |task| Some(task.owner.clone()));
const TASKS: Table<u64, Task> = Table::new("tasks", &[&BY_OWNER]).upgrades(&[&Upgrade::new(2, |old: OldTask| {
    Task { title: old.title, owner: old.owner, tags: Vec::new(), priority: 0 }
})]);

const ROWS: u64 = 10;

fn rewrite_articles(cx: &mut Context<Varied>, body: &str) -> Result<()> {
    for id in 0..ROWS {
        ARTICLES.insert(cx, &id, &Article { title: body.chars().take(20).collect(), body: body.to_owned(), reads: 0 })?;
        ARTICLES.patch(cx, &id, |article| article.reads += 1)?;
    }
    Ok(())
}

pub struct Varied;

#[module(collections(POSITIONS, HISTORIES, DRAWINGS, INVENTORIES, PROFILES, ARTICLES, TASKS), state_version = 2)]
impl Varied {
    #[command]
    fn floats(cx: &mut Context<Self>) -> Result<()> {
        for id in 0..ROWS {
            let ratio = 1.0 / (id + 3) as f64;
            POSITIONS.insert(cx, &id, &Position { latitude: 52.520008, longitude: -13.404954, price: 19.99, ratio, weight: 0.75 })?;
            POSITIONS.patch(cx, &id, |position| position.price *= 1.1)?;
        }
        Ok(())
    }

    #[command]
    fn enums(cx: &mut Context<Self>) -> Result<()> {
        for id in 0..ROWS {
            let paid = Event::Paid { cents: 1999, method: "card".to_owned() };
            HISTORIES.insert(cx, &id, &vec![Event::Opened, paid, Event::Moved(3, 14)])?;
            HISTORIES.patch(cx, &id, |events| events.push(Event::Noted("left at the door".to_owned())))?;
        }
        Ok(())
    }

    #[command]
    fn tagged_enums(cx: &mut Context<Self>) -> Result<()> {
        for id in 0..ROWS {
            DRAWINGS.insert(cx, &id, &vec![Shape::Circle { radius: 12 }, Shape::Label { text: "north".to_owned(), size: 9 }])?;
            DRAWINGS.patch(cx, &id, |shapes| shapes.push(Shape::Circle { radius: 7 }))?;
        }
        Ok(())
    }

    #[command]
    fn maps(cx: &mut Context<Self>) -> Result<()> {
        for id in 0..ROWS {
            let by_name = ["apples", "pears", "plums", "quinces"].into_iter().map(str::to_owned).zip(100..).collect();
            let by_number = (8..12).map(|number| (number, ("shelf".to_owned(), true))).collect();
            INVENTORIES.insert(cx, &id, &Inventory { by_name, by_number })?;
            INVENTORIES.patch(cx, &id, |inventory| _ = inventory.by_name.remove("pears"))?;
        }
        Ok(())
    }

    #[command]
    fn renamed_fields(cx: &mut Context<Self>) -> Result<()> {
        for name in ["ann", "bob", "cyd", "dan", "eve", "fay", "gus", "hal", "ida", "jon"] {
            let profile = Profile {
                display_name: name.to_owned(),
                mail_address: None,
                preferred_delivery_window: Some(14),
                last_seen_at: Some(cx.time()),
                visit_count: 0,
            };
            PROFILES.insert(cx, name, &profile)?;
            PROFILES.patch(cx, name, |profile| profile.visit_count += 1)?;
        }
        Ok(())
    }

    #[command]
    fn long_text(cx: &mut Context<Self>) -> Result<()> {
        rewrite_articles(cx, &"The \"quick\" brown fox jumps over the lazy dog, and then rests a while.\n".repeat(60))
    }

    #[command]
    fn chinese(cx: &mut Context<Self>) -> Result<()> {
        rewrite_articles(cx, &"春眠不觉晓，处处闻啼鸟。".repeat(10))
    }

    #[command]
    fn russian(cx: &mut Context<Self>) -> Result<()> {
        rewrite_articles(cx, &"Съешь же ещё этих мягких французских булок, да выпей чаю. ".repeat(5))
    }

    #[command]
    fn versions(cx: &mut Context<Self>) -> Result<()> {
        for id in 0..ROWS {
            let tags = vec!["home".to_owned(), "urgent".to_owned()];
            TASKS.insert(cx, &id, &Task { title: "Water the plants".to_owned(), owner: "ann".to_owned(), tags, priority: 1 })?;
            TASKS.patch(cx, &id, |task| task.priority += 1)?;
        }
        Ok(())
    }

    #[query]
    fn russian_page(cx: &ReadContext) -> Result<Page<(u64, Article)>> {
        ARTICLES.iter(cx).page(None, 8)
    }

    #[query]
    fn index_page(cx: &ReadContext, owner: String) -> Result<Page<(u64, Task)>> {
        TASKS.rows_by(cx, &BY_OWNER, &owner).page(None, 8)
    }
}
