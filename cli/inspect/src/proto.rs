//! The messages and the client of the inspection service.
#![expect(missing_docs, reason = "the file of the protocol documents what is not obvious")]

tonic::include_proto!("neokv.inspection");
