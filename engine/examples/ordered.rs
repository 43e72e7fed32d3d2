//! A durable ordered store: single writes, a batch, a snapshot and iterators.
//!
//! `cargo run -p neokv-engine --example ordered`

use neokv_engine::Family::Metadata;
use neokv_engine::{Durability, Engine, KeyRange, Options, Read};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let engine = Engine::open(dir.path(), &Options::default())?;
    engine.put(Metadata, "planet/earth", "1 moon")?;

    let mut batch = engine.batch();
    batch.put(Metadata, "planet/mars", "2 moons");
    batch.put(Metadata, "planet/pluto", "5 moons");
    engine.write(batch, Durability::Synced)?;

    let before = engine.snapshot();
    engine.delete(Metadata, "planet/pluto")?;
    assert!(engine.get(Metadata, b"planet/pluto")?.is_none());
    assert_eq!(before.range(Metadata, KeyRange::new("planet/m", "planet/q"))?.count(), 2);

    for row in engine.prefix(Metadata, b"planet/")? {
        let (key, value) = row?;
        println!("{}: {}", key.escape_ascii(), value.escape_ascii());
    }
    Ok(())
}
