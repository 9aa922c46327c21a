//! Problems of a cluster as a part of a service: stuck messages, and a wrong entry in the file of services.

use tokio::time::Instant;

use super::LEADER_TIMEOUT;
use crate::client::leader::LeaderClient;
use crate::client::place::{check_stored, service_info};
use crate::options::GlobalArgs;
use crate::terminal::escape::one_line;

/// Asks the leader at the admin address `leader`.
pub(super) async fn problems(options: &GlobalArgs, leader: &str) -> Vec<String> {
    let leader = LeaderClient::new(options, Instant::now() + LEADER_TIMEOUT).at(leader.to_owned());
    let info = match service_info(leader).await {
        Ok(info) => info,
        Err(error) => {
            return vec![format!("it is unknown whether messages are stuck: {}", error.message())];
        }
    };
    let misplaced = options.place().and_then(|listed| match &info.place {
        Some(stored) => check_stored(&listed, stored).err(),
        None => (listed.count > 1)
            .then(|| "the cluster has no place yet: deploy to the whole service".to_owned()),
    });
    misplaced.iter().chain(&info.stuck_pairs).map(|problem| one_line(problem)).collect()
}
