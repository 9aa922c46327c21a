//! The check of a deployment objects to a new or changed migration or `init` that will never run.

use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::objections;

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

fn refusal<Old: ExportedModule, New: ExportedModule>() -> String {
    objections::<_, New>(Sim::native::<Old>()).join("\n")
}

#[test]
fn migration_that_has_changed_or_is_new_is_reported_if_it_will_not_run() {
    assert!(refusal::<Branch, Merged>().contains("version 1 has changed, but will not run"));
    assert!(refusal::<WithoutMigration, Merged>().contains("version 1 is new, but will not run"));
}

#[test]
fn migration_that_runs_stays_or_is_deleted_has_no_objection() {
    assert_eq!(refusal::<First, Merged>(), "");
    assert_eq!(refusal::<Branch, SameMigration>(), "");
    assert_eq!(refusal::<Branch, WithoutMigration>(), "");
}

/// Defines a module whose `init` stores these points.
macro_rules! installing {
    ($name:ident, $points:literal) => {
        struct $name;

        #[module(name = "club", collections(POINTS))]
        impl $name {
            #[init]
            fn init(cx: &mut Context<Self>) -> Result<()> {
                POINTS.insert(cx, &1, &$points)
            }
        }
    };
}

installing!(WithInit, 10);
installing!(SameInit, 10);
installing!(OtherInit, 20);

#[test]
fn init_is_reported_if_it_would_leave_other_data() {
    assert!(refusal::<First, WithInit>().starts_with("unrun-init: the new init sets points, but"));
    assert!(refusal::<WithInit, OtherInit>().starts_with("unrun-init: "));
    assert_eq!(refusal::<WithInit, SameInit>(), "");
    assert_eq!(refusal::<WithInit, First>(), "");
}

#[test]
fn init_whose_work_a_migration_does_has_no_objection() {
    struct Both;

    #[module(name = "club", state_version = 2, collections(POINTS))]
    impl Both {
        #[init]
        fn init(cx: &mut Context<Self>) -> Result<()> {
            POINTS.insert(cx, &1, &10)
        }

        #[migrate(from = 1)]
        fn up(cx: &mut Context<Self>) -> Result<()> {
            Self::init(cx)
        }
    }

    assert_eq!(refusal::<First, Both>(), "");
}
