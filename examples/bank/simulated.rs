//! The bank in the simulator.

mod account;

use account::{Account, registry};
use clinch::simulate::{FaultReport, FaultTest};

/// Pays until each payment is answered. The ledger has the balances that follow from the answers.
fn test_bank(seeds: u64, keeps_id: bool) -> anyhow::Result<Vec<FaultReport>> {
    FaultTest::<[i64; 8]>::new(registry())
        .seeds(0..seeds)
        .deploy(registry())
        .operation(move |c| async move {
            let (from, to, mut id) = (c.random(0..8), c.random(0..8), c.unique());
            while c
                .get::<Account>(from.to_string())
                .pay(id.clone(), to.to_string(), 5)
                .await
                .is_err()
            {
                if !keeps_id {
                    id = c.unique();
                }
            }
            c.ledger(|balances| {
                balances[from as usize] -= 5;
                balances[to as usize] += 5;
            });
            Ok(())
        })
        .check(|c| async move {
            for (account, expected) in c.ledger(|balances| *balances).into_iter().enumerate() {
                assert_eq!(
                    c.get::<Account>(account.to_string()).balance().await?,
                    expected,
                    "account {account}"
                );
            }
            Ok(())
        })
}

#[test]
fn each_payment_is_made_once() {
    assert_eq!(test_bank(2, true).unwrap().len(), 2);
}

#[test]
fn a_payment_that_is_repeated_without_its_key_is_caught() {
    let error = test_bank(20, false).unwrap_err().to_string();
    assert!(
        error.contains("the invariant does not hold") && error.contains("is split"),
        "{error}"
    );
}
