//! The SQL that a runner asks the engine to run, and its results.

use ciborium::Value;

#[cfg(feature = "sql")]
use super::bare::Writer;
use super::bare::{Malformed, Read, Reader};

/// Most values of one request. A value takes more memory than bytes.
const VALUES_MAX: usize = 1 << 20;

/// A statement, and the values of its parameters.
type Statement = (String, Vec<Value>);

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SqlOp {
    Script(String),
    Statement(Statement),
    /// All or nothing.
    Batch(Vec<Statement>),
}

impl SqlOp {
    /// `case` counts from 0.
    pub(super) fn decode(case: u8, r: &mut Reader<'_>) -> Read<Self> {
        let mut count = 0;
        let mut statement = |r: &mut Reader<'_>| {
            let (sql, values) = (r.text()?, r.optional(|r| r.list(read_value))?.unwrap_or_default());
            count += values.len();
            if count > VALUES_MAX {
                Err(Malformed::Items(count))
            } else {
                Ok((sql, values))
            }
        };
        Ok(match case {
            0 => Self::Script(r.text()?),
            1 => Self::Statement(statement(r)?),
            _ => Self::Batch(r.list(statement)?),
        })
    }

    /// The memory that it takes beyond the bytes of its message.
    pub(crate) fn overhead(&self) -> usize {
        let of = |(_, values): &Statement| size_of::<Statement>() + values.len() * size_of::<Value>();
        match self {
            Self::Script(_) => 0,
            Self::Statement(statement) => of(statement),
            Self::Batch(statements) => statements.iter().map(of).sum(),
        }
    }

    /// Encodes one result for each statement of a batch, and otherwise the only one.
    #[cfg(feature = "sql")]
    pub(crate) fn encode_results(&self, results: &[clinch_sql::Rows]) -> Vec<u8> {
        let mut w = Writer::default();
        if matches!(self, Self::Batch(_)) {
            w.uint(results.len() as u64);
        }
        for result in results {
            w.list(&result.columns, |w, name| w.data(name));
            w.list(&result.rows, |w, row| w.list(row, write_value));
            if !matches!(self, Self::Script(_)) {
                w.raw(result.changed.to_le_bytes());
                w.optional(result.last_insert.map(i64::to_le_bytes), Writer::raw);
            }
        }
        w.0
    }
}

fn read_value(r: &mut Reader<'_>) -> Read<Value> {
    Ok(match r.u8()? {
        0 => Value::Null,
        1 => r.i64()?.into(),
        // The only number in big endian.
        2 => f64::from_bits(r.u64()?.swap_bytes()).into(),
        3 => r.text()?.into(),
        4 => r.data()?.into(),
        tag => {
            return Err(Malformed::Tag {
                what: "a value of SQL",
                tag,
            });
        }
    })
}

#[cfg(feature = "sql")]
fn write_value<'w>(w: &'w mut Writer, value: &Value) -> &'w mut Writer {
    match value {
        Value::Integer(number) => w.tag(1).raw((i128::from(*number) as i64).to_le_bytes()),
        Value::Float(number) => w.tag(2).raw(number.to_be_bytes()),
        Value::Text(text) => w.tag(3).data(text),
        Value::Bytes(bytes) => w.tag(4).data(bytes),
        _ => w.tag(0),
    }
}
