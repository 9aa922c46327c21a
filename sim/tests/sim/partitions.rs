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

/// Returns the marks and times in JSON. Both have 16 digits, and depend on the position in the log.
fn marks_and_times(json: &serde_json::Value) -> Vec<String> {
    let text = json.to_string();
    let words = text.split(|char: char| !char.is_ascii_hexdigit());
    words.filter(|word| word.len() == 16).map(str::to_owned).collect()
}

/// `guest-js/tests/messages.test.ts` runs the same steps with the template in TypeScript.
#[test]
fn calls_give_the_same_answers_and_stored_bytes_as_in_typescript() {
    let steps = include_str!("../../../guest-js/tests/messages.json");
    let steps: Vec<serde_json::Value> = serde_json::from_str(steps).unwrap();
    let mut sims = [Sim::native::<Bank>(), Sim::native::<Bank>()];
    let mut own = BTreeMap::<String, String>::new();
    let translate = |json: &serde_json::Value, own: &BTreeMap<String, String>| {
        let text = json.to_string();
        let words = text.split_inclusive(|char: char| !char.is_ascii_hexdigit());
        String::from_iter(words.map(|word| match word.get(..16).and_then(|it| own.get(it)) {
            Some(known) => format!("{known}{}", &word[16..]),
            None => word.to_owned(),
        }))
    };
    for step in &steps {
        let machine = sims[step["partition"].as_u64().unwrap() as usize - 1].machine();
        let result = if let Some(call) = step.get("call") {
            machine.command_without_session(translate(call, &own).as_bytes()).unwrap()
        } else if let Some(query) = step.get("query") {
            machine.query(None, translate(query, &own).as_bytes()).unwrap()
        } else {
            let text = |bytes| String::from_utf8(bytes).unwrap();
            let data = machine.data().into_iter().map(|(key, value)| [text(key), text(value)]);
            Ok(serde_json::to_vec(&Vec::from_iter(data)).unwrap())
        };
        match result {
            Ok(json) => {
                let found: serde_json::Value = serde_json::from_slice(&json).unwrap();
                let expected =
                    step.get("ok").or_else(|| step.get("data")).expect("the step succeeds");
                for (theirs, ours) in
                    marks_and_times(expected).into_iter().zip(marks_and_times(&found))
                {
                    own.entry(theirs).or_insert(ours);
                }
                assert_eq!(found.to_string(), translate(expected, &own));
            }
            Err(failure) => {
                assert_eq!(failure.code().map(u64::from), step["code"].as_u64(), "{step}");
                assert!(failure.to_string().contains(step["error"].as_str().unwrap()), "{failure}");
            }
        }
    }
}
