//! What the differential test asks Valkey about the expiry of hash fields.
//!
//! No field expires during a run, because Valkey counts such a field until it has purged it. GT and
//! LT get absolute times, which are the same on both servers.

use super::commands::{Shape, clock, exact};

/// Appends the fields of a command, now and then with a wrong count.
macro_rules! with_fields {
    ($words:literal) => {
        concat!($words, " FIELDS ( 1 member | 3 member member member | count member member )")
    };
}

pub(super) const SHAPES: &[Shape] = &[
    exact(with_fields!("HEXPIRE key seconds [ ( NX | XX ) ]")),
    exact(with_fields!("HPEXPIRE key ( 50000000 | 60000000 | 0 | -1 ) [ ( NX | XX ) ]")),
    exact(with_fields!("HEXPIREAT key at [ ( NX | XX | GT | LT ) ]")),
    exact(with_fields!("HPEXPIREAT key atmillis [ ( NX | XX | GT | LT ) ] [ ( XX | GT | LT ) ]")),
    exact(with_fields!("HPERSIST key")),
    exact(with_fields!("HGETDEL key")),
    exact(with_fields!("HGETEX key [ ( EX seconds | PX 0 | EXAT at | PXAT atmillis | PERSIST ) ]")),
    exact(
        "HSETEX key [ ( NX | XX ) ] [ ( FNX | FXX ) ] [ ( KEEPTTL | EX seconds | PERSIST ) ] \
         FIELDS ( 1 member value | count member int member int )",
    ),
    exact(
        "HSETEX key ( EX seconds | PX 70000000 | EXAT at | PXAT atmillis ) [ KEEPTTL ] \
         FIELDS 3 member int member value member int",
    ),
    clock(with_fields!("HTTL key")),
    clock(with_fields!("HPTTL key")),
    clock(with_fields!("HEXPIRETIME key")),
    clock(with_fields!("HPEXPIRETIME key")),
];
