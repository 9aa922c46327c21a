//! Generates the customers that the task `import` reads, and that the later tasks work on.

use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::iter::repeat_with;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use fastrand::Rng;
use serde_json::json;
use tempfile::TempDir;

use crate::disk;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// Ascending integers as keys, and rows of four short strings and a number
    Plain,
    /// Rows with a string of 4 KiB
    Large,
    /// An object with an address and three purchases replaces one of the strings
    Nested,
    /// The keys are strings in random order
    TextKeys,
}

/// A CSV file with a header. It is the same for all systems and rounds.
pub(super) struct CustomerFile {
    pub(super) rows: usize,
    /// The sum of all balances, in cents.
    cents: u64,
    directory: TempDir,
}

impl CustomerFile {
    pub(super) fn write(shape: Shape, rows: usize) -> Result<Self> {
        let mut customers = Self { rows, cents: 0, directory: disk::temporary_folder()? };
        let mut csv = BufWriter::new(File::create(customers.path())?);
        let random = &mut Rng::with_seed(0);
        writeln!(csv, "id,email,name,city,note,euros")?;
        for number in 0..rows {
            let id = if shape == Shape::TextKeys { word(random, 24) } else { number.to_string() };
            let email = format!("{}@example.org", word(random, 17));
            let name = format!("Name {}", word(random, 10));
            let city = format!("City {}", random.u32(..1000));
            let note = note(shape, random).replace('"', "\"\"");
            let euros = random.u64(..5000);
            writeln!(csv, "{id},{email},{name},{city},\"{note}\",{euros}")?;
            customers.cents += 100 * euros;
        }
        // Otherwise the kernel would write the file during a measurement.
        csv.into_inner()?.sync_all()?;
        Ok(customers)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("customers.csv")
    }

    /// Returns the path for an export, on the disk of the servers.
    pub(super) fn export_path(&self) -> PathBuf {
        self.directory.path().join("export")
    }

    pub(super) fn check_count(&self, count: usize) -> Result<()> {
        ensure!(count == self.rows, "there are {count} rows instead of {}", self.rows);
        Ok(())
    }

    /// Fails unless the export has a line for each customer.
    pub(super) fn check_export(&self) -> Result<()> {
        self.check_count(BufReader::new(File::open(self.export_path())?).lines().count())
    }

    pub(super) fn check_cents(&self, sum: u64) -> Result<()> {
        ensure!(sum == self.cents, "the rows have {sum} cents instead of {}", self.cents);
        Ok(())
    }
}

fn note(shape: Shape, random: &mut Rng) -> String {
    match shape {
        Shape::Plain | Shape::TextKeys => {
            format!("leave the parcel at the door of flat {}", random.u32(..100))
        }
        Shape::Large => word(random, 4096),
        Shape::Nested => {
            let address = json!({ "street": word(random, 16), "zip": word(random, 5) });
            let purchases = [1, 2, 3].map(|count| {
                json!({ "item": word(random, 12), "count": count, "tags": [word(random, 6), word(random, 6)] })
            });
            json!({ "address": address, "purchases": purchases }).to_string()
        }
    }
}

fn word(random: &mut Rng, letters: usize) -> String {
    repeat_with(|| random.lowercase()).take(letters).collect()
}
