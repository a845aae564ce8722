//! The schedules that RivetKit has stored. Pure.

use ciborium::Value;
use serde::Serialize;
use serde_json::json;

use super::{SHOWN_MAX, integer, short, small};
use crate::protocol::bare::{Read, Reader};
use crate::protocol::read_state;

pub(super) const QUERY: &str = "SELECT event_id, trigger_at, action, args, cron_expression, timezone, interval_ms FROM _rivet_schedule_events ORDER BY trigger_at";

#[derive(Default, Serialize)]
pub(super) struct Schedules {
    size: usize,
    next: Vec<Schedule>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Schedule {
    id: String,
    due_ms: Option<i64>,
    action: String,
    args: Option<Value>,
    repeats: Option<serde_json::Value>,
}

impl Schedules {
    /// Those in the KV entry of RivetKit up to 2.2.1. They follow the state, in the order of their times.
    pub(super) fn in_entry(entry: &[u8]) -> Read<Self> {
        let r = &mut Reader::new(entry);
        read_state(r)?;
        let mut next = r.list(|r| {
            Ok(Schedule {
                id: short(r.str()?),
                due_ms: Some(r.i64()?),
                action: short(r.str()?),
                args: arguments(r.optional(Reader::slice)?),
                repeats: None,
            })
        })?;
        let size = next.len();
        next.truncate(SHOWN_MAX);
        Ok(Self { size, next })
    }

    /// Adds a row of [`QUERY`].
    pub(super) fn add_row(&mut self, row: Vec<Value>) {
        self.size += 1;
        if let [Value::Text(id), due, Value::Text(action), args, cron, zone, every] = &row[..]
            && self.next.len() < SHOWN_MAX
        {
            let zone = short(zone.as_text().unwrap_or("UTC"));
            let cron = cron
                .as_text()
                .map(|cron| json!({ "cron": short(cron), "zone": zone }));
            self.next.push(Schedule {
                id: short(id),
                due_ms: integer(due),
                action: short(action),
                args: arguments(args.as_bytes().map(Vec::as_slice)),
                repeats: cron.or_else(|| Some(json!({ "everyMs": integer(every)? }))),
            });
        }
    }
}

fn arguments(cbor: Option<&[u8]>) -> Option<Value> {
    cbor.map_or(Some(Value::Array(Vec::new())), small)
}
