//! Shows where the calls of a script have spent their fuel: as a flame graph, and as a list of functions.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_engine::ProfileFrame;
use svg::Document;
use svg::node::element::{Group, Rectangle, Text, Title};

/// Sizes in the picture, in pixels.
const WIDTH: f64 = 1600.0;
const ROW_HEIGHT: f64 = 18.0;
const FONT_SIZE: f64 = 12.0;
const CHARACTER_WIDTH: f64 = 7.3;
/// Narrower frames are left out.
const FRAME_WIDTH_MIN: f64 = 0.3;

/// The fuel of one function, from all its callers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FunctionFuel {
    pub(super) name: String,
    pub(super) own: u64,
    /// Includes the functions that it has called.
    pub(super) total: u64,
}

/// Returns the `count` functions that have used the most fuel themselves.
pub(super) fn costliest_functions(root: &ProfileFrame, count: usize) -> Vec<FunctionFuel> {
    let mut functions = BTreeMap::<&str, FunctionFuel>::new();
    let mut pending: Vec<_> = root.children.iter().collect();
    while let Some(frame) = pending.pop() {
        let function = functions.entry(&frame.name).or_default();
        function.name.clone_from(&frame.name);
        function.own += frame.own_fuel;
        function.total += frame.fuel;
        pending.extend(&frame.children);
    }
    let mut functions: Vec<_> = functions.into_values().collect();
    functions.sort_by_key(|function| std::cmp::Reverse(function.own));
    functions.truncate(count);
    functions
}

/// Returns a flame graph as SVG. Each function is a bar as wide as its fuel, below the function that has called it.
pub(super) fn draw(root: &ProfileFrame) -> String {
    let total = root.fuel.max(1) as f64;
    let mut document = Document::new().set("font-family", "monospace").set("font-size", FONT_SIZE);
    let mut height: f64 = 0.0;
    let mut pending = vec![Bar { frame: root, x: 0.0, y: 0.0, width: WIDTH }];
    while let Some(bar) = pending.pop() {
        height = height.max(bar.y + ROW_HEIGHT);
        let mut x = bar.x;
        for frame in &bar.frame.children {
            let width = frame.fuel as f64 / total * WIDTH;
            if width >= FRAME_WIDTH_MIN {
                pending.push(Bar { frame, x, y: bar.y + ROW_HEIGHT, width });
            }
            x += width;
        }
        document = document.add(bar.draw());
    }
    document.set("viewBox", (0.0, 0.0, WIDTH, height)).to_string()
}

/// Returns true for a file from [`draw`], which all releases begin alike.
pub(super) fn is_flame_graph(content: &[u8]) -> bool {
    content.starts_with(br#"<svg font-family="monospace" font-size="12" viewBox="0 0 1600 "#)
}

struct Bar<'a> {
    frame: &'a ProfileFrame,
    x: f64,
    y: f64,
    width: f64,
}

impl Bar<'_> {
    fn draw(&self) -> Group {
        let ProfileFrame { name, fuel, own_fuel, .. } = self.frame;
        let percent = self.width / WIDTH * 100.0;
        let title =
            Title::new(format!("{name}: {fuel} fuel ({percent:.1}%), {own_fuel} of it its own"));
        let rectangle = Rectangle::new()
            .set("x", format!("{:.1}", self.x))
            .set("y", self.y)
            .set("width", format!("{:.1}", self.width))
            .set("height", ROW_HEIGHT - 1.0)
            .set("stroke", "white")
            .set("stroke-width", 0.3)
            .set("fill", format!("hsl({}, 85%, 68%)", self.hue()));
        let label = Text::new(self.label())
            .set("x", format!("{:.1}", self.x + 3.0))
            .set("y", self.y + FONT_SIZE + 1.0);
        Group::new().add(title).add(rectangle).add(label)
    }

    /// Functions of one crate have one colour, between red and yellow.
    fn hue(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.frame.name.trim_start_matches('<').split(':').next().hash(&mut hasher);
        hasher.finish() % 56
    }

    /// Returns as much of the name as fits. The end of a name says the most.
    fn label(&self) -> String {
        let room = ((self.width - 6.0) / CHARACTER_WIDTH) as usize;
        let name = &self.frame.name;
        match name.chars().count().checked_sub(room) {
            None | Some(0) => name.clone(),
            Some(_) if room < 4 => String::new(),
            Some(excess) => std::iter::once('…').chain(name.chars().skip(excess + 1)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(name: &str, own_fuel: u64, children: Vec<ProfileFrame>) -> ProfileFrame {
        let fuel = own_fuel + children.iter().map(|child| child.fuel).sum::<u64>();
        ProfileFrame { name: name.to_owned(), own_fuel, fuel, children }
    }

    #[test]
    fn function_adds_up_its_callers_and_its_name_stays_text() {
        let shared = |fuel| frame("<script> & more", fuel, Vec::new());
        let root = frame(
            "all",
            0,
            vec![frame("a", 10, vec![shared(30)]), frame("b", 20, vec![shared(40)])],
        );
        let costliest = costliest_functions(&root, 2);
        let figures: Vec<_> = costliest.iter().map(|f| (f.name.as_str(), f.own, f.total)).collect();
        assert_eq!(figures, [("<script> & more", 70, 70), ("b", 20, 60)]);
        let picture = draw(&root);
        assert!(picture.contains("&lt;script&gt; &amp; more: 40 fuel (40.0%)"), "{picture}");
        assert!(!picture.contains("<script"));
        assert!(is_flame_graph(picture.as_bytes()) && !is_flame_graph(b"<svg></svg>"));
    }
}
