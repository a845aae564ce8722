//! G3, G4, G5, A11: an actor calls another one with an idempotency key, and waits for the response. The call takes
//! effect once, at the returned position, even if the turn of the caller runs several times. If that turn fails, the
//! caller itself stores nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Law, Report};
use crate::history::{Op, Operation, Outcome};

pub(super) fn check(operations: &[Operation], report: &mut Report) {
    let is_answered = |o: &&Operation| matches!(o.outcome, Outcome::Ok(_));
    let mut buys: BTreeMap<i64, &Operation> = BTreeMap::new();
    for operation in operations.iter().filter(|o| o.key.starts_with('w')) {
        if let Op::Buy(number) | Op::Spoil(number) = operation.op {
            buys.insert(number, operation);
        }
    }
    let tills = operations.iter().filter(|o| o.op == Op::Till).filter(is_answered);
    let Some(till) = tills.max_by_key(|o| (o.invoke_ns, o.id)) else {
        return;
    };
    report.key.clone_from(&till.key);
    let mut places: BTreeMap<i64, i64> = BTreeMap::new();
    for (place, number) in (1..).zip(&till.list) {
        if let Some(before) = places.insert(*number, place) {
            let text = format!("{number} is in the list twice, at positions {before} and {place}");
            report.add(Law::Buys, &[till], text);
        }
        if !buys.contains_key(number) {
            report.add(
                Law::Buys,
                &[till],
                format!("{number} is in the list, but no buyer called with it"),
            );
        }
    }
    let mut last: BTreeMap<&str, &Operation> = BTreeMap::new();
    for look in operations
        .iter()
        .filter(|o| o.op == Op::Bought)
        .filter(is_answered)
    {
        let newest = last.entry(&look.key).or_insert(look);
        if (look.invoke_ns, look.id) > (newest.invoke_ns, newest.id) {
            *newest = look;
        }
    }
    for (key, look) in last {
        report.key = key.to_owned();
        one(look, till, &places, &buys, report);
    }
}

/// Checks the last read of one buyer.
fn one(
    look: &Operation,
    till: &Operation,
    places: &BTreeMap<i64, i64>,
    buys: &BTreeMap<i64, &Operation>,
    report: &mut Report,
) {
    let mut kept = BTreeSet::new();
    for &[number, place] in look.list.as_chunks().0 {
        if !kept.insert(number) {
            report.add(Law::Buys, &[look], format!("the buyer has {number} twice"));
        }
        let is_later = look.return_ns.is_some_and(|returned| returned <= till.invoke_ns);
        if is_later && places.get(&number) != Some(&place) {
            let there = places.get(&number);
            let text = format!("the buyer has {number} at position {place}, but it is at {there:?}");
            report.add(Law::Buys, &[look, till], text);
        }
        match buys.get(&number) {
            Some(buy) if buy.outcome == Outcome::Fail => {
                let text = format!("buying {number} was reported as failed, but the buyer has it");
                report.add(Law::Honest, &[buy, look], text);
            }
            Some(_) => {}
            None => report.add(
                Law::Buys,
                &[look],
                format!("the buyer has {number}, but no call had this number"),
            ),
        }
    }
    for buy in buys.values().filter(|buy| buy.key == look.key) {
        if let (Op::Buy(number), Outcome::Ok(place)) = (buy.op, buy.outcome)
            && buy.return_ns < Some(look.invoke_ns)
        {
            let pair = [number, place];
            if !look.list.as_chunks::<2>().0.contains(&pair) {
                let text = format!(
                    "buying {number} returned position {place}, but the buyer does not have it there"
                );
                report.add(Law::Buys, &[buy, look], text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{Sample, laws_of_all};
    use super::*;

    fn looked(kept: &[i64], paid: &[i64]) -> Vec<Law> {
        let mut sample = Sample::default();
        sample.key("w0");
        sample.ok(Op::Buy(7), (0, 10), 1, &[], 1, 2);
        sample.unknown(Op::Buy(8), 11);
        sample.failed(Op::Spoil(9), 20);
        sample.ok(Op::Bought, (30, 40), 0, kept, 1, 3);
        sample.key("v0");
        sample.ok(Op::Till, (50, 60), 0, paid, 1, 4);
        laws_of_all(check, &sample)
    }

    #[test]
    fn buy_law_accepts_one_payment_for_kept_and_failed_buys() {
        assert_eq!(looked(&[7, 1], &[7]), []);
        assert_eq!(looked(&[7, 1, 8, 2], &[7, 8]), []);
        assert_eq!(
            looked(&[7, 1], &[7, 9, 8]),
            [],
            "the list may have numbers of failed and unknown calls"
        );
    }

    #[test]
    fn buy_law_finds_doubled_misdirected_and_missing_payments() {
        assert_eq!(looked(&[7, 1], &[7, 8, 8]), [Law::Buys], "twice");
        assert_eq!(looked(&[7, 1, 8, 2], &[7, 9, 8]), [Law::Buys], "elsewhere");
        assert_eq!(looked(&[7, 1, 8, 2], &[7]), [Law::Buys], "never");
        assert_eq!(looked(&[8, 2], &[7, 8]), [Law::Buys], "acknowledged but missing");
        assert_eq!(looked(&[7, 1, 9, 2], &[7, 9]), [Law::Honest], "it failed");
        assert_eq!(looked(&[7, 1], &[7, 5]), [Law::Buys], "nobody's");
    }
}
