//! Places: GEOADD, GEOPOS, GEODIST, GEOHASH, GEOSEARCH and the older GEORADIUS forms.
//!
//! There is no type of its own. A place is a member of a sorted set, and its score is a geohash:
//! 26 bits of longitude and 26 of latitude, taking turns. All places in one cell of a coarser grid
//! share their leading bits, so a cell is a range of scores, and a search reads at most nine.
//!
//! ```text
//! GEOADD g 13.361389 38.115556 Palermo   =   ZADD g 3479099956230698 Palermo
//! ```
//!
//! The forms that store run on every replica, so all trigonometry comes from one version of the
//! `libm` crate, never from the platform. A version that changes any result needs a format level.
//!
//! | file | job |
//! | --- | --- |
//! | `grid` | points, cells and scores |
//! | `area` | distances, circles and boxes, and the cells that cover them |
//! | `words` | coordinates and lengths in arguments and replies |
//! | `members` | the commands about single members |
//! | `polygon` | the polygons of `BYPOLYGON` |
//! | `query` | the grammar of the searches |
//! | `search` | the searches |

mod area;
mod grid;
mod members;
mod polygon;
mod query;
mod search;
#[cfg(test)]
mod tests;
mod words;

use super::Command;
use super::declare::argument::words::{block, double, integer, key, one_of, string, token};
use super::declare::{Argument, Change, commands};

const LONGITUDE: Argument = double("longitude");
const LATITUDE: Argument = double("latitude");
const RADIUS: Argument = double("radius");
const MEMBER: Argument = string("member");
const UNIT: Argument = one_of("unit", &[token("M"), token("KM"), token("FT"), token("MI")]);
const FROM: Argument = one_of(
    "from",
    &[
        MEMBER.after("FROMMEMBER"),
        block("longitude_latitude", &[LONGITUDE, LATITUDE]).after("FROMLONLAT"),
    ],
)
.optional();
const VERTICES: Argument = block("vertices", &[LONGITUDE, LATITUDE]).multiple();
const BY: Argument = one_of(
    "by",
    &[
        block("circle", &[RADIUS.after("BYRADIUS"), UNIT]),
        block("box", &[double("width").after("BYBOX"), double("height"), UNIT]),
        block("polygon", &[integer("num-vertices").after("BYPOLYGON"), VERTICES]).since("9.0.0"),
    ],
);
const ORDER: Argument = one_of("order", &[token("ASC"), token("DESC")]).optional();
const COUNT: Argument =
    block("count", &[integer("count").after("COUNT"), token("ANY").optional()]).optional();
/// COUNT of the commands whose documentation dates ANY.
const DATED_COUNT: Argument =
    block("count", &[integer("count").after("COUNT"), token("ANY").optional().since("6.2.0")])
        .optional();
const WITHCOORD: Argument = token("WITHCOORD").optional();
const WITHDIST: Argument = token("WITHDIST").optional();
const WITHHASH: Argument = token("WITHHASH").optional();
const STORE: Argument = key("key", 1).after("STORE").optional();
const STOREDIST: Argument = key("key", 2).after("STOREDIST").optional();

const TAKES_ANY: Change = ("6.2.0", "`COUNT` may be followed by `ANY`.");
const TAKES_POLYGON: Change = ("9.0.0", "Takes `BYPOLYGON` without a center, as in Valkey.");
const UNITS_IN_ANY_CASE: Change = ("7.0.0", "Units may be written in any case.");

const SEARCH_COST: &str =
    "O(N+log(M)) for N members in the grid cells that cover the area, in a sorted set of M";

