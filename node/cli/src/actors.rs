//! The example actors that `clinch dev`, `up` and `start` serve. Your own program registers its own types instead.

use clinch_actor::Registry;
pub use clinch_example_actors::{Counter, CounterHandle, NewCount};
use clinch_server::internal::runners::ExampleActors;

/// The registry of a program for nodes with runners: its own types, and no examples.
pub(super) fn without_examples(registry: Registry) -> Registry {
    match ExampleActors::of(&registry) {
        Some(examples) if registry.types().count() == examples.0.len() => Registry::new(),
        _ => registry,
    }
}

/// A registry with all example actors. TypeScript actors of the same names win over them.
pub fn registry() -> Registry {
    let registry = clinch_example_actors::registry();
    let names = registry.types().map(|kind| kind.name().to_owned()).collect();
    registry.data(ExampleActors(names))
}
