//! Streams that are open while the cluster secret changes.

use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tonic::Code;
use tonic::transport::Channel;

use super::{Answering, client, message, serve, settings, until_reached};
use crate::transport::grpc::proto::stores_client::StoresClient;
use crate::transport::grpc::proto::{Request, request};
use crate::transport::grpc::{ClusterSecret, Credentials, frame};
use crate::transport::{MessageKind, Transport};

#[tokio::test(flavor = "multi_thread")]
async fn a_lane_ends_with_its_secret_unless_it_has_shown_the_next() {
    let [old, new] = ["old", "new"].map(|text| ClusterSecret::new(text).unwrap());
    let [ours, theirs] = [1, 2].map(|store| {
        let mut settings = settings(store);
        settings.secret = Some(old.clone());
        settings
    });
    let peer = Answering::new();
    let server = serve(theirs, &peer).await;

    let channel = Channel::from_shared(format!("http://{}", server.address())).unwrap();
    let channel = channel.connect().await.unwrap();
    let mut leaked = StoresClient::with_interceptor(channel, Credentials::new(Some(&old)));
    let (sender, mut receiver) = mpsc::unbounded_channel();
    sender.send(request::Content::Hello(frame::hello(&ours, 2))).unwrap();
    let contents = stream::poll_fn(move |cx| receiver.poll_recv(cx));
    let requests = contents.map(|content| Request { content: Some(content), ..Default::default() });
    let mut responses = leaked.lane(requests).await.unwrap().into_inner();
    responses.message().await.unwrap();

    // This call stays in progress throughout, and would fail if its lane ended.
    let transport = client(ours, server.address());
    until_reached(&transport, 2).await;
    let chunk = || transport.call(2, message(MessageKind::SnapshotChunk, "rows"));
    let received = || peer.received.load(std::sync::atomic::Ordering::Relaxed);
    let before = received();
    let rotation = async {
        while received() == before {
            tokio::task::yield_now().await;
        }
        old.rotate(new.clone(), Some(old.clone()));
        old.rotate(new, None);
        let release = async {
            while received() == before + 1 {
                tokio::task::yield_now().await;
            }
            peer.chunks.add_permits(2);
        };
        tokio::join!(chunk(), release).0
    };
    let (first, second) = tokio::join!(chunk(), rotation);
    assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");

    sender.send(request::Content::Calls(frame::Calls::new(Vec::new()))).unwrap();
    drop(sender);
    assert_eq!(responses.message().await.unwrap_err().code(), Code::Unauthenticated);
    server.stop().await;
}
