//! What the tests of several packages share, such as an HTTP client, and hosts in network namespaces.
//!
//! Invariant: nothing here depends on the product.

mod alone;
mod built;
mod damage;
mod http;
mod network;

pub use self::alone::has_run_alone;
pub use self::built::profile_folder;
pub use self::http::{HttpRequest, HttpResponse};
pub use self::network::{Host, Switch};
pub use damage::DiskImage;
