//! The search crate alone, on rows and documents in memory.

#[cfg(test)]
mod aggregates;
#[cfg(test)]
mod chunks;
#[cfg(test)]
mod documents;
#[cfg(test)]
mod excerpts;
#[cfg(test)]
mod expressions;
#[cfg(test)]
mod life;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod model;
#[cfg(test)]
mod oversized;
mod queries;
#[cfg(test)]
mod restrictions;
#[cfg(test)]
mod support;
#[cfg(test)]
mod syntax;
#[cfg(test)]
mod vectors;
