//! Deploys one build of `quorate dev --watch` to all partitions of its service.
//!
//! `quorate_operator::deployment` has the steps and the loop over the partitions. This file chooses the mode for each
//! cluster. A [`Target`] is one of these clusters.
//!
//! `Mode::Install` needs a cluster without data, and `Mode::Reinstall` deletes the data. `Mode::Auto` also upgrades a
//! module of the same name, and keeps its data.

use bytes::Bytes;
use quorate_admin_api::Mode;
use quorate_layout::place::Place;
use quorate_operator::deployment::{
    ActivationSettings, Consent, DeployedModule, Deployment, PartialDeployment, PartitionTarget,
    deploy_in_turn, has_only_default_module,
};
use quorate_schema::Schema;

use super::target::Target;
use crate::error::{Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::dialog::TerminalDialog;

/// A custom section of WebAssembly without content. Appending it changes nothing but the hash of a module, which
/// [`ServiceDeployment::code_for`] needs. The bytes are the section id 0, the size 6, and the name with its length 5.
const EMPTY_SECTION: &[u8] = b"\0\x06\x05empty";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DataPolicy {
    Keep,
    Delete,
}

pub(super) struct ServiceDeployment<'a> {
    /// The partitions, in their order.
    pub(super) targets: &'a [Target<'a>],
    pub(super) code: &'a Bytes,
    pub(super) schema: Option<&'a Schema>,
    /// True until this command has deployed a build of the service.
    pub(super) is_first: bool,
    /// Begins each line of output about the service.
    pub(super) prefix: &'a str,
    pub(super) options: &'a GlobalArgs,
}

impl ServiceDeployment<'_> {
    /// Deploys to one partition after the other. Returns the result of the last one.
    pub(super) async fn run(
        &self,
        policy: DataPolicy,
        consent: &Consent,
    ) -> Result<DeployedModule> {
        let code = self.code_for(policy);
        let mut partitions = Vec::new();
        for target in self.targets {
            partitions.push(PartitionTarget {
                cluster: &target.cluster,
                place: self.place_to_store(target),
            });
        }
        let deploy = async |index: usize| {
            let target = &self.targets[index];
            target.running.wait_for_any().await;
            match policy {
                DataPolicy::Keep => self.deploy_over_data(target, &code, consent).await,
                DataPolicy::Delete => self.deploy_as(Mode::Reinstall, target, &code, consent).await,
            }
        };
        // The last argument is called after each partition, and has nothing to do here.
        match deploy_in_turn(&partitions, deploy, |_, _| {}).await {
            Ok(mut results) => Ok(results.pop().expect("a service has a partition")),
            Err(PartialDeployment { done, error }) => {
                if done > 0 {
                    let prefix = self.prefix;
                    eprintln!("{prefix}only the first {done} partitions have the new module");
                }
                Err(error)
            }
        }
    }

    pub(super) fn has_messages(&self) -> bool {
        self.schema.is_some_and(Schema::has_messages)
    }

    fn is_partitioned(&self) -> bool {
        self.targets.len() > 1
    }

    /// The place is the cluster's position in its service, such as `bank 2 of 4`. Only one of several partitions, and a
    /// module that sends or receives messages, need it.
    fn place_to_store<'t>(&self, target: &'t Target<'_>) -> Option<&'t Place> {
        if self.is_partitioned() || self.has_messages() { Some(&target.plan.place) } else { None }
    }

    /// Returns the code to deploy. To delete the data of several partitions, the module needs a new hash.
    ///
    /// Data is deleted only after an attempt to keep it has failed. Suppose that this attempt has succeeded at
    /// partition 1, and failed at partition 2. Partition 1 already runs the module, so it would ignore a
    /// reinstallation with the same hash, and keep its data.
    fn code_for(&self, policy: DataPolicy) -> Bytes {
        if policy == DataPolicy::Delete && self.is_partitioned() {
            Bytes::from([&self.code[..], EMPTY_SECTION].concat())
        } else {
            self.code.clone()
        }
    }

    async fn deploy_over_data(
        &self,
        target: &Target<'_>,
        code: &Bytes,
        consent: &Consent,
    ) -> Result<DeployedModule> {
        // Without the flag `--module`, a new cluster runs the built-in module `kv`. `Mode::Auto` would mistake a
        // project that is also named `kv` for an upgrade of it. So try `Mode::Install` first, and use `Mode::Auto` only
        // if the built-in module has data.
        let may_be_new = self.is_first && target.plan.args.module.is_none();
        if may_be_new && has_only_default_module(&target.cluster).await? {
            // This command has installed the built-in module, whose clients and version are not the developer's.
            let replacing =
                Consent { breaks_clients: true, is_outdated: true, ..Consent::default() };
            match self.deploy_as(Mode::Install, target, code, &replacing).await {
                Err(error) if error.slug() == Slug::ModuleNotEmpty => {}
                installed => return installed,
            }
        }
        self.deploy_as(Mode::Auto, target, code, consent).await
    }

    /// Deploys to one cluster.
    async fn deploy_as(
        &self,
        mode: Mode,
        target: &Target<'_>,
        code: &Bytes,
        consent: &Consent,
    ) -> Result<DeployedModule> {
        let place = self.place_to_store(target);
        let settings = ActivationSettings::for_development(consent.clone());
        let dialog = TerminalDialog::new(self.options);
        let deployment = Deployment { code, mode, settings: &settings, dialog: &dialog };
        deployment.replace_active(&target.cluster, place).await
    }
}
