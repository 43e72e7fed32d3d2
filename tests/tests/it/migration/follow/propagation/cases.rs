//! A call of every write command. `#` stands for a prefix that no other case has.

/// What a key holds at the start of each case that names it.
pub const KEYS: &[(&str, &str)] = &[
    ("#n", "SET #n 10 EX 9999"),
    ("#t", "SET #t text"),
    ("#l", "RPUSH #l 3 1 2 1 5"),
    ("#s", "SADD #s c a b d"),
    ("#u", "SADD #u a e"),
    ("#h", "HSET #h a 1 b 2 c 3"),
    ("#z", "ZADD #z 1 a 2.5 b 3 c"),
    ("#p", "PFADD #p a b"),
    ("#g", "GEOADD #g 13.4 52.5 berlin 2.35 48.85 paris"),
    ("#big", "EVAL \"for i = 1, 250 do redis.call('xadd', KEYS[1], i, 'f', i) end\" 1 #big"),
    // Both groups are done with 1, 3 and 5. 2 is pending in both, and 4 in one.
    (
        "#x",
        "EVAL \"for i = 1, 8 do redis.call('xadd', KEYS[1], i, 'f', i) end\" 1 #x; \
         XGROUP CREATE #x g 0; XGROUP CREATE #x h 0; XREADGROUP GROUP g c COUNT 6 STREAMS #x >; \
         XREADGROUP GROUP h c COUNT 5 STREAMS #x >; XACK #x g 1 3 5 6; XACK #x h 1 3 4 5",
    ),
];

/// Cases are separated by `|`, and their commands by `;`.
pub const REDIS_7: &str = "
    APPEND #t x | SETRANGE #t 9 x | GETSET #n 1 | GETDEL #n | SETNX #d 1 | SETEX #d 999 v |
    PSETEX #d 999999 v | SET #n 1 XX GET KEEPTTL | SET #d IFEQ NX EX 999 | SET #n 1 PXAT 1 |
    GETEX #n PERSIST | GETEX #t EX 999 | GETEX #t PXAT 1 | MSET #d 1 #n 2 | MSETNX #d 1 #e 2 |
    INCR #n | DECR #n | INCRBY #n 5 | DECRBY #n 5 | INCRBYFLOAT #n 0.1 |
    SETBIT #t 99 1 | BITFIELD #t OVERFLOW SAT INCRBY u8 0 200 GET u4 0 | BITOP XOR #d #t #n |
    DEL #n #l | UNLINK #n #l | RENAME #n #l | RENAMENX #x #d | COPY #z #n REPLACE |
    MOVE #h 1; SELECT 1; COPY #h #d DB 0; FLUSHDB ASYNC; SELECT 0 |
    EXPIRE #t 999 NX | PEXPIRE #n 999999 LT | EXPIREAT #n 4102444800 GT | PEXPIREAT #n 1 |
    PERSIST #n | SORT #l DESC LIMIT 1 3 STORE #d | SORT #s BY nosort STORE #d |
    MSET #w1 9 #w2 8; SORT #l BY #w* GET #w* STORE #d |
    EVAL \"redis.call('restore', KEYS[2], 999999, redis.call('dump', KEYS[1]), 'idletime', 5)\"
        2 #x #d |
    LPUSH #l a b | LPUSHX #l a | RPUSHX #l a | LPOP #l 2 | RPOP #l | LSET #l -1 a | LREM #l -1 1 |
    LINSERT #l AFTER 1 a | LTRIM #l 1 -2 | LMOVE #l #d LEFT RIGHT | RPOPLPUSH #l #l |
    LMPOP 2 #d #l RIGHT COUNT 2 | BLPOP #d #l 1 | BRPOP #l 1 | BLMOVE #l #d RIGHT LEFT 1 |
    BRPOPLPUSH #l #d 1 | BLMPOP 1 1 #l LEFT COUNT 9 |
    SREM #s a x | SPOP #s | SPOP #s 3 | SPOP #s 9 | SMOVE #s #u b | SDIFFSTORE #d #s #u |
    SINTERSTORE #d #s #u | SUNIONSTORE #n #s #u |
    HMSET #h a 5 d 6 | HSETNX #h d 1 | HDEL #h a x | HINCRBY #h a 2 | HINCRBYFLOAT #h a 0.1 |
    ZADD #z GT CH 2 a 1 b | ZADD #z XX INCR 0.1 a | ZINCRBY #z 0.1 b | ZREM #z a | ZPOPMIN #z 2 |
    ZPOPMAX #z | ZMPOP 2 #d #z MAX COUNT 2 | BZPOPMIN #z 1 | BZPOPMAX #z 1 | BZMPOP 1 1 #z MIN |
    ZREMRANGEBYRANK #z 0 1 | ZREMRANGEBYSCORE #z (1 3 | ZADD #d 0 a 0 b; ZREMRANGEBYLEX #d - [a |
    ZRANGESTORE #d #z 9 0 BYSCORE REV LIMIT 0 2 | ZDIFFSTORE #d 2 #z #u |
    ZINTERSTORE #d 2 #z #s AGGREGATE MAX | ZUNIONSTORE #d 2 #z #u WEIGHTS 0.1 3 |
    GEOADD #g XX CH 1 1 paris | GEORADIUS #g 13 52 200 km STORE #d |
    GEORADIUSBYMEMBER #g paris 2000 km STORE #d |
    GEOSEARCHSTORE #d #g FROMMEMBER paris BYBOX 9 9 km STOREDIST |
    PFADD #d c; PFMERGE #d #p; PFCOUNT #d | PFDEBUG TODENSE #p |
    XADD #big MAXLEN ~ 1000 LIMIT 100 * LIMIT 5 | XADD #big LIMIT 100 MAXLEN ~ 10 * f v |
    XADD #big NOMKSTREAM MINID ~ 220 LIMIT 0 999-* f v | XADD #x MAXLEN 7 * f v |
    XTRIM #big MAXLEN ~ 10 LIMIT 100 | XTRIM #big MINID ~ 999 | XTRIM #x MINID 3 | XDEL #x 1 2 |
    XSETID #big 300 ENTRIESADDED 400 MAXDELETEDID 299 | XGROUP CREATE #d g $ MKSTREAM |
    XGROUP SETID #x g 1 ENTRIESREAD 1; XREADGROUP GROUP g d COUNT 2 STREAMS #x > |
    XGROUP CREATECONSUMER #x g d | XGROUP DELCONSUMER #x g c | XGROUP DESTROY #x g |
    XREADGROUP GROUP g d STREAMS #x > | XREADGROUP GROUP g d NOACK STREAMS #x > |
    XCLAIM #x g d 0 2 7 FORCE | XCLAIM #x g d 0 2 LASTID 7 | XDEL #x 2; XAUTOCLAIM #x g d 0 0";

