//! Collections after errors, upgrades and rollbacks, in modules that run in the simulator.

mod changed_indexes;
mod conversions;
mod corrections;
mod data_check;
mod declarations;
mod exact_values;
mod halves;
mod handled_errors;
mod live_sessions;
mod lost_data;
mod meanings;
mod model;
mod pages;
mod random_changes;
mod removed_indexes;
mod row_upgrades;
mod rows;
mod schedules;
mod sessions;
mod steps;
mod tables;
mod totals;
mod typed_jobs;
mod typescript;
mod unfinished_indexes;
mod workers;
