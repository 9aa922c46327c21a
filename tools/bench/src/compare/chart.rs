//! Draws the main results of `quorate-bench compare` as an SVG bar chart. Each *panel* shows one result, with a bar for
//! each system.
//!
//! The chart has no background, and its colours have enough contrast to both white and black.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::SystemName;
use super::ratios::{Figure, with_commas};
use super::results::{Medians, Table};

/// The result that each panel shows. There are two panels in a row.
const PANELS: [Figure; 4] = [
    Figure { table: Table::Writes, load: ("in-flight", 256) },
    Figure { table: Table::Reads, load: ("in-flight", 256) },
    Figure { table: Table::Writes, load: ("in-flight", 1) },
    Figure { table: Table::Transfers, load: ("accounts", 10) },
];
const BLUE: &str = "#2f81f7";
const GREY: &str = "#737d87";
/// The system, label, colour and opacity of each bar.
const BARS: [(SystemName, &str, &str, f64); 8] = [
    (SystemName::Quorate, "Quorate, Rust client", BLUE, 1.0),
    (SystemName::TypeScript, "Quorate, TypeScript client", BLUE, 1.0),
    (SystemName::Http, "Quorate, HTTP", BLUE, 0.6),
    (SystemName::Nats, "NATS", GREY, 0.6),
    (SystemName::Etcd, "etcd", GREY, 0.6),
    (SystemName::EtcdNode, "etcd, Node.js client", GREY, 0.6),
    (SystemName::ZooKeeper, "ZooKeeper", GREY, 0.6),
    (SystemName::Restate, "Restate", GREY, 0.6),
];
/// Sizes in pixels.
const PANEL_WIDTH: usize = 420;
const NAME_WIDTH: usize = 180;
const LONGEST_BAR: f64 = 170.0;
const LINE_HEIGHT: usize = 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Results of `compare --json`
    json: PathBuf,
    /// File for the chart
    svg: PathBuf,
}

pub(crate) fn run(Arguments { json, svg }: &Arguments) -> Result<()> {
    let read = || anyhow::Ok(serde_json::from_slice(&fs::read(json)?)?);
    write(&Medians(read().with_context(|| format!("read {}", json.display()))?), svg)
}

pub(super) fn write(medians: &Medians, file: &Path) -> Result<()> {
    let mut body = String::new();
    let mut height = 0;
    for row in PANELS.chunks(2) {
        let top = height;
        for (column, figure) in row.iter().enumerate() {
            let bottom = panel(&mut body, medians, *figure, column * PANEL_WIDTH, top)?;
            height = height.max(bottom);
        }
    }
    ensure!(!body.is_empty(), "the results have nothing that the chart shows");
    let width = 2 * PANEL_WIDTH;
    let height = height - LINE_HEIGHT / 2;
    let svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         viewBox=\"0 0 {width} {height}\" font-family=\"system-ui, sans-serif\" font-size=\"13\" \
         fill=\"{GREY}\">\n<title>Speed of Quorate beside other systems</title>\n{body}</svg>\n"
    );
    fs::write(file, svg).with_context(|| format!("write {}", file.display()))
}

/// Draws a bar for each system that has this result, the best first. Returns the y coordinate at which the next panel
/// can begin.
fn panel(
    out: &mut String,
    medians: &Medians,
    figure: Figure,
    left: usize,
    top: usize,
) -> Result<usize> {
    let bars = BARS.iter().filter_map(|bar| Some((bar, figure.of(medians, bar.0)?)));
    let mut bars: Vec<_> = bars.collect();
    bars.sort_by(|(_, a), (_, b)| figure.compare_merit(*b, *a));
    let Some(largest) = bars.iter().map(|(_, value)| *value).reduce(f64::max) else {
        return Ok(top);
    };
    let hint = if figure.is_time() { " (less is better)" } else { "" };
    let title = figure.title();
    // `y` is the baseline of the current line of text. The small numbers below are margins in pixels.
    let mut y = top + 16;
    writeln!(
        out,
        r#"<text x="{left}" y="{y}"><tspan font-weight="700">{title}</tspan>{hint}</text>"#
    )?;
    y += 2;
    for ((_, name, colour, opacity), value) in bars {
        y += LINE_HEIGHT;
        let x = left + NAME_WIDTH;
        let width = (value / largest * LONGEST_BAR).max(1.0);
        let bar_top = y - 11;
        let name_end = x - 8;
        let label_start = x as f64 + width + 6.0;
        let label = if figure.is_time() { format!("{value:.2} ms") } else { rate(value) };
        writeln!(
            out,
            r#"<text x="{name_end}" y="{y}" text-anchor="end">{name}</text>
<rect x="{x}" y="{bar_top}" width="{width:.1}" height="13" rx="2" fill="{colour}" opacity="{opacity}"/>
<text x="{label_start:.1}" y="{y}">{label}</text>"#
        )?;
    }
    Ok(y + LINE_HEIGHT)
}

/// Rounds a rate to three significant digits: 12345 becomes `12,300`.
fn rate(value: f64) -> String {
    let step = 10_f64.powf(value.log10().floor() - 2.0).max(1.0);
    with_commas(((value / step).round() * step) as u64)
}
