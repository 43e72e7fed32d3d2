//! Whatever is written, every count equals a full scan, which [`Bench::check_invariants`] makes.

use std::collections::BTreeSet;

use fastrand::Rng;
use neokv_encoding::key::ExpireKey;
use neokv_encoding::metadata::PackLimit;

use super::*;
use crate::command::{Handler, table};
use crate::machine::{ExpiredKey, LogCommand, Statement};
use crate::testing::{Bench, show, words};

/// `K` after a letter is a key of that type, `A` any key, `E` an element, `V` a value of any
/// length, and `N` a small number.
const COMMANDS: &str = "\
    SET tK V,SET tK V PX N00,SET A V KEEPTTL,APPEND tK V,SETRANGE tK N000 V,SETBIT tK N0000 1,\
    GETDEL tK,GETEX tK PERSIST,MSET tK V tK V,INCRBY nK N000,BITOP OR tK tK tK,PFADD pK E E,\
    PFMERGE pK pK,HSET hK E V E V,HSETNX hK E V,HDEL hK E E,HINCRBY hK n N000,\
    HPEXPIRE hK N00 FIELDS 2 E E,HPERSIST hK FIELDS 1 E,HSETEX hK PX N00 FIELDS 1 E V,\
    HGETDEL hK FIELDS 1 E,HGETEX hK PX N00 FIELDS 1 E,SADD sK E E V,SREM sK E E,SPOP sK,SPOP sK N,\
    SMOVE sK sK E,SUNIONSTORE A sK sK,SINTERSTORE sK sK sK,ZADD zK N E N V,ZINCRBY zK N E,\
    ZREM zK E,ZPOPMIN zK N,ZREMRANGEBYRANK zK N -2,ZREMRANGEBYSCORE zK N N,\
    ZREMRANGEBYLEX zK - [E,ZUNIONSTORE zK 2 zK sK,ZRANGESTORE zK zK 0 N,GEOADD zK N N E,\
    LPUSH lK E V,RPUSH lK V E E E,LPOP lK,RPOP lK N,LSET lK N V,LINSERT lK AFTER E V,LREM lK N E,\
    LTRIM lK N -2,LTRIM lK 0 N,LMOVE lK lK LEFT RIGHT,SORT lK ALPHA STORE lK,XADD xK * E V,\
    XADD xK MAXLEN N * E V,XADD xK N-1 E V,XTRIM xK MAXLEN N,XDEL xK N-1,\
    XGROUP CREATE xK g 0 MKSTREAM,XGROUP CREATECONSUMER xK g V,XGROUP DELCONSUMER xK g E,\
    XGROUP SETID xK g 0,XGROUP DESTROY xK g,XREADGROUP GROUP g E COUNT 3 STREAMS xK >,\
    XACK xK g N-1,XAUTOCLAIM xK g E 0 0,JSON.SET jK $ [N],JSON.ARRAPPEND jK $ N000,\
    JSON.DEL jK $[0],BF.ADD bK E,BF.MADD bK E V,RENAME A A,COPY A A REPLACE,PEXPIRE A N00,\
    PERSIST A,DEL A,UNLINK A A";

/// Keys share two slots.
fn random_key(kind: char, random: &mut Rng) -> String {
    format!("{{{}}}{kind}", random.u8(..2))
}

fn any_key(random: &mut Rng) -> String {
    let kind = random.choice("tnphszlxjb".chars().collect::<Vec<_>>()).unwrap();
    random_key(kind, random)
}

fn expand(template: &str, random: &mut Rng) -> Vec<Bytes> {
    let mut parts = template.split(' ');
    let name = parts.next().unwrap().to_owned();
    let arguments = parts.map(|word| match word {
        "A" => any_key(random),
        "E" | "[E" => word.replace('E', &random.u8(..6).to_string()),
        "V" => "v".repeat(random.choice([0, 1, 7, 7, 90, 90, 1500, 20_000]).unwrap()),
        _ if word.len() == 2 && word.ends_with('K') => {
            random_key(word.chars().next().unwrap(), random)
        }
        _ if word.chars().filter(|it| it.is_alphabetic()).eq(['N']) => {
            word.replace('N', &random.u8(1..6).to_string())
        }
        _ => word.to_owned(),
    });
    std::iter::once(name).chain(arguments).map(Bytes::from).collect()
}

/// Runs a random write, and returns its template if it has succeeded.
fn random_write(bench: &mut Bench, random: &mut Rng) -> Option<&'static str> {
    bench.advance(random.u64(1..20));
    if random.u8(..40) == 0 {
        purge(bench);
    }
    if random.u8(..40) == 0
        && let Reply::Bulk(payload) = bench.call(expand("DUMP A", random))
    {
        let key = any_key(random).into();
        let args = vec!["RESTORE".into(), key, "0".into(), payload, "REPLACE".into()];
        assert_eq!(show(&bench.call(args)), "OK");
    }
    let template = random.choice(Vec::from_iter(COMMANDS.split(','))).unwrap();
    let args = expand(template, random);
    let command = table::find(&args).unwrap().1;
    let reply = if matches!(command.handler, Handler::Write(_)) && random.bool() {
        bench.evaluate(&Statement { namespace: 0, command, args }).0
    } else {
        bench.call(args)
    };
    (!matches!(reply, Reply::Error(_))).then_some(template)
}

