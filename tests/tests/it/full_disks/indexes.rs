//! Index rows may take many times the space of their documents.

use super::{MIB, free_bytes, on_disk};
use crate::search_load::text;
use crate::support::{ask, check, until};

#[test]
fn indexing_stops_at_the_reserve() {
    let test = "full_disks::indexes::indexing_stops_at_the_reserve";
    let Some((disk, mut server)) = on_disk(test, 310, &[]) else { return };
    let client = &mut server.connect().unwrap();
    for index in 0..30 {
        check(client, &[(&format!("FT.CREATE i{index} SCHEMA t TEXT"), "OK")]);
    }
    for key in 0..2 {
        client.call(&["HSET", &format!("k{key}"), "t", &text(key, 2_000_000)]).unwrap();
    }
    until("the indexer waits", || {
        assert!(free_bytes(&disk) > 32 * MIB, "the reserve is used up");
        ask(client, "FT.SEARCH i29 * NOCONTENT TIMEOUT 100").contains("waits for disk space")
    });
    server.kill().unwrap();
    server.restart().unwrap();
    let client = &mut server.connect().unwrap();
    check(client, &[("DBSIZE", "2"), ("FLUSHALL", "OK")]);
    until("there is space again", || ask(client, "SET k v") == "OK");
}
