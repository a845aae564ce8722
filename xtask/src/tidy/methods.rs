//! Types that must not gain methods, because a new feature belongs into a type of its own.
//!
//! Invariant: each limit equals the present number, so that a method that is removed leaves no room for another one.
//! It relies on the layout that rustfmt gives the code.

use super::Finding;

/// A type or trait with a limit.
struct Limit {
    name: &'static str,
    /// `impl` or `trait`.
    keyword: &'static str,
    folder: &'static str,
    methods: usize,
    instead: &'static str,
}

const LIMITS: [Limit; 4] = [
    Limit {
        name: "Shard",
        keyword: "impl",
        folder: "crates/shard/src",
        methods: 277,
        instead: "give the feature a type of its own, in a folder of its own",
    },
    Limit {
        name: "Backend",
        keyword: "trait",
        folder: "crates/gateway/src",
        methods: 53,
        instead: "add a route of the node, as CONTRIBUTING.md describes",
    },
    Limit {
        name: "Storage",
        keyword: "impl",
        folder: "storage/src",
        methods: 80,
        instead: "give the feature a type of its own, which holds the parts that it needs",
    },
    Limit {
        name: "ClusterState",
        keyword: "impl",
        folder: "membership/src",
        methods: 129,
        instead: "put the method on the part of the state that it reads, or on a type that borrows the state",
    },
];

/// The methods that have been seen for each of [`LIMITS`].
#[derive(Default)]
pub(super) struct Counts([usize; LIMITS.len()]);

impl Counts {
    pub(super) fn add(&mut self, path: &str, text: &str) {
        for (count, limit) in self.0.iter_mut().zip(&LIMITS) {
            if path.starts_with(limit.folder) && path.ends_with(".rs") {
                *count += limit.count(text);
            }
        }
    }

    pub(super) fn check(self) -> impl Iterator<Item = Finding> {
        self.0
            .into_iter()
            .zip(&LIMITS)
            .filter_map(|(count, limit)| limit.check(count))
    }
}

impl Limit {
    fn count(&self, text: &str) -> usize {
        let mut count = 0;
        let mut lines = text.lines().filter(|line| !line.is_empty());
        while let Some(head) = lines.find(|line| self.is_head(line)) {
            let body = lines
                .by_ref()
                .take_while(|line| line.trim() != "}" || indent(line) > indent(head));
            let items =
                body.filter(|line| indent(line) == indent(head) + 4 && !line.trim_start().starts_with("//"));
            count += items.filter(|line| line.contains(" fn ")).count();
        }
        count
    }

    /// Whether a block with methods begins here, as with `impl super::Shard {`.
    fn is_head(&self, line: &str) -> bool {
        let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
        let is_named = |path: &str| path.trim_end_matches(':').rsplit("::").next() == Some(self.name);
        words.next() == Some(self.keyword) && words.next().is_some_and(is_named) && !line.ends_with('}')
    }

    fn check(&self, count: usize) -> Option<Finding> {
        let Self {
            name,
            methods,
            instead,
            ..
        } = self;
        let message = match count.cmp(methods) {
            std::cmp::Ordering::Equal => return None,
            std::cmp::Ordering::Greater => {
                format!("`{name}` has {count} methods, at most {methods} are allowed: {instead}")
            }
            std::cmp::Ordering::Less => format!(
                "`{name}` has only {count} methods: lower its limit of {methods} in {}",
                file!()
            ),
        };
        Some(Finding {
            path: self.folder.to_owned(),
            line: 0,
            message,
        })
    }
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_counted_in_each_block_of_the_type_and_in_no_other() {
        let text = "
impl Shard {
    /// Not a fn at all.
    pub(crate) async fn one(&self) {
        fn inner() {}
    }

    const fn two() {}
}
impl ShardId {
    fn other() {}
}
mod more {
    impl super::Shard {
        fn three() {}
    }
}
pub trait Backend: Send {
    fn one(&self);
}";
        assert_eq!(LIMITS.map(|limit| limit.count(text)), [3, 1, 0, 0]);
    }

    #[test]
    fn limit_refuses_growth_and_follows_a_removal() {
        for limit in LIMITS {
            assert_eq!(limit.check(limit.methods), None);
            assert!(
                limit
                    .check(limit.methods + 1)
                    .unwrap()
                    .message
                    .contains(limit.instead)
            );
            assert!(
                limit
                    .check(limit.methods - 1)
                    .unwrap()
                    .message
                    .contains("lower its limit")
            );
        }
    }
}
