//! Counts the keys and bytes of all collections. A node counts only for a moment in each request, and this file adds
//! up the pages.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_admin_api::{
    CollectionInfo, CollectionSize, Collections, DataAt, SizePage, SizeSelection,
};
use quorate_rows::COLLECTIONS_MAX;
use serde::Serialize;
use tokio::time::Instant;

use crate::waiting::Wait;
use crate::{AdminClient, RequestError};

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct CountedCollections {
    #[serde(flatten)]
    pub list: Collections,
    /// The log index at the end of the count. Absent if no entry was applied during the count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_index: Option<String>,
}

impl From<Collections> for CountedCollections {
    fn from(list: Collections) -> Self {
        Self { list, last_index: None }
    }
}

impl AdminClient {
    /// Counts all data. Each page after the first has `page_timeout` anew. If the node has too many
    /// collections, returns the node's own list, which says where it has stopped counting.
    pub async fn count_collections(
        &self,
        stale: bool,
        page_timeout: Duration,
    ) -> Result<DataAt<CountedCollections>, RequestError> {
        let later = || self.until(Instant::now() + page_timeout);
        let get_page = async |from: Option<String>| {
            let node = if from.is_some() { later() } else { self.clone() };
            node.sizes(&SizeSelection { from, rows: false, stale }).await
        };
        if let Some(counted) = add_pages(get_page).await? {
            return Ok(counted);
        }
        let DataAt { node_id, index, stale, data } = later().collections(stale).await?;
        Ok(DataAt { node_id, index, stale, data: data.into() })
    }
}

/// Returns `None` if the node has too many collections.
async fn add_pages(
    get_page: impl AsyncFn(Option<String>) -> Result<DataAt<SizePage>, RequestError>,
) -> Result<Option<DataAt<CountedCollections>>, RequestError> {
    let mut page = get_page(None).await?;
    let _wait = Wait::for_work("the node to count the data");
    let index = page.index;
    let mut totals = BTreeMap::<String, CollectionSize>::new();
    loop {
        for (name, size) in page.data.sizes {
            let total = totals.entry(name).or_default();
            total.keys += size.keys;
            total.bytes += size.bytes;
        }
        if totals.len() > COLLECTIONS_MAX {
            return Ok(None);
        }
        let Some(next) = page.data.next else { break };
        page = get_page(Some(next)).await?;
    }
    let collections = totals.into_iter().map(|(name, size)| CollectionInfo {
        name,
        keys: size.keys,
        more: false,
        bytes: Some(size.bytes),
    });
    let data = CountedCollections {
        list: Collections { collections: collections.collect(), complete: true },
        last_index: if page.index == index { None } else { Some(page.index.to_string()) },
    };
    Ok(Some(DataAt { node_id: page.node_id, index, stale: page.stale, data }))
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;

    fn page(index: u64, next: Option<&str>) -> DataAt<SizePage> {
        let sizes = [("a".to_owned(), CollectionSize { keys: 2, bytes: 30 })].into();
        let data = SizePage { sizes, next: next.map(str::to_owned) };
        DataAt { node_id: Some(1), index, stale: false, data }
    }

    #[tokio::test]
    async fn pages_are_added_up() {
        let get_page = async |from: Option<String>| match from {
            None => Ok(page(7, Some("61"))),
            Some(_) => Ok(page(9, None)),
        };
        let counted = json!(add_pages(get_page).await.unwrap());
        let expected = json!([{"name": "a", "keys": 4, "more": false, "bytes": 60}]);
        assert_eq!(counted["collections"], expected);
        assert_eq!(counted["index"], "7");
        assert_eq!(counted["last-index"], "9");
    }

    #[tokio::test]
    async fn failed_page_gives_no_count() {
        let get_page = async |from: Option<String>| match from {
            None => Ok(page(7, Some("61"))),
            Some(_) => Err(RequestError::NoAnswer("reset".to_owned())),
        };
        add_pages(get_page).await.unwrap_err();
    }

    #[tokio::test]
    async fn node_that_cannot_count_is_an_error() {
        let body = br#"{"error":{"code":"not-found","message":"no such path"}}"#;
        let get_page = async |_| Err(RequestError::from_response(StatusCode::NOT_FOUND, body));
        assert!(add_pages(get_page).await.is_err());
    }
}
