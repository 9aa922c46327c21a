//! Lists the collections of a module, such as its maps and tables, with their columns and indexes.
//!
//! [`Application`] has the stored data, and the module's *declarations*, each of which describes one collection or
//! index. The list leaves out the records that the SDK, the module's library, keeps for itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_admin_api::{Catalog, CatalogCollection, CatalogIndex, Described};
use quorate_core::state::Fault;
use quorate_upgrade::declared::Declared;

use crate::application::{is_library_name, key_types, rows_prefix, undeclared};
use crate::pages::{COUNT_EFFORT_MAX, KeyCount, Span};
use crate::{Application, collections};

impl Application {
    /// Lists the declared collections, and the stored ones that the module does not declare, in the order of their
    /// names.
    pub fn catalog(&self) -> Result<Catalog, Fault> {
        let mut by_name = BTreeMap::new();
        for declared in self.declarations() {
            if declared.has_rows() {
                let count = Span::with_prefix(rows_prefix(declared)).count(&*self.state)?;
                by_name.insert(declared.name.clone(), self.catalog_collection(declared, count)?);
            }
        }
        // Then scan the data, for the collections that the module does not declare. The scan has a limit, so
        // `stored.complete` says whether it has found all of them.
        let stored = collections(&mut Arc::clone(&self.state), COUNT_EFFORT_MAX)?;
        for found in stored.collections {
            if self.find(&found.name).is_none() && !is_library_name(&found.name) {
                let count = KeyCount { keys: found.keys, more: found.more };
                let collection = self.catalog_collection(&undeclared(&found.name), count)?;
                by_name.insert(found.name, collection);
            }
        }
        Ok(Catalog {
            described: self.described(),
            collections: by_name.into_values().collect(),
            complete: stored.complete,
        })
    }

    /// Returns the level of detail in which the module describes its collections.
    fn described(&self) -> Described {
        match &self.declared {
            None => Described::No,
            // The library of release 0.1.3 declares its collections without the types of their keys.
            Some(all) if all.iter().all(|declared| declared.key.is_some()) => Described::Fully,
            Some(_) => Described::Partly,
        }
    }

    /// Describes one collection. Counting stops at a limit, and `count.more` then says that there are further keys.
    fn catalog_collection(
        &self,
        declared: &Declared,
        count: KeyCount,
    ) -> Result<CatalogCollection, Fault> {
        let is_jobs = declared.kind == "jobs";
        Ok(CatalogCollection {
            name: declared.name.clone(),
            kind: declared.kind.clone(),
            keys: count.keys,
            more: count.more,
            key: known_type_names(declared),
            codec: declared.codec.clone(),
            version: declared.version,
            editable: declared.is_editable,
            retryable: is_jobs && declared.is_editable && !declared.forbids_retries,
            columns: declared.columns.clone(),
            indexes: self.indexes_of(&declared.name),
            jobs: if is_jobs { Some(self.job_counts(&declared.name)?) } else { None },
        })
    }

    fn indexes_of(&self, table: &str) -> Vec<CatalogIndex> {
        let mut indexes = Vec::new();
        for declared in self.declarations() {
            if let Some(options) = &declared.index
                && options.table == table
            {
                indexes.push(CatalogIndex {
                    name: declared.name.clone(),
                    field: known_type_names(declared),
                    unique: options.unique,
                    staged: options.staged,
                });
            }
        }
        indexes
    }
}

/// Returns the name of the type of each part of the key. Returns `None` if the module does not declare these types, or
/// if this node does not know one of them.
fn known_type_names(declared: &Declared) -> Option<Vec<String>> {
    key_types(declared)?;
    declared.key.clone()
}
