//! What the differential test asks Redis 7.0: the shapes of commands, and how their replies may be
//! compared. What later releases have added or changed is in [`super::newer`].

use super::compare::Rule;

/// One command of the differential test.
pub struct Shape {
    /// The grammar, in the language of [`super::template`].
    pub template: &'static str,
    /// How two correct replies to it may differ.
    pub rule: Rule,
}

impl Shape {
    /// Whether it may wait, for a millisecond.
    pub(super) fn blocks(&self) -> bool {
        [" 0.001", " BLOCK "].iter().any(|part| self.template.contains(part))
    }
}

pub(super) const fn exact(template: &'static str) -> Shape {
    Shape { template, rule: Rule::Exact }
}

const fn set_id(template: &'static str) -> Shape {
    Shape { template, rule: Rule::SetId }
}

const fn unordered(template: &'static str) -> Shape {
    Shape { template, rule: Rule::Unordered }
}

const fn pairs(template: &'static str) -> Shape {
    Shape { template, rule: Rule::UnorderedPairs }
}

pub(super) const fn clock(template: &'static str) -> Shape {
    Shape { template, rule: Rule::Clock }
}

pub(super) const fn scan(template: &'static str) -> Shape {
    Shape { template, rule: Rule::Scan }
}

const fn random(template: &'static str) -> Shape {
    Shape { template, rule: Rule::Random }
}

const fn pops(template: &'static str) -> Shape {
    Shape { template, rule: Rule::RandomPop }
}

