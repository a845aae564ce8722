//! A program that follows the manual of the last release compiles and runs with this one. A line that has to change in it would break
//! the programs of users, so it needs a gain for them, and an upgrade step in the changelog.

#[path = "released/manual.rs"]
mod manual;

#[tokio::test(flavor = "multi_thread")]
async fn a_program_of_the_last_release_compiles_and_runs() {
    manual::run().await.expect("it runs");
}
