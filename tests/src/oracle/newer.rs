//! What the differential test asks Valkey 9.1: whatever Redis 7.0 lacks, or later releases have
//! corrected.

use super::commands::{self, Shape, exact, scan};
use super::compare::Rule;

const fn timeless(template: &'static str) -> Shape {
    Shape { template, rule: Rule::Timeless }
}

/// The commands that only Valkey is asked.
const SHAPES: &[Shape] = &[
    // Strings and bitmaps.
    exact(
        "MSETEX ( 1 key value | 2 key value key value | count key value ) [ ( NX | XX ) ] \
         [ ( EX seconds | PX millis | EXAT at | PXAT atmillis | KEEPTTL ) ]",
    ),
    exact("SET key member IFEQ member [ GET ] [ ( EX seconds | KEEPTTL ) ]"),
    exact("SET key member"),
    exact("DELIFEQ key member"),
    exact("BITCOUNT key [ index [ index [ ( BYTE | BIT ) ] ] ]"),
    exact("BITPOS key ( 0 | 1 ) [ index [ index [ ( BYTE | BIT ) ] ] ]"),
    // Collections.
    exact("LPOS key member [ RANK index ] [ COUNT count ] [ MAXLEN count ]"),
    exact("ZRANK key member [ WITHSCORE ]"),
    exact("ZREVRANK key member [ WITHSCORE ]"),
    scan("HSCAN key 0 [ MATCH pattern ] [ ( NOVALUES | NOVALUES | NOSCORES ) ] [ COUNT count ]"),
    scan("ZSCAN key 0 [ MATCH pattern ] [ ( NOSCORES | NOSCORES | NOVALUES ) ] [ COUNT count ]"),
    // Small polygons: Valkey misses members of some that span half the globe.
    exact(
        "GEOSEARCH GEO BYPOLYGON ( 3 | 4 0 ( 37 | 45 ) ) ( 1 | 13 ) ( 35 | 39 ) ( 14 | 20 ) \
         ( 36 | 50 ) ( 2 | 16 ) ( 42 | 55 ) [ ( ASC | DESC ) ] [ COUNT count ] [ WITHDIST ]",
    ),
    exact("GEOSEARCHSTORE key GEO BYPOLYGON ( 3 | 3 | count ) 0 35 20 ( 36 | 50 ) 9 ( 55 | 90 )"),
    // Reading streams, and consumer groups.
    exact("XREAD [ COUNT count ] STREAMS ( key | LOG ) ( 0 | 2-0 | $ | + )"),
    exact("XREAD BLOCK 1 STREAMS key LOG ( $ | + ) ( 3-0 | $ | + )"),
    exact(
        "XGROUP CREATE ( key | LOG ) ( G | H ) ( 0 | 2-0 | $ ) [ MKSTREAM ] [ ENTRIESREAD count ]",
    ),
    exact("XGROUP SETID ( key | LOG ) ( G | H ) ( 0 | 2-0 | $ ) [ ENTRIESREAD count ]"),
    exact("XGROUP ( CREATECONSUMER | DELCONSUMER ) ( key | LOG ) ( G | H ) ( A | B )"),
    exact("XGROUP DESTROY ( key | LOG ) H"),
    exact("XREADGROUP GROUP ( G | H ) ( A | B ) [ COUNT count ] [ NOACK ] STREAMS ( key | LOG ) >"),
    exact("XREADGROUP GROUP ( G | H ) ( A | B ) [ COUNT count ] STREAMS LOG ( > | 0 | 2-0 | + )"),
    exact("XREADGROUP GROUP G ( A | B ) BLOCK 1 STREAMS LOG >"),
    exact("XACK ( key | LOG ) ( G | H ) ( 1-1 | 2-0 | 2-1 | 3-0 | 3-1 | 5-0 )..."),
    exact("XPENDING ( key | LOG ) ( G | H )"),
    exact(
        "XCLAIM ( key | LOG ) ( G | H ) ( A | B ) 0 ( 1-1 | 2-0 | 3-0 | 5-0 )... \
         [ FORCE ] [ JUSTID ]",
    ),
    exact("XAUTOCLAIM ( key | LOG ) ( G | H ) ( A | B ) 0 ( - | 3-0 ) [ COUNT count ] [ JUSTID ]"),
    exact("XINFO GROUPS ( key | LOG )"),
    timeless("XINFO CONSUMERS ( key | LOG ) ( G | H )"),
    timeless("XINFO STREAM ( key | LOG ) [ FULL [ COUNT count ] ]"),
];

/// Commands of Redis 7.0 that Valkey is asked too. They create and show the data for the others;
/// the blocking ones are here because Redis 7.0 refuses them in scripts.
const SHARED: &str = "DEL EXISTS TYPE PEXPIREAT PEXPIRETIME PERSIST RENAME COPY MOVE GET SETBIT \
    HSET HSETNX HGET HMGET HGETALL HKEYS HLEN HEXISTS HDEL HINCRBY LPUSH RPUSH ZADD ZREM \
    GEOADD XADD XTRIM XDEL XSETID BLPOP BRPOP BLMOVE BRPOPLPUSH BLMPOP BZPOPMIN BZPOPMAX BZMPOP";

/// The commands that Redis is not asked.
pub(super) fn own() -> impl Iterator<Item = &'static Shape> {
    SHAPES.iter().chain(super::fields::SHAPES)
}

/// Every command that Valkey is asked.
pub(super) fn all() -> impl Iterator<Item = &'static Shape> {
    let is_shared = |shape: &&Shape| {
        SHARED.split_whitespace().any(|name| shape.template.split(' ').next() == Some(name))
    };
    own().chain(commands::SHAPES.iter().filter(is_shared))
}
