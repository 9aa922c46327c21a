//! The template `partitioned` keeps its money, whatever happens to the batches.

use std::collections::BTreeMap;

use quorate_module_partitioned::{Bank, BankCalls};
use quorate_sim::{Checks, Services, Sim};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

const PARTITIONS: u32 = 64;
const ACCOUNTS: u32 = 128;
const DEPOSIT: u64 = 10_000;

fn start() -> Sim<Bank> {
    let checks = Checks { twice: false, snapshots: false, codec: false };
    Sim::builder().checks(checks).native().unwrap()
}

fn keeps_the_money(seed: u64) {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut services = Services::new(seed);
    let bank = services.add("bank", PARTITIONS, start);
    // Every fourth account does not exist, so credits are refused.
    let names: Vec<_> = (0..ACCOUNTS).map(|number| format!("{seed}-{number}")).collect();
    let mut model = BTreeMap::new();
    for (_, name) in names.iter().enumerate().filter(|(number, _)| number % 4 != 3) {
        services.of(&bank).open(name).unwrap();
        model.insert(name, services.of(&bank).deposit(name, DEPOSIT).unwrap());
    }
    for _ in 0..150 {
        // A few busy accounts give some pairs long queues.
        let bound = if random.next_u32() % 4 == 0 { ACCOUNTS } else { 4 };
        let [from, to] = [(); 2].map(|()| &names[(random.next_u32() % bound) as usize]);
        let amount = u64::from(random.next_u32() % 50 + 1);
        let is_sent = services.of(&bank).transfer(from, to, amount).is_ok();
        assert!(is_sent || !model.contains_key(from) || !model.contains_key(to));
        if is_sent && model.contains_key(to) {
            *model.get_mut(from).unwrap() -= amount;
            *model.get_mut(to).unwrap() += amount;
        }
        services.run(random.next_u32() % 20);
    }
    let delivered = services.deliver();
    let totals = (1..=PARTITIONS).map(|number| services.partition(&bank, number).total().unwrap());
    assert_eq!(totals.sum::<u64>(), DEPOSIT * model.len() as u64, "the sum, with seed {seed}");
    assert_eq!((delivered, services.waiting()), (Ok(()), 0), "seed {seed}");
    for (name, balance) in model {
        assert_eq!(services.of(&bank).balance(name), Ok(balance), "seed {seed}");
    }
}

#[test]
fn sixty_four_partitions_keep_the_money() {
    (0..2).for_each(keeps_the_money);
}

#[test]
#[ignore = "soak"]
fn sixty_four_partitions_keep_the_money_through_500_seeds() {
    (0..500).for_each(keeps_the_money);
}
