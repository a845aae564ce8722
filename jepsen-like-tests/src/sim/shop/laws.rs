//! The laws for the books of the shop at rest.

use std::collections::{BTreeMap, BTreeSet};

use super::actors::{Books, Charges, Payment, has_time, is_spoilt, payee};
use crate::sim::Broken;

const SUM: &str = "A39 the shop keeps its sum (G5)";
const ONCE: &str = "A40 no sale is charged twice (G5)";
const CHARGED: &str = "A41 each booked sale is charged (G5)";
pub(super) const WHOLE: &str = "A42 a sale is whole, and only a restore undoes it (G1, G4)";
pub(super) const SERVES: &str = "A43 a restore ends, and the shop serves (G11)";

/// The first violation of each law. `tills` are in the order of their keys, and must have the `certain` sales.
/// `was_upgraded`: a restore may have repeated a run at a later layout, which has another rule for the keys of steps.
pub(super) fn check(
    tills: &[Books],
    charges: &Charges,
    certain: &BTreeSet<i64>,
    was_upgraded: bool,
) -> Vec<Broken> {
    let mut broken = BTreeMap::new();
    let mut breaks = |law, text| {
        broken.entry(law).or_insert(text);
    };
    let (mut charged, mut sold, mut due) = (BTreeSet::new(), BTreeSet::new(), vec![0; tills.len()]);
    let name = |sale| format!("sale {sale} ({:?})", Payment::of(sale));
    for &sale in charges.sales.values() {
        if !charged.insert(sale) {
            breaks(ONCE, format!("{} was charged under two keys", name(sale)));
        }
    }
    // The derivation is frozen, so work with the same causes must keep its automatic key, too.
    let mut keyed = BTreeSet::new();
    for &sale in charges.automatic.values() {
        let may_differ = has_time(sale) || was_upgraded && Payment::of(sale) == Payment::Run;
        if !keyed.insert(sale) && !may_differ {
            breaks(ONCE, format!("{} has had two automatic keys", name(sale)));
        }
    }
    if let Some(&sale) = charged.difference(&keyed).next() {
        breaks(
            CHARGED,
            format!("{} has had the automatic key of another sale", name(sale)),
        );
    }
    for (key, till) in tills.iter().enumerate() {
        if till.integrity != "ok" {
            breaks(
                WHOLE,
                format!("the database of till {key} is damaged: {}", till.integrity),
            );
        }
        for &(sale, booked) in &till.sales {
            if !sold.insert(sale) {
                breaks(WHOLE, format!("{} has two rows", name(sale)));
            }
            if booked != 1 {
                breaks(WHOLE, format!("{} is booked {booked} times", name(sale)));
            }
            if booked > 0 && Payment::of(sale) != Payment::Cash && !charged.contains(&sale) {
                breaks(
                    CHARGED,
                    format!("{} is booked, and was never charged", name(sale)),
                );
            }
            if let Some(payee) = payee(sale) {
                due[key] -= sale;
                due[payee as usize] += sale;
            }
        }
    }
    if let Some(&sale) = sold.union(&charged).find(|sale| is_spoilt(**sale)) {
        breaks(
            WHOLE,
            format!("{} has failed, and has a row or a charge", name(sale)),
        );
    }
    if let Some(&sale) = certain.difference(&sold).next() {
        breaks(WHOLE, format!("{} was acknowledged, and is lost", name(sale)));
    }
    let coins = Vec::from_iter(tills.iter().map(|till| till.coins));
    if coins != due {
        let sum: i64 = coins.iter().sum();
        breaks(
            SUM,
            format!("the sum is {sum}: the tills have {coins:?}, and their sales explain {due:?}"),
        );
    }
    broken
        .into_iter()
        .map(|(law, text)| Broken {
            law: law.into(),
            text,
        })
        .collect()
}
