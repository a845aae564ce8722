//! The syntax of paths and conditions, as in `items.*.price>=100`. An error completes a sentence that begins with the text.

use std::str::FromStr;

/// Most segments of a path.
const SEGMENTS_MAX: usize = 32;
/// The characters of operators. They end a path.
pub(super) const SIGNS: [char; 5] = ['=', '!', '<', '>', '~'];
/// Longer ones come first.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("~", Operator::Contains),
];

/// One step into a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    /// The member with this name, or the item with this index.
    Name(String),
    /// `*`: each member or item.
    Each,
}

/// Segments with dots between them. A single dot is the whole state. A backslash makes the next character part of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path(pub Vec<Segment>);

/// Splits before the first of these characters that follows no backslash.
pub(super) fn split_before<'a>(text: &'a str, ends: &[char]) -> (&'a str, &'a str) {
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        if c == '\\' {
            chars.next();
        } else if ends.contains(&c) {
            return text.split_at(at);
        }
    }
    (text, "")
}

impl FromStr for Segment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (mut name, mut chars) = (String::new(), text.chars());
        while let Some(c) = chars.next() {
            name.push(match c {
                '\\' => chars
                    .next()
                    .ok_or("has a backslash at the end of its path: write two")?,
                '[' => return Err("has a bracket in its path: write `items.0` or `items.*`"),
                _ if SIGNS.contains(&c) => {
                    return Err("has an operator in its path: put a backslash before it");
                }
                _ => c,
            });
        }
        match text {
            "" => Err(
                "has an empty name in its path: write a path like `customer.city`, or `.` for the whole state",
            ),
            "*" => Ok(Self::Each),
            _ => Ok(Self::Name(name)),
        }
    }
}

impl FromStr for Path {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (text, mut segments) = (text.trim(), Vec::new());
        let mut rest = (text != ".").then(|| text.strip_prefix('.').unwrap_or(text));
        while let Some((segment, more)) = rest.map(|rest| split_before(rest, &['.'])) {
            segments.push(segment.parse::<Segment>()?);
            rest = more.strip_prefix('.');
        }
        if segments.len() > SEGMENTS_MAX {
            return Err(format!(
                "has {} names in its path: give at most {SEGMENTS_MAX}",
                segments.len()
            ));
        }
        Ok(Self(segments))
    }
}

/// How a stored value must relate to that of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `>`
    Greater,
    /// `>=`
    AtLeast,
    /// `~`, for texts.
    Contains,
}

/// A path, an operator and a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// Where the stored value is.
    pub path: Path,
    /// The comparison.
    pub operator: Operator,
    /// The value, without its quotes.
    pub value: String,
    /// Whether it was in quotes. Otherwise it may also stand for a number, a boolean or null.
    pub is_text: bool,
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (path, rest) = split_before(text, &SIGNS);
        let (operator, value) = OPERATORS
            .iter()
            .find_map(|(sign, operator)| Some((*operator, rest.strip_prefix(sign)?.trim())))
            .filter(|(_, value)| !value.starts_with(SIGNS))
            .ok_or("needs one of the operators = != < <= > >= ~, as in `status=open`; in a shell, put it in quotes")?;
        let quoted = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        let problem = match value.chars().next() {
            _ if quoted.is_some() => None,
            None => Some("has no value: write \"\" for an empty text, or null"),
            Some('"' | '\'') => Some("lacks a closing quote"),
            Some('[' | '{') => {
                Some("compares with a list or an object: compare its parts, as in `tags.*=new`")
            }
            _ if value.contains(['=', '<', '>']) => Some(
                "has a second operator: give each condition by itself, or put the value in double quotes",
            ),
            _ => None,
        };
        problem.map_or(Ok(()), Err)?;
        Ok(Self {
            path: path.parse()?,
            operator,
            value: quoted.unwrap_or(value).to_owned(),
            is_text: quoted.is_some(),
        })
    }
}
