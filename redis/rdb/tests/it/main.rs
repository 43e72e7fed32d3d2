//! Tests of the RDB codec through its public interface.

#[cfg(test)]
mod damage;
#[cfg(test)]
mod encodings;
#[cfg(test)]
mod json;
#[cfg(test)]
mod redis_8;
#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod support;