/// Does what the cleaner would.
fn purge(bench: &mut Bench) {
    let rows = bench.rows(Family::Expire);
    let expiring = rows.keys().map(|row| ExpireKey::decode(row).unwrap());
    let keys = expiring.map(|it| ExpiredKey { key: it.key, expire_ms: it.expire_ms }).collect();
    if !rows.is_empty() {
        bench.apply(vec![LogCommand::Purge { namespace: 0, keys }]).unwrap();
    }
}

fn slots(bench: &Bench) -> Vec<(u16, SlotRecord)> {
    let decode = |(row, value): (Vec<u8>, Vec<u8>)| {
        (key::decode_slot_stats(&row).unwrap().0, SlotRecord::decode(&value).unwrap())
    };
    bench.rows(Family::SlotStats).into_iter().map(decode).collect()
}

fn uncounted(bench: &Bench) -> i64 {
    slots(bench).iter().map(|(_, record)| record.known_usage().uncounted.0).sum()
}

/// Does what a leader would, up to the commands that finish the counts. `meanwhile` runs between
/// the steps.
fn scan_all(bench: &mut Bench, mut meanwhile: impl FnMut(&mut Bench)) -> Vec<Vec<Bytes>> {
    let mut finishing = Vec::new();
    let mut keys = Vec::new();
    for (slot, _) in slots(bench) {
        bench.call(begin_slot(slot));
        meanwhile(bench);
        finishing
            .extend(scan_slot(&bench.engine.snapshot(), slot, 0, &mut keys, &|| false).unwrap());
    }
    for key in keys {
        bench.call(begin_key(&key));
        meanwhile(bench);
        finishing.extend(scan_key(&bench.engine.snapshot(), &key, &|| false).unwrap());
    }
    finishing
}

#[test]
fn counts_equal_a_full_scan_after_every_command() {
    let mut succeeded = BTreeSet::new();
    for (seed, packed_bytes) in [(1, 0), (2, 64), (3, 1024)] {
        let mut random = Rng::with_seed(seed);
        let mut bench = Bench::new();
        bench.pack_limit = PackLimit::new(packed_bytes);
        for step in 0..2500 {
            let template = random_write(&mut bench, &mut random);
            println!("seed {seed}, step {step}: {template:?}");
            succeeded.extend(template);
            bench.check_invariants();
            assert_eq!(uncounted(&bench), 0);
        }
    }
    assert_eq!(succeeded, COMMANDS.split(',').collect());
}

#[test]
fn data_of_the_last_level_is_counted_while_it_changes() {
    for seed in 0..12 {
        let mut random = Rng::with_seed(seed);
        let mut bench = Bench::new();
        bench.pack_limit = PackLimit::new(seed % 3 * 64);
        bench.level = EXACT_COUNTS - 1;
        for _ in 0..300 {
            random_write(&mut bench, &mut random);
        }
        assert!(slots(&bench).iter().all(|(_, record)| record.usage == Count::Missing));

        let mut write_some = |bench: &mut Bench| {
            for _ in 0..8 {
                // A new leader may not have heard of the level yet.
                bench.level = EXACT_COUNTS - u32::from(random.u8(..4) == 0);
                random_write(bench, &mut random);
                bench.check_invariants();
            }
            bench.level = EXACT_COUNTS;
        };
        write_some(&mut bench);
        for finish in scan_all(&mut bench, &mut write_some) {
            write_some(&mut bench);
            bench.call(finish.clone());
            assert_eq!(show(&bench.call(finish)), "0", "a repeated step has no effect");
        }
        for finish in scan_all(&mut bench, |_| {}) {
            assert_eq!(show(&bench.call(finish)), "1");
        }
        assert_eq!(uncounted(&bench), 0, "seed {seed}");
    }
}

#[test]
fn the_bytes_are_those_of_names_and_values_in_both_layouts() {
    for mut bench in [Bench::new(), Bench::with_rows()] {
        let steps = [
            ("SET string 1234 PX 900", 10, 1),
            ("HSET hash field value", 24, 1),
            ("HSET hash field v", 20, 1),
            ("RPUSH list one three", 32, 1),
            ("LPOP list", 29, 1),
            ("SADD set member", 38, 1),
            ("ZADD zset 1.5 member", 56, 1),
            ("PEXPIRE zset 900", 56, 2),
            ("DEL string hash list set", 18, 1),
        ];
        for (line, bytes, expiring) in steps {
            bench.call(words(line));
            let mut sum = Usage::default();
            slots(&bench).iter().for_each(|(_, record)| sum += record.known_usage());
            assert_eq!((sum.bytes.0, sum.expiring.0), (bytes, expiring), "{line}");
        }
    }
}
