//! The check of a deployment warns of a new or changed migration that will never run.

use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

const POINTS: Map<u32, u32> = Map::new("points");

/// Defines a module whose migration from version 1 calls a function with this body.
macro_rules! version {
    ($name:ident, |$cx:ident| $body:expr) => {
        struct $name;

        #[module(name = "club", state_version = 2, collections(POINTS))]
        impl $name {
            #[migrate(from = 1)]
            fn up(cx: &mut Context<Self>) -> Result<()> {
                Self::fill(cx)
            }

            fn fill($cx: &mut Context<Self>) -> Result<()> {
                $body
            }
        }
    };
}

struct First;

#[module(name = "club", collections(POINTS))]
impl First {}

struct WithoutMigration;

#[module(name = "club", state_version = 2, collections(POINTS))]
impl WithoutMigration {}

version!(Branch, |cx| POINTS.insert(cx, &1, &10));
version!(SameMigration, |cx| POINTS.insert(cx, &1, &10,));
version!(Merged, |cx| POINTS.insert(cx, &1, &10).and_then(|()| POINTS.insert(cx, &2, &500)));

fn warnings<Old: ExportedModule, New: ExportedModule>() -> String {
    Sim::native::<Old>().upgrade_to::<New>(b"").unwrap().machine().upgrade_warnings().join("\n")
}

#[test]
fn migration_that_has_changed_or_is_new_is_reported_if_it_will_not_run() {
    assert!(warnings::<Branch, Merged>().contains("version 1 has changed, but will not run"));
    assert!(warnings::<WithoutMigration, Merged>().contains("version 1 is new, but will not run"));
}

#[test]
fn migration_that_runs_stays_or_is_deleted_has_no_warning() {
    assert_eq!(warnings::<First, Merged>(), "");
    assert_eq!(warnings::<Branch, SameMigration>(), "");
    assert_eq!(warnings::<Branch, WithoutMigration>(), "");
}
