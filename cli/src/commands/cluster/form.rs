//! `quorate cluster form`: lets waiting nodes form a new cluster.

use std::time::Duration;

use clap::Args;
use quorate_admin_api::Formed;
use quorate_node::config::{Endpoint, HostPort};
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::any_node::share_of_time;
use crate::client::http::RequestError;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::keys::node_config::{ADMIN_PORT, CLIENT_PORT};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Nodes with cluster.form = false and without data wait for this command. They form a cluster only if all
nodes of [cluster.peers] answer, and none belongs to a cluster. The permission is not stored, and
repeating the command changes nothing. One node passes the command to the others.

Examples:
  quorate cluster form
  quorate cluster form --admin 10.0.0.1:8402";

/// Pause before the next attempt, while nodes are starting.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct FormArgs {
    /// Admin address of one node; by default port 7402 of the endpoints
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<HostPort>,
}

pub(crate) async fn run(args: &FormArgs, options: &GlobalArgs) -> Result {
    let admins = admin_addresses(args, options)?;
    let formed = form(&admins, Instant::now() + options.timeout).await?;
    let text = |result: &Formed| {
        let text = if result.formed { "formed the cluster" } else { "the cluster exists already" };
        text.to_owned()
    };
    print_result(&formed, text, options)
}

/// Nodes tell their admin addresses only once they are members. So this needs the default ports, or the flag.
fn admin_addresses(args: &FormArgs, options: &GlobalArgs) -> Result<Vec<String>> {
    if let Some(admin) = args.admin.as_ref().or(options.via.as_ref()) {
        return Ok(vec![admin.to_string()]);
    }
    let admin = |endpoint: &Endpoint| {
        let address = endpoint.0.to_string();
        let host = address.strip_suffix(&format!(":{CLIENT_PORT}")).ok_or_else(|| {
            CliError::input(format!("the admin address of {endpoint} is unknown"))
                .hint("name that of one node with --admin HOST:PORT")
        })?;
        Ok(format!("{host}:{ADMIN_PORT}"))
    };
    options.endpoints.iter().map(admin).collect()
}

/// Asks one node after the other, until one succeeds or refuses for good.
async fn form(admins: &[String], deadline: Instant) -> Result<Formed> {
    let (mut refusal, mut silence, mut is_unknown) = (None, Vec::new(), false);
    loop {
        silence.clear();
        for (asked, admin) in admins.iter().enumerate() {
            let deadline = share_of_time(deadline, admins.len() - asked);
            match AdminClient::new(admin, deadline).form().await {
                Ok(formed) => return Ok(formed),
                Err(RequestError::Refused(status, error)) if status.is_client_error() => {
                    return Err(error.into());
                }
                Err(RequestError::Refused(_, error)) => refusal = Some(error),
                Err(error) => {
                    is_unknown |= matches!(error, RequestError::NoAnswer(_));
                    silence.push(format!("{admin}: {error}"));
                }
            }
        }
        if Instant::now() + 2 * PAUSE >= deadline {
            break;
        }
        sleep(PAUSE).await;
    }
    let text = format!("no node answers at its admin address\n  {}", silence.join("\n  "));
    Err(match refusal {
        Some(refusal) => refusal.into(),
        None if is_unknown => {
            CliError::new(Exit::UNKNOWN, Slug::OutcomeUnknown, text).hint("run the command again")
        }
        None => CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text)
            .hint("start the nodes, or name the admin address of one with --admin"),
    })
}
