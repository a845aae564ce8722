//! The messages that callers receive about internal errors of the application.

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Default, Serialize, Deserialize)]
struct Faulty;

#[derive(Debug)]
struct Outer(std::io::Error);

impl fmt::Display for Outer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the stock cannot be read")
    }
}

impl std::error::Error for Outer {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

#[clinch::actor(name = "faulty")]
impl Faulty {
    #[action]
    fn fail(&mut self) -> Result<()> {
        Err(Error::internal(Outer(std::io::Error::other("no such shelf"))))
    }

    #[action]
    fn panic(&mut self) {
        panic!("a bug in the application");
    }

    #[action]
    fn own(&mut self) -> Result<()> {
        Err(Error::user("own", "said in full"))
    }
}

async fn told(expose: bool) -> [Error; 3] {
    let engine = Engine::start_with(Registry::new().actor::<Faulty>(), expose);
    let faulty = engine.get::<Faulty>("a");
    let errors = [
        faulty.fail().await.unwrap_err(),
        faulty.panic().await.unwrap_err(),
        faulty.own().await.unwrap_err(),
    ];
    for error in &errors[..2] {
        assert!(error.is("rivetkit", "internal_error"), "{error}");
        assert!(error.message().contains("(reference "), "{error}");
    }
    assert_eq!(errors[2].message(), "said in full");
    errors
}

#[tokio::test(start_paused = true)]
async fn internal_error_causes_are_shown_only_with_expose_errors() {
    let [failed, panicked, _] = told(true).await;
    let causes = "Internal error: the stock cannot be read: no such shelf (reference ";
    assert!(failed.message().starts_with(causes), "{failed}");
    assert!(
        panicked.message().contains("a bug in the application"),
        "{panicked}"
    );
    let [failed, panicked, _] = told(false).await;
    for hidden in ["stock", "shelf"] {
        assert!(!failed.message().contains(hidden), "{failed}");
    }
    assert!(!panicked.message().contains("bug"), "{panicked}");
}
