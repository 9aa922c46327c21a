//! Collections after errors, upgrades and rollbacks, in modules that run in the simulator.

mod conversions;
mod corrections;
mod data_check;
mod declarations;
mod exact_values;
mod halves;
mod handled_errors;
mod lost_data;
mod meanings;
mod model;
mod pages;
mod random_changes;
mod row_upgrades;
mod rows;
mod schedules;
mod sessions;
mod tables;
mod totals;
mod typed_jobs;
mod typescript;
mod workers;
