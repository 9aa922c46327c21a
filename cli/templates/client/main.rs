//! Calls the module @name@ of a running cluster.

use @crate@::@module@Calls;

use quorate_client::Client;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoint = std::env::args().nth(1).unwrap_or_else(|| "tcp://127.0.0.1:7400".to_owned());
    let client = Client::builder([endpoint]).connect().await?;

    let applied = client.@command@.await?;
    println!("{:?} at log index {}", applied.response, applied.commit_index);

    let answer = client.@typed-query@.await?;
    println!("{:?}", answer.answer);

    client.close().await?;
    Ok(())
}
