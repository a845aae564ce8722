//! What `clinch bench`, `clinch faults` and the project's own benchmarks and fault tests share. No node uses it.

pub mod faults;
pub mod load;
pub mod page;
