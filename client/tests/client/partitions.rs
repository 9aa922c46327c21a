//! Tests that `PartitionedClient` chooses the same partition for a key as the libraries for modules do.

use quorate_client::{Client, ConnectError, PartitionedClient};
use serde_json::Value;

/// Returns a client of `count` partitions. It never connects.
fn client(count: usize) -> Result<PartitionedClient, ConnectError> {
    PartitionedClient::new((0..count).map(|_| Client::builder(["tcp://127.0.0.1:1"])))
}

#[tokio::test]
async fn keys_go_to_the_partitions_of_the_golden_cases() {
    let cases = include_str!("../../../guest-sdk/tests/golden/partitions.json");
    let cases: Vec<Value> = serde_json::from_str(cases).unwrap();
    assert!(!cases.is_empty());
    for case in cases {
        let key = case["key"].as_str().unwrap();
        // For each number of partitions, the case names the partition of the key, counted from 1.
        for (count, partition) in case["partitions"].as_object().unwrap() {
            let client = client(count.parse().unwrap()).unwrap();
            let index = partition.as_u64().unwrap() as usize - 1;
            let expected = &client.partitions()[index];
            assert!(std::ptr::eq(client.for_key(key), expected), "{case}");
        }
    }
}

#[tokio::test]
async fn service_has_1_to_64_partitions() {
    for count in [0, 65] {
        assert_eq!(client(count).unwrap_err(), ConnectError::InvalidPartitionCount { count });
    }
}