/// What both Valkey 9 and Redis 8 add.
pub const NEWER: &str = "
    SET #n 1 IFEQ 10 KEEPTTL | SET #d get; SET #d 1 IFEQ get GET |
    MSETEX 2 #d 1 #e 2 NX EX 999 | MSETEX 2 #n 1 #t 2 KEEPTTL XX | MSETEX 2 a 1 b 2 NX EX 999 |
    HEXPIRE #h 999 NX FIELDS 2 a x | HPEXPIRE #h 0 FIELDS 1 a | HGETDEL #h FIELDS 2 a x |
    HEXPIREAT #h 4102444800 FIELDS 2 a b; HPERSIST #h FIELDS 1 a |
    HPEXPIREAT #h 4102444800000 FIELDS 2 a b; HINCRBY #h a 1; HINCRBYFLOAT #h b 0.5 |
    HGETEX #h EX 999 FIELDS 3 a b x; HGETEX #h PERSIST FIELDS 1 a | HGETEX #h PXAT 1 FIELDS 1 a |
    HSETEX #h FNX EX 999 FIELDS 1 d 1; HSETEX #h FXX KEEPTTL FIELDS 1 d 2 |
    HSETEX #h PXAT 1 FIELDS 1 a 1";

pub const VALKEY_9: &str = "
    DELIFEQ #n 10 | HSETEX #d NX EX 999 FIELDS 1 a 1 |
    GEOSEARCHSTORE #d #g BYPOLYGON 3 10 50 16 50 13 55";

pub const REDIS_8: &str = "
    SET #n 1 IFNE 2 GET KEEPTTL | SET #n 1 IFDNE 0123456789abcdef PXAT 4102444800000 |
    EVAL \"redis.call('set', KEYS[1], 1, 'ifdeq', redis.call('digest', KEYS[1]))\" 1 #t |
    DELEX #l | DELEX #n IFNE 1 | INCREX #n BYINT 5 | INCREX #d BYFLOAT 1.5 EX 999 ENX |
    BITOP DIFF #d #t #n | BITOP DIFF1 #d #t #n | BITOP ANDOR #t #t #n | BITOP ONE #d #t #n |
    ZUNIONSTORE #d 2 #z #u AGGREGATE COUNT | ZINTERSTORE #z 2 #z #d AGGREGATE COUNT |
    HEXPIRE #h 999 FIELDS 2 a b NX | HSETEX #h FIELDS 1 FIELDS 1 EX 999 FNX |
    HGETEX #h FIELDS 1 a EX 999 |
    XADD #d IDMP p 1 * f v; XADD #d IDMPAUTO p * f v; XCFGSET #d IDMP-DURATION 5 |
    XIDMPRECORD #x p 1 8-0 | XADD #x KEEPREF MAXLEN 6 * f v | XADD #x DELREF MAXLEN 6 * f v |
    XADD #x ACKED MAXLEN ~ 0 * f v | XTRIM #x MAXLEN 6 ACKED | XTRIM #x MINID 5 ACKED |
    XDEL #x 2; XTRIM #x MINID 5 DELREF | XTRIM #big MAXLEN 10 ACKED |
    XDELEX #x IDS 2 2 9 | XDELEX #x KEEPREF IDS 1 1 | XDEL #x 2; XDELEX #x IDS 2 2 4 DELREF |
    XDELEX #x ACKED IDS 4 2 3 6 7 | XACKDEL #x g IDS 3 1 2 7 | XACKDEL #x g ACKED IDS 3 1 2 4 |
    XACKDEL #x h DELREF IDS 2 2 4 | XREADGROUP GROUP g d CLAIM 0 STREAMS #x > |
    XNACK #x g SILENT IDS 3 2 2 3; XNACK #x g FAIL IDS 1 4; XNACK #x h FATAL IDS 1 2 |
    XNACK #x g FAIL FORCE IDS 3 1 2 9 | XDEL #x 4; XNACK #x g FATAL IDS 1 4 RETRYCOUNT 7 |
    XNACK #x g FAIL IDS 2 2 4; XAUTOCLAIM #x g d 99999 0 COUNT 1";

/// The write commands that an import cannot apply.
pub const UNSUPPORTED: &str = "swapdb restore-asking trimslots cluster|flushslot \
    ardel ardelrange arinsert armset arring arseek arset";

/// The cases whose trim removes entry 3 and leaves entry 2.
pub const GAPS: [&str; 3] =
    ["XADD #x ACKED MAXLEN ~ 0 * f v", "XTRIM #x MAXLEN 6 ACKED", "XTRIM #x MINID 5 ACKED"];
