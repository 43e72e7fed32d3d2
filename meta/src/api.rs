//! The messages of the API, generated from `proto/api.proto`: what each field is stands there.
#![expect(missing_docs, reason = "prost puts no comment on the enums it makes of a oneof")]

tonic::include_proto!("neokv.meta_api");

/// The header in which a tool says who runs it, for the audit trail. Nothing verifies it.
pub(crate) const CALLER: &str = "neokv-caller-bin";

/// The header in a heartbeat of a store whose clients may use keys of different slots together.
pub(crate) const CROSS_SLOT: &str = "neokv-cross-slot";
