//! A module that uses common crates with their default features, as their READMEs show.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::sync::LazyLock;

use base64::Engine as _;
use ed25519_dalek::{Signer as _, SigningKey, Verifier as _};
use itertools::Itertools as _;
use quorate_guest::prelude::*;
use regex::Regex;
use sha2::Digest as _;
use unicode_normalization::UnicodeNormalization as _;
use unicode_segmentation::UnicodeSegmentation as _;

static NAME: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^\w{3,32}$").unwrap());
static SQUARES: once_cell::sync::Lazy<Vec<u64>> =
    once_cell::sync::Lazy::new(|| (0..10_000).map(|n| n * n).collect());
lazy_static::lazy_static! {
    static ref CUBES: Vec<u64> = (0..10_000).map(|n| n * n * n).collect();
}

quorate_guest::constants!(NAME.is_match("ann"), SQUARES, CUBES);

const ANSWERS: Map<String, String> = Map::new("answers");
const DRAWS: Set<String> = Set::new("draws");

#[derive(Debug, thiserror::Error)]
#[error("no crate is called {0}")]
struct UnknownCrate(String);

pub struct Crates;

#[module(collections(ANSWERS, DRAWS))]
impl Crates {
    /// Gives `input` to a crate, and stores its answer.
    #[command]
    fn compute(cx: &mut Context<Self>, name: String, input: String) -> Result<String> {
        let answer = compute(&name, &input).unwrap_or_else(|error| format!("error: {error}"));
        ANSWERS.insert(cx, &name, &answer)?;
        Ok(answer)
    }

    /// Returns a random value from each of three generators, and stores them.
    #[command]
    fn draw(cx: &mut Context<Self>) -> Result<Vec<String>> {
        let draws = vec![
            uuid::Uuid::new_v4().to_string(),
            rand::random::<u128>().to_string(),
            rand_0_8::random::<u128>().to_string(),
        ];
        for draw in &draws {
            DRAWS.insert(cx, draw)?;
        }
        Ok(draws)
    }

    #[query]
    fn draw_in_query(_cx: &ReadContext) -> Result<u32> {
        Ok(rand::random())
    }

    #[command]
    fn report(_cx: &mut Context<Self>) -> Result<()> {
        log::error!("a line of log: {}", "ü");
        tracing::warn!(order = 7, "a line of tracing");
        tracing::debug!(target: "audit::orders", "a line with a target");
        log::info!(target: "audit", order = "A-7", items = 2; "a line with fields");
        Ok(())
    }

    /// Matches `text` this many `times`. Without a match, it is an empty command.
    #[command]
    fn is_name(_cx: &mut Context<Self>, text: String, times: u32) -> Result<bool> {
        Ok((0..times).all(|_| NAME.is_match(std::hint::black_box(&text))))
    }
}

fn compute(name: &str, input: &str) -> anyhow::Result<String> {
    Ok(match name {
        "base64" => base64::engine::general_purpose::STANDARD.encode(input),
        "chrono" => {
            chrono::DateTime::parse_from_rfc3339(input)?.to_utc().format("%A %H:%M").to_string()
        }
        "csv" => {
            let rows: Vec<(String, u32)> =
                csv::Reader::from_reader(input.as_bytes()).deserialize().try_collect()?;
            format!("{rows:?}")
        }
        "ed25519-dalek" => {
            let key = SigningKey::from_bytes(&hex::decode(input)?[..].try_into()?);
            let signature = key.sign(b"");
            key.verifying_key().verify(b"", &signature)?;
            hex::encode(&signature.to_bytes()[..8])
        }
        "flate2" => {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(input.as_bytes())?;
            let mut text = String::new();
            flate2::read::GzDecoder::new(&encoder.finish()?[..]).read_to_string(&mut text)?;
            text
        }
        "indexmap" => input.chars().collect::<indexmap::IndexSet<_>>().iter().collect(),
        "itertools" => input.chars().sorted().dedup().join("-"),
        "lazy_static" => CUBES[input.parse::<usize>()?].to_string(),
        "num-bigint" => input.parse::<num_bigint::BigUint>()?.pow(100).to_string(),
        "once_cell" => SQUARES[input.parse::<usize>()?].to_string(),
        "pulldown-cmark" => {
            let mut html = String::new();
            pulldown_cmark::html::push_html(&mut html, pulldown_cmark::Parser::new(input));
            html
        }
        "regex" => Regex::new(r"(\d{4})-(\d\d)")?.replace_all(input, "$2/$1").into_owned(),
        "rust_decimal" => {
            (input.parse::<rust_decimal::Decimal>()? * rust_decimal::Decimal::from(3)).to_string()
        }
        "semver" => semver::VersionReq::parse("^1.2")?.matches(&input.parse()?).to_string(),
        "serde_yaml" => {
            serde_json::to_string(&serde_yaml::from_str::<BTreeMap<String, Vec<u8>>>(input)?)?
        }
        "sha2" => hex::encode(&sha2::Sha256::digest(input)[..8]),
        "time" => {
            let format = time::format_description::well_known::Rfc3339;
            time::OffsetDateTime::parse(input, &format)?.unix_timestamp().to_string()
        }
        "toml" => serde_json::to_string(&input.parse::<toml::Table>()?)?,
        "unicode-normalization" => input.nfkc().collect(),
        "unicode-segmentation" => input.graphemes(true).rev().collect(),
        "url" => url::Url::parse(input)?.to_string(),
        _ => return Err(UnknownCrate(name.to_owned()).into()),
    })
}
