//! Tests of the module, in the simulator.
//!
//! `services.of(&bank)` sends a call to the partition of its key, and `services.partition` to a
//! chosen one. Messages between partitions wait until `services.deliver()` carries them all.

use quorate_guest::{Error, partition_of};
use quorate_module_partitioned::{Bank, BankCalls, BankError};
use quorate_sim::{Search, Service, Services, Sim};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Starts four partitions, in which alice has 100 and carol has nothing.
fn start(seed: u64) -> Result<(Services, Service<Bank>), quorate_sim::Failure> {
    assert_ne!(partition_of("alice", 4), partition_of("carol", 4));
    let mut services = Services::new(seed);
    let bank = services.add("bank", 4, Sim::native::<Bank>);
    services.of(&bank).open("alice")?;
    services.of(&bank).open("carol")?;
    services.of(&bank).deposit("alice", 100)?;
    Ok((services, bank))
}

#[test]
fn transfer_reaches_another_partition() -> Outcome {
    let (mut services, bank) = start(0)?;
    assert_eq!(services.of(&bank).transfer("alice", "carol", 30)?, 70);
    assert_eq!(services.of(&bank).balance("carol")?, 0);
    services.deliver()?;
    assert_eq!(services.of(&bank).balance("carol")?, 30);
    let too_much = services.of(&bank).transfer("alice", "carol", 71);
    assert_eq!(too_much, Err(BankError::InsufficientFunds { available: 70 }.into()));
    Ok(())
}

#[test]
fn refused_credit_comes_back() -> Outcome {
    let (mut services, bank) = start(0)?;
    // This account does not exist. Its name belongs to another partition, so only the credit fails.
    assert_eq!(services.of(&bank).transfer("alice", "account-1", 30)?, 70);
    services.deliver()?;
    assert_eq!(services.of(&bank).balance("alice")?, 100);
    Ok(())
}

#[test]
fn wrong_partition_refuses_an_account() -> Outcome {
    let (mut services, bank) = start(0)?;
    // The name "bob" belongs to a different partition.
    let opened = services.partition(&bank, 1).open("bob");
    assert_eq!(opened.map_err(|failure| failure.code()), Err(Some(Error::WRONG_PARTITION)));
    Ok(())
}

#[test]
fn single_cluster_transfers_at_once() -> Outcome {
    let mut sim = Sim::native::<Bank>();
    sim.open("alice")?;
    sim.open("carol")?;
    sim.deposit("alice", 100)?;
    assert_eq!(sim.transfer("alice", "carol", 30)?, 70);
    let unknown = BankError::NoSuchAccount { account: "bob".to_owned() };
    assert_eq!(sim.transfer("alice", "bob", 30), Err(unknown.into()));
    assert_eq!((sim.balance("carol")?, sim.total()?), (30, 100));
    Ok(())
}

#[test]
fn lost_repeated_and_delayed_batches_keep_the_money() -> Outcome {
    for seed in 0..5 {
        let (mut services, bank) = start(seed)?;
        // Carol gets ten transfers. The other ten come back, because their account does not exist.
        for to in ["carol", "account-1"].repeat(10) {
            services.of(&bank).transfer("alice", to, 3)?;
            // This carries some messages, with 20 requests that may be lost, repeated or delayed.
            services.run(20);
        }
        services.deliver()?;
        assert_eq!(services.of(&bank).balance("alice")?, 70, "seed {seed}");
        assert_eq!(services.of(&bank).balance("carol")?, 30, "seed {seed}");
    }
    Ok(())
}

#[test]
fn split_keeps_the_accounts_the_total_and_money_on_its_way() -> Outcome {
    let (mut services, mut bank) = start(0)?;
    services.of(&bank).transfer("alice", "carol", 30)?;
    services.split(&mut bank, Sim::native::<Bank>)?;
    assert_eq!(services.of(&bank).balance("alice")?, 70);
    assert_eq!(services.of(&bank).balance("carol")?, 30);
    // There are now eight partitions. Alice has moved to a new one, and her old one is empty.
    assert_eq!(services.partition(&bank, partition_of("alice", 8)).total()?, 70);
    assert_eq!(services.partition(&bank, partition_of("alice", 4)).total()?, 0);
    Ok(())
}

#[test]
fn search_finds_no_bug() {
    // Takes random steps, and fails if one breaks an invariant, panics, or makes a hook fail.
    let report = Search::new(&Sim::native::<Bank>()).run();
    // If a function needs special values, offer them with `Search::values`.
    assert_eq!(report.never_succeeded, []);
}