/// The commands about places.
pub(crate) const COMMANDS: &[Command] = commands! { Geo;
    "geoadd", -5, Write(members::geoadd), [Write DenyOom], "3.2.0",
        "O(log(N)) per member written to a sorted set of N members",
        "Write members to a sorted set, with scores that encode their coordinates.",
        keys: &[one(&[Rw, Update])],
        arguments: &[
            KEY, one_of("condition", &[token("NX"), token("XX")]).optional().since("6.2.0"),
            named_token("change", "CH").optional().since("6.2.0"),
            block("longitude_latitude_member", &[LONGITUDE, LATITUDE, MEMBER]).multiple()
        ],
        history: &[("6.2.0", "Takes a condition (`NX`, `XX`), and `CH` to count changes.")],
        events: Some(|it| it.each_changed('z', "zadd"));
    "geopos", -2, Read(members::geopos, Budgeted), [ReadOnly], "3.2.0", "O(N) for N members given",
        "Look up the coordinates of members, with nil for each missing one.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, MEMBER.multiple()];
    "geodist", -4, Read(members::geodist, Budgeted), [ReadOnly], "3.2.0",
        "O(log(N)) for a sorted set of N members",
        "Measure the great-circle distance between two members; nil if either is missing.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("member1"), string("member2"), UNIT.optional()];
    "geohash", -2, Read(members::geohash, Budgeted), [ReadOnly], "3.2.0",
        "O(log(N)) per member looked up in a sorted set of N members",
        "Spell the places of members as 11-character geohashes, with nil for each missing one.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, MEMBER.multiple()];
    "geosearch", -7, Read(search::geosearch, Budgeted), [ReadOnly], "6.2.0", SEARCH_COST,
        "Find the members within a polygon, or a circle or box around a point or a member.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, FROM, BY, ORDER, COUNT, WITHCOORD, WITHDIST, WITHHASH],
        history: &[UNITS_IN_ANY_CASE, TAKES_POLYGON];
    "geosearchstore", -8, Write(search::geosearchstore), [Write DenyOom], "6.2.0", SEARCH_COST,
        "Store the result of GEOSEARCH in the destination key; returns its size.",
        keys: &[one(&[Ow, Update]), at(2, &[Ro, Access])],
        arguments: &[
            key("destination", 0), key("source", 1), FROM, BY, ORDER, COUNT,
            token("STOREDIST").optional()
        ],
        history: &[UNITS_IN_ANY_CASE, TAKES_POLYGON],
        events: Some(|it| it.each_stored('z', "geosearchstore"));
    "georadius", -6, Write(search::georadius), [Write DenyOom], "3.2.0", SEARCH_COST,
        "Find the members within a radius of a point, and return or store them.",
        keys: &[
            one(&[Ro, Access]), option("STORE", 6, &[Ow, Update]),
            option("STOREDIST", 6, &[Ow, Update])
        ],
        answers: Stored,
        arguments: &[
            KEY, LONGITUDE, LATITUDE, RADIUS, UNIT, WITHCOORD, WITHDIST, WITHHASH, DATED_COUNT,
            ORDER, STORE, STOREDIST
        ],
        history: &[TAKES_ANY, UNITS_IN_ANY_CASE],
        deprecated: Some(("6.2.0", "`GEOSEARCH key FROMLONLAT … BYRADIUS …`, or `GEOSEARCHSTORE`")),
        events: Some(|it| it.each_stored('z', "georadiusstore"));
    "georadiusbymember", -5, Write(search::georadiusbymember), [Write DenyOom], "3.2.0",
        SEARCH_COST,
        "Find the members within a radius of a member, and return or store them.",
        keys: &[
            one(&[Ro, Access]), option("STORE", 5, &[Ow, Update]),
            option("STOREDIST", 5, &[Ow, Update])
        ],
        answers: Stored,
        arguments: &[
            KEY, MEMBER, RADIUS, UNIT, WITHCOORD, WITHDIST, WITHHASH, COUNT, ORDER, STORE, STOREDIST
        ],
        history: &[UNITS_IN_ANY_CASE],
        deprecated: Some(("6.2.0", "`GEOSEARCH key FROMMEMBER … BYRADIUS …`, or `GEOSEARCHSTORE`")),
        events: Some(|it| it.each_stored('z', "georadiusstore"));
    "georadius_ro", -6, Read(search::georadius_ro, Budgeted), [ReadOnly], "3.2.10", SEARCH_COST,
        "Find the members within a radius of a point, without the options that store.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, LONGITUDE, LATITUDE, RADIUS, UNIT, WITHCOORD, WITHDIST, WITHHASH, DATED_COUNT,
            ORDER
        ],
        history: &[TAKES_ANY],
        deprecated: Some(("6.2.0", "`GEOSEARCH key FROMLONLAT … BYRADIUS …`"));
    "georadiusbymember_ro", -5, Read(search::georadiusbymember_ro, Budgeted), [ReadOnly], "3.2.10",
        SEARCH_COST,
        "Find the members within a radius of a member, without the options that store.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, MEMBER, RADIUS, UNIT, WITHCOORD, WITHDIST, WITHHASH, COUNT, ORDER],
        deprecated: Some(("6.2.0", "`GEOSEARCH key FROMMEMBER … BYRADIUS …`"));
};
