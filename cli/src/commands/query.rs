//! `quorate query`: sends a query to the module.

use clap::Args;
use futures::future::join_all;
use quorate_layout::place::Place;
use quorate_operator::{CallKind, Cluster, Partitions, Reply};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::call_args::{CallArgs, WrittenCall};
use crate::error::{CliError, Exit, Result, Slug};
use crate::options::{Format, GlobalArgs};
use crate::payload::by_name;
use crate::terminal::output::{print_partitions, print_result};

pub(crate) const HELP: &str = "\
In a service with partitions, a query is routed by its partition key. A query without one needs
--partition or --all-partitions.

Examples:
  quorate query
  quorate query get key=a
  quorate query null -o json
  quorate query '{\"get\":{\"key\":\"a\"}}' --stale -o json
  quorate query total --service bank --all-partitions";

#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) call: CallArgs,
    /// Accept old data from any node; needs no leader and no session
    #[arg(long)]
    pub(crate) stale: bool,
    /// Ask each partition of the service; fails unless all of them answer
    #[arg(long)]
    all_partitions: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct QueryOutput<'a> {
    applied_index: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<&'a RawValue>,
    /// Replaces `response` if the answer is not shown as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    response_hex: Option<String>,
}

impl<'a> QueryOutput<'a> {
    fn new(reply: &'a Reply) -> Self {
        Self {
            applied_index: reply.index.to_string(),
            response: reply.payload.json(),
            response_hex: reply.payload.hex(),
        }
    }
}

pub(crate) async fn run(args: &QueryArgs, options: &GlobalArgs) -> Result {
    let partitions = options.partitions().await?;
    let deadline = Instant::now() + options.timeout;
    if args.call.payload.is_empty() {
        let schema = partitions.schema(deadline).await?;
        return by_name::list(&schema, CallKind::Query, options);
    }
    if args.all_partitions {
        return ask_all(args, &partitions, options, deadline).await;
    }
    let send =
        async |query: WrittenCall, cluster: &Cluster| ask_one(args, query, cluster, deadline).await;
    let answer = args.call.send_routed(CallKind::Query, &partitions, deadline, send).await?;
    let reply = &answer.reply;
    let output = QueryOutput::new(reply);
    match answer.only_of {
        None => print_result(&output, |_| reply.payload.text(), options)?,
        // The shape differs, so that a script cannot read the part as the whole.
        Some(place) => {
            let part =
                json!({ "partition": place.partition, "count": place.count, "part": output });
            let text = |_: &Value| format!("{place} alone: {}", reply.payload.text());
            print_result(&part, text, options)?
        }
    };
    if args.stale && options.output == Format::Text {
        eprintln!("as of log index {}", reply.index);
    }
    Ok(Exit::OK)
}

/// Prints nothing unless all partitions answer, so that a script cannot mistake a part for the whole.
async fn ask_all(
    args: &QueryArgs,
    partitions: &Partitions,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result {
    let clusters = partitions.all()?;
    // Check that the flags have selected all partitions. Only with `--service` does a cluster have a `place`, such as
    // `bank 2 of 4`. With `--partition` too, `clusters` would have only one of these four.
    let is_whole_service =
        clusters[0].place().is_some_and(|place| place.count as usize == clusters.len());
    if !is_whole_service {
        return Err(CliError::input("--all-partitions needs --service, and no --partition"));
    }
    let query = WrittenCall::read(&args.call.payload)?;
    let requests = clusters.iter().map(|&cluster| ask(args, query.clone(), cluster, deadline));
    // Wait for all requests even after one has failed, so that the others close their sessions.
    let results = join_all(requests).await;
    let replies = results.into_iter().collect::<Result<Vec<Reply>>>()?;

    let outputs: Vec<_> = replies.iter().map(QueryOutput::new).collect();
    // Partitions are numbered from 1.
    let text_of = |partition: u32| replies[partition as usize - 1].payload.text();
    print_partitions(&outputs, |partition, _| text_of(partition), options)
}

struct Answer {
    reply: Reply,
    /// Set if the flags stand for a whole service, but have reached only this partition.
    only_of: Option<Place>,
}

/// Like [`ask`]. The endpoints of a partition also reach it, because a client may have no services file.
async fn ask_one(
    args: &QueryArgs,
    query: WrittenCall,
    cluster: &Cluster,
    deadline: Instant,
) -> Result<Answer> {
    match ask(args, query.clone(), cluster, deadline).await {
        Err(refusal) if refusal.slug() == Slug::WrongPlace && cluster.place().is_none() => {
            let place = cluster.unsplit_place(deadline).await?.ok_or(refusal)?;
            tracing::warn!("--service reaches all partitions");
            let partition = cluster.clone().with_place(place.clone());
            Ok(Answer {
                reply: ask(args, query, &partition, deadline).await?,
                only_of: Some(place),
            })
        }
        result => Ok(Answer { reply: result?, only_of: None }),
    }
}

async fn ask(
    args: &QueryArgs,
    query: WrittenCall,
    cluster: &Cluster,
    deadline: Instant,
) -> Result<Reply> {
    if args.stale {
        // If the cluster is one of several partitions, `naming_errors` makes an error say which one.
        return cluster.naming_errors(ask_any_node(query, cluster, deadline)).await;
    }
    query.send(CallKind::Query, &args.call.options()?, cluster, deadline).await
}

async fn ask_any_node(query: WrittenCall, cluster: &Cluster, deadline: Instant) -> Result<Reply> {
    let discovery = cluster.discover_for_stale_query(deadline).await?;
    let payload = query.into_payload(CallKind::Query, &discovery, deadline).await?;
    discovery.query_stale(payload, deadline).await
}
