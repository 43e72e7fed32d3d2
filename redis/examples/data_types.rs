//! Redis's data types inside a Rust program, without a server to run.
//!
//! `cargo run -p neokv-redis --example data_types`

use neokv_redis::{Database, Value};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let database = Database::open(dir.path())?;
    let mut redis = database.connect()?;

    redis.call(&["ZADD", "moons", "1", "earth", "2", "mars", "0", "venus"])?;
    assert_eq!(redis.call(&["ZCOUNT", "moons", "1", "+inf"])?, Value::Integer(2));
    println!("{:?}", redis.call(&["ZRANGE", "moons", "0", "0", "REV"])?);
    Ok(())
}
