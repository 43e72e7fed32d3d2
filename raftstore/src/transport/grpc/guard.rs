//! What a server checks before gRPC decodes anything of a call.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::Either;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

use super::proto::stores_server::SERVICE_NAME;
use super::secret::{Admission, ClusterSecret};

/// Largest first message to the service between stores: a handshake, or the request of a tool.
const MAX_FIRST_MESSAGE_BYTES: u32 = 8 << 10;

/// A service that refuses callers without the cluster secret, and oversized handshakes.
#[derive(Clone)]
pub(super) struct Guarded<S> {
    pub(super) service: S,
    pub(super) secret: Option<ClusterSecret>,
}

impl<S> Service<Request<Body>> for Guarded<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let admitted = self.secret.as_ref().map(|secret| secret.admit(request.headers()));
        let admission = match admitted.transpose() {
            Ok(admission) => admission,
            Err(status) => {
                crate::base::metrics::TRANSPORT_REFUSED.add(1);
                return Either::Right(ready(Ok(status.into_http())));
            }
        };
        if request.uri().path().split('/').nth(1) == Some(SERVICE_NAME) {
            // A lane checks this itself, because its messages may renew it.
            request.extensions_mut().insert(admission);
            request = request.map(|body| Body::new(SmallFirstMessage { body, prefix: Vec::new() }));
        } else if let Some(admission) = admission {
            request = request.map(|body| Body::new(Revocable { body, admission }));
        }
        Either::Left(self.service.call(request))
    }
}

/// A request body that fails once its secret has been revoked.
struct Revocable {
    body: Body,
    admission: Admission,
}

impl http_body::Body for Revocable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(frame.map(|frame| self.admission.check().and(frame)))
    }
}

/// A request body that fails if its first message announces too many bytes. gRPC has one limit for
/// all messages of a stream, and reserves memory for a message as soon as it is announced.
struct SmallFirstMessage {
    body: Body,
    /// What has arrived of the first five bytes: a flag, and the length of the message.
    prefix: Vec<u8>,
}

impl http_body::Body for SmallFirstMessage {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        let missing = 5usize.saturating_sub(self.prefix.len());
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref().filter(|_| missing > 0)
        {
            self.prefix.extend(data.iter().take(missing));
            if let [_, a, b, c, d] = self.prefix[..]
                && u32::from_be_bytes([a, b, c, d]) > MAX_FIRST_MESSAGE_BYTES
            {
                let why = format!(
                    "the first message exceeds the limit of {MAX_FIRST_MESSAGE_BYTES} bytes"
                );
                return Poll::Ready(Some(Err(Status::out_of_range(why))));
            }
        }
        Poll::Ready(frame)
    }
}