/// Every command that Redis is asked, grouped as in the command table.
pub const SHAPES: &[Shape] = &[
    // Connection.
    exact("PING [ value ]"),
    exact("ECHO value"),
    // Keys.
    exact("DEL key..."),
    exact("UNLINK key..."),
    exact("EXISTS key..."),
    exact("TOUCH key..."),
    exact("TYPE key"),
    exact("EXPIRE key seconds [ ( NX | XX | GT | LT ) ]"),
    exact("PEXPIRE key millis [ ( NX | XX | GT | LT ) ]"),
    exact("EXPIREAT key at [ ( NX | XX | GT | LT ) ]"),
    exact("PEXPIREAT key atmillis [ ( NX | XX | GT | LT ) ]"),
    exact("PEXPIREAT key atmillis ( NX | XX | GT | LT ) ( NX | XX | GT | LT )"),
    clock("TTL key"),
    clock("PTTL key"),
    clock("EXPIRETIME key"),
    clock("PEXPIRETIME key"),
    exact("PERSIST key"),
    unordered("KEYS pattern"),
    scan(
        "SCAN 0 [ MATCH pattern ] [ COUNT count ] \
         [ TYPE ( STRING | HASH | LIST | SET | ZSET | STREAM ) ]",
    ),
    // Strings.
    exact("GET key"),
    exact(
        "SET key value [ ( NX | XX ) ] [ GET ] \
         [ ( EX seconds | PX millis | EXAT at | PXAT atmillis | KEEPTTL ) ]",
    ),
    exact(
        "SET key value [ ( EX seconds | PX millis | EXAT at | PXAT atmillis | KEEPTTL ) ] \
         [ ( NX | XX ) ] [ GET ]",
    ),
    exact("SET key int"),
    exact("SET key float"),
    exact("SETNX key value"),
    exact("SETEX key seconds value"),
    exact("PSETEX key millis value"),
    exact("MGET key..."),
    exact("MSET ( key value )..."),
    exact("MSETNX ( key value )..."),
    exact("GETSET key value"),
    exact("GETDEL key"),
    exact("GETEX key [ ( EX seconds | PX millis | EXAT at | PXAT atmillis | PERSIST ) ]"),
    exact("STRLEN key"),
    exact("APPEND key value"),
    exact("GETRANGE key index index"),
    exact("SUBSTR key index index"),
    exact("SETRANGE key offset value"),
    exact("INCR key"),
    exact("DECR key"),
    exact("INCRBY key int"),
    exact("DECRBY key int"),
    exact("INCRBYFLOAT key float"),
    // Hashes.
    exact("HSET key ( member value )..."),
    exact("HSET key member int"),
    exact("HMSET key ( member value )..."),
    exact("HSETNX key member value"),
    exact("HGET key member"),
    exact("HMGET key member..."),
    pairs("HGETALL key"),
    unordered("HKEYS key"),
    unordered("HVALS key"),
    exact("HLEN key"),
    exact("HSTRLEN key member"),
    exact("HEXISTS key member"),
    exact("HDEL key member..."),
    exact("HINCRBY key member int"),
    exact("HINCRBYFLOAT key member float"),
    random("HRANDFIELD key [ count [ WITHVALUES ] ]"),
    scan("HSCAN key 0 [ MATCH pattern ] [ COUNT count ]"),
    // Sets.
    exact("SADD key member..."),
    exact("SADD key int..."),
    exact("SREM key member..."),
    unordered("SMEMBERS key"),
    exact("SISMEMBER key member"),
    exact("SMISMEMBER key member..."),
    exact("SCARD key"),
    random("SRANDMEMBER key [ count ]"),
    pops("SPOP key [ count ]"),
    exact("SMOVE key key member"),
    unordered("SINTER key..."),
    unordered("SUNION key..."),
    unordered("SDIFF key..."),
    exact("SINTERCARD 1 key [ LIMIT count ]"),
    exact("SINTERCARD 2 key key [ LIMIT count ]"),
    exact("SINTERSTORE key key..."),
    exact("SUNIONSTORE key key..."),
    exact("SDIFFSTORE key key..."),
    scan("SSCAN key 0 [ MATCH pattern ] [ COUNT count ]"),
    // Lists.
    exact("LPUSH key member..."),
    exact("RPUSH key member..."),
    exact("LPUSHX key member..."),
    exact("RPUSHX key member..."),
    exact("LPOP key [ count ]"),
    exact("RPOP key [ count ]"),
    exact("LLEN key"),
    exact("LINDEX key index"),
    exact("LRANGE key index index"),
    exact("LSET key index member"),
    exact("LINSERT key ( BEFORE | AFTER ) member member"),
    exact("LREM key index member"),
    exact("LTRIM key index index"),
    exact("LMOVE key key ( LEFT | RIGHT ) ( LEFT | RIGHT )"),
    exact("RPOPLPUSH key key"),
    exact("LMPOP 1 key ( LEFT | RIGHT ) [ COUNT count ]"),
    exact("LMPOP 2 key key ( LEFT | RIGHT ) [ COUNT count ]"),
    // Sorted sets.
    exact("ZADD key [ ( NX | XX ) ] [ ( GT | LT ) ] [ CH ] ( score member )..."),
    exact("ZADD key [ ( NX | XX ) ] [ ( GT | LT ) ] [ CH ] INCR score member"),
    exact("ZADD key ( score member )..."),
    exact("ZREM key member..."),
    exact("ZSCORE key member"),
    exact("ZMSCORE key member..."),
    exact("ZINCRBY key score member"),
    exact("ZCARD key"),
    exact("ZCOUNT key bound bound"),
    exact("ZRANGE key index index [ REV ] [ WITHSCORES ]"),
    exact("ZRANGE key bound bound BYSCORE [ REV ] [ LIMIT index index ] [ WITHSCORES ]"),
    exact("ZRANGEBYSCORE key bound bound [ WITHSCORES ] [ LIMIT index index ]"),
    exact("ZREVRANGE key index index [ WITHSCORES ]"),
    exact("ZREVRANGEBYSCORE key bound bound [ WITHSCORES ] [ LIMIT index index ]"),
    exact("ZPOPMIN key [ count ]"),
    exact("ZPOPMAX key [ count ]"),
    exact("ZREMRANGEBYRANK key index index"),
    exact("ZREMRANGEBYSCORE key bound bound"),
    scan("ZSCAN key 0 [ MATCH pattern ] [ COUNT count ]"),
    // Lexicographic ranges mean something only where all scores are equal: the key `LEX` holds such
    // a set alone.
    exact("ZADD LEX 0 member 0 member 0 member"),
    exact("ZREM LEX member"),
    exact("ZRANGE LEX lex lex BYLEX [ REV ] [ LIMIT index index ]"),
    exact("ZRANGEBYLEX LEX lex lex [ LIMIT index index ]"),
    exact("ZREVRANGEBYLEX LEX lex lex [ LIMIT index index ]"),
    exact("ZLEXCOUNT LEX lex lex"),
    exact("ZREMRANGEBYLEX LEX lex lex"),
    // Renaming and sorting. No shape has numeric weights: Redis refuses valid ones while `errno`
    // still holds an earlier command's ERANGE. Without STORE, its ALPHA depends on the locale, and
    // the order of an unsorted set on its hash table.
    exact("RENAME key key"),
    exact("RENAMENX key key"),
    exact("COPY key key [ DB ( 0 | 0 | 1 | 16 ) ] [ REPLACE ]"),
    exact("MOVE key ( 0 | 1 | 2 | 16 )"),
    exact("SORT key BY NONE* [ LIMIT index index ] [ GET # ] [ GET * ] [ DESC ] [ STORE key ]"),
    exact("SORT key STORE key ( ALPHA | BY NOSORT ) [ LIMIT index index ] [ ( ASC | DESC ) ]"),
    exact("SORT_RO key BY NONE* [ LIMIT index index ] [ GET # ] [ GET *->F ] [ DESC ]"),
    exact("OBJECT FREQ key"),
    // Bitmaps, HyperLogLogs and LCS.
    exact("SETBIT key bitoffset ( 0 | 1 )"),
    exact("GETBIT key bitoffset"),
    exact("BITOP ( AND | OR | XOR ) key key..."),
    exact("BITOP NOT key key"),
    exact(
        "BITFIELD key [ OVERFLOW ( WRAP | SAT | FAIL ) ] \
         ( GET bittype bitoffset | SET bittype bitoffset int | INCRBY bittype bitoffset int )...",
    ),
    exact("BITFIELD_RO key ( GET bittype bitoffset )..."),
    exact("PFADD ( key | HLL1 | HLL2 ) [ value... ]"),
    exact("PFMERGE ( key | HLL1 | HLL2 ) [ ( key | HLL1 | HLL2 )... ]"),
    // Given one key, Redis caches the count in the value. Two remain even if an argument is lost.
    exact("PFCOUNT ( key | HLL1 ) ( HLL1 | HLL2 ) ( HLL1 | HLL2 )"),
    exact("LCS key key [ LEN ] [ IDX ] [ MINMATCHLEN count ] [ WITHMATCHLEN ]"),
    // Streams, without what depends on the clock or on the radix tree of Redis. The key `LOG`
    // is never of another type, so its groups live long enough to have pending entries.
    exact("XADD ( key | LOG ) [ NOMKSTREAM ] ( 1-1 | 2-* | 3-* | 5-* | 0-0 ) ( member value )..."),
    exact("XADD ( key | LOG ) ( MAXLEN count | MINID = 3-0 ) ( 2-* | 3-* | 5-* ) member value"),
    exact(
        "XTRIM ( key | LOG ) ( MAXLEN [ = ] count | MINID ( 1-1 | 2-0 | 2-1 | 3-0 | 3-1 | 5-0 ) )",
    ),
    exact("XDEL ( key | LOG ) ( 1-1 | 2-0 | 2-1 | 3-0 | 3-1 | 5-0 )..."),
    set_id("XSETID ( key | LOG ) ( 1-1 | 2-0 | 2-1 | 3-0 | 3-1 | 5-0 ) [ ENTRIESADDED count ]"),
    set_id("XSETID ( key | LOG ) 5-9 MAXDELETEDID ( 1-1 | 2-0 | 2-1 | 3-0 | 3-1 | 5-0 )"),
    exact("XLEN ( key | LOG )"),
    exact("XRANGE ( key | LOG ) ( - | 2 | (2-0 ) ( + | 3 | (3-1 ) [ COUNT count ]"),
    exact("XREVRANGE ( key | LOG ) ( + | 3 | (3-1 ) ( - | 2 | (2-0 ) [ COUNT count ]"),
    // Several sorted sets at once, and random members.
    exact("ZUNION 1 key [ WEIGHTS score ] [ WITHSCORES ]"),
    exact("ZUNION 3 key key key [ WEIGHTS score score score ] WITHSCORES"),
    exact("ZUNION 2 key key AGGREGATE ( SUM | MIN | MAX ) [ WITHSCORES ]"),
    exact("ZINTER 2 key key [ WEIGHTS score score ] [ AGGREGATE ( MIN | MAX ) ] [ WITHSCORES ]"),
    exact("ZDIFF ( 1 key | 2 key key | 3 key key key ) [ WITHSCORES ]"),
    exact("ZINTERCARD ( 1 key | 2 key key ) [ LIMIT count ]"),
    exact("ZUNIONSTORE key 2 key key [ WEIGHTS score score ] [ AGGREGATE ( SUM | MIN | MAX ) ]"),
    exact("ZINTERSTORE key 2 key key [ WEIGHTS score score ] [ AGGREGATE ( SUM | MIN | MAX ) ]"),
    exact("ZDIFFSTORE key ( 1 key | 2 key key )"),
    exact("ZRANGESTORE key key index index [ REV ]"),
    exact("ZRANGESTORE key key bound bound BYSCORE [ REV ] [ LIMIT index index ]"),
    exact("ZRANGESTORE key LEX lex lex BYLEX [ REV ] [ LIMIT index index ]"),
    exact("ZMPOP ( 1 key | 2 key key ) ( MIN | MAX ) [ COUNT count ]"),
    random("ZRANDMEMBER key [ count [ WITHSCORES ] ]"),
    // Blocking pops.
    exact("BLPOP key... 0.001"),
    exact("BRPOP key... 0.001"),
    exact("BLMOVE key key ( LEFT | RIGHT ) ( LEFT | RIGHT ) 0.001"),
    exact("BRPOPLPUSH key key 0.001"),
    exact("BLMPOP 0.001 ( 1 key | 2 key key ) ( LEFT | RIGHT ) [ COUNT count ]"),
    exact("BZPOPMIN key... 0.001"),
    exact("BZPOPMAX key... 0.001"),
    exact("BZMPOP 0.001 ( 1 key | 2 key key ) ( MIN | MAX ) [ COUNT count ]"),
    // Places. The order of equal distances is unspecified, so searches use the key `GEO`, in which
    // no two members share a place. STOREDIST is left out: it shows the last bit of a distance.
    exact("GEOADD key [ ( NX | XX ) ] [ CH ] ( int int member )..."),
    exact("GEOPOS key member..."),
    exact("GEOHASH key member..."),
    exact("GEOADD GEO [ ( NX | XX ) ] [ CH ] ( 13.4 38.1 A | 2.35 48.9 A | 15.1 37.5 B )..."),
    exact("GEOADD GEO ( 179.9 -16.8 C | -179.2 -17.3 D | 15.6 78.2 E | 12.5 41.9 F )..."),
    exact("GEODIST GEO ( A | B | C | G ) ( A | D | E ) [ ( M | KM | FT | MI ) ]"),
    exact(
        "GEOSEARCH GEO ( FROMMEMBER ( A | C | G ) | FROMLONLAT int int ) \
         ( BYRADIUS ( 0 | 300 | 30000 ) | BYBOX ( 500 | 9000 ) ( 300 | 9000 ) ) ( KM | MI ) \
         [ ( ASC | DESC ) ] [ COUNT count [ ANY ] ] [ WITHCOORD ] [ WITHDIST ] [ WITHHASH ]",
    ),
    exact("GEOSEARCHSTORE key GEO FROMLONLAT int int BYRADIUS 7000 KM [ COUNT count ]"),
    exact("GEORADIUS GEO int int 7000 KM [ WITHDIST ] [ COUNT count ] [ STORE key ]"),
    exact("GEORADIUS_RO GEO int int 4000 MI [ WITHCOORD ] [ ( ASC | DESC ) ]"),
    exact("GEORADIUSBYMEMBER GEO ( A | D | G ) 900 KM [ WITHHASH ] [ STORE key ]"),
    exact("GEORADIUSBYMEMBER_RO GEO ( B | C | G ) 900000 FT [ WITHDIST ] [ COUNT count ANY ]"),
];
