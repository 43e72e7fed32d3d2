//! The inspection service at the port of another gRPC service.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::Either;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{BoxFuture, Service};

use super::Inspection;
use super::proto::inspection_server::{InspectionServer, SERVICE_NAME};

/// A restored row travels whole, and its key and value may each be as large as a client's argument.
const LARGEST_QUESTION: usize = (1 << 30) + (1 << 20);

impl Inspection {
    /// The service as tonic serves it. Only a server with keys takes large questions.
    pub(super) fn into_server(self) -> InspectionServer<Inspection> {
        let has_keys = self.traffic.is_some();
        let server = InspectionServer::new(self);
        if has_keys { server.max_decoding_message_size(LARGEST_QUESTION) } else { server }
    }
}

/// A service, and the inspection if there is one. The path of a call decides between them.
#[derive(Clone)]
pub struct WithInspection<S>(pub S, pub Option<Inspection>);

impl<S> Service<Request<Body>> for WithInspection<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &self.1 {
            Some(inspection) if request.uri().path().split('/').nth(1) == Some(SERVICE_NAME) => {
                Either::Right(inspection.clone().into_server().call(request))
            }
            _ => Either::Left(self.0.call(request)),
        }
    }
}
