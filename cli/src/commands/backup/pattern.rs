//! Finds the archives of a service's clusters, from a location with a placeholder such as `s3://backups/{name}`.
//!
//! A cluster keeps its archive for life. The first one can have either of two names
//! ([`Services::cluster_names`]), so this file looks which archive exists.

use std::cmp::Reverse;

use quorate_backup::{Keys, Reader};
use quorate_operator::Cluster;

use super::location::open_if_present;
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::services::Services;

/// Stands for the name of a cluster.
pub(crate) const PLACEHOLDER: &str = "{name}";

/// The archives that one cluster can have.
#[derive(Debug, Clone)]
pub(crate) struct PossibleArchives {
    /// Never empty. A new archive would be the first one.
    archives: Vec<NamedArchive>,
}

#[derive(Debug, Clone)]
pub(crate) struct NamedArchive {
    /// The name that has replaced the placeholder.
    pub(crate) name: String,
    /// A directory or a bucket.
    pub(crate) location: String,
}

/// A partition or spare that the user has chosen.
pub(super) struct ChosenCluster {
    pub(super) partition: u32,
    pub(super) cluster: Cluster,
    pub(super) archives: PossibleArchives,
}

impl PossibleArchives {
    pub(crate) fn new(pattern: &str, file: &Services, service: &str, partition: u32) -> Self {
        let names = file.cluster_names(service, partition).into_iter();
        let archives = names
            .map(|name| NamedArchive { location: pattern.replace(PLACEHOLDER, &name), name })
            .collect();
        Self { archives }
    }

    /// Returns the archive that a new cluster would get.
    pub(crate) fn first(&self) -> &NamedArchive {
        &self.archives[0]
    }

    pub(crate) fn name(&self) -> &str {
        &self.first().name
    }

    /// Returns the archive that was continued last, or else a new one.
    pub(super) async fn current(&self) -> Result<NamedArchive> {
        Ok(self.newest_first().await?.remove(0))
    }

    /// Returns the archives that have a backup, beginning with the archive that ends last.
    /// Without any backup, returns a new archive.
    pub(crate) async fn newest_first(&self) -> Result<Vec<NamedArchive>> {
        if self.archives.len() == 1 {
            return Ok(self.archives.clone());
        }
        let mut found = Vec::new();
        let mut errors = Vec::new();
        for archive in &self.archives {
            match end_of(&archive.location).await {
                Ok(Some(end_us)) => found.push((end_us, archive.clone())),
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
        if found.is_empty() {
            return match errors.into_iter().next() {
                Some(error) => Err(error),
                None => Ok(vec![self.first().clone()]),
            };
        }
        // The credentials may be limited to the archive that exists.
        for error in errors {
            tracing::warn!("{} may have another archive: {}", self.name(), error.message());
        }
        found.sort_by_key(|(end_us, _)| Reverse(*end_us));
        Ok(found.into_iter().map(|(_, archive)| archive).collect())
    }
}

/// Returns the time up to which an archive has every command, or `None` if no backup has written to it.
async fn end_of(location: &str) -> Result<Option<u64>> {
    let Some(store) = open_if_present(location)? else { return Ok(None) };
    let reader = Reader::open(&*store, Keys::default(), "").await?;
    let ends = reader.timelines().into_iter().map(|timeline| {
        let archive = reader.archive(timeline);
        archive.newest().map_or(0, |span| archive.complete_until(&span))
    });
    Ok(ends.max())
}

/// Returns the partitions and spares of the chosen service, unless `--partition` names one. Asks no cluster.
pub(super) fn chosen_clusters(pattern: &str, options: &GlobalArgs) -> Result<Vec<ChosenCluster>> {
    let Some(service) = options.chosen_service()? else {
        let text =
            format!("{PLACEHOLDER} stands for the clusters of a service, so it needs --service");
        return Err(CliError::input(text));
    };
    let file = Services::read(options)?;
    let mut chosen = Vec::new();
    for listed in options.chosen_clusters_and_spares(&service) {
        let partition = listed.place.partition;
        let archives = PossibleArchives::new(pattern, &file, &service.name, partition);
        if partition > 1 && file.get(archives.name()).is_ok() {
            let name = archives.name();
            let text =
                format!("{} and the service {name} would have the same archive", listed.place);
            return Err(CliError::input(text));
        }
        chosen.push(ChosenCluster { partition, cluster: listed.into_cluster()?, archives });
    }
    Ok(chosen)
}
