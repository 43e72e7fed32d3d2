//! Queues that are full, messages that are too large, lanes that hold nobody else up.

use crate::transport::grpc::proto::Welcome;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use super::{Answering, client, echo, message, serve, settings, vote};
use crate::transport::grpc::frame;
use crate::transport::grpc::lane::Lane;
use crate::transport::grpc::queue::Queue;
use crate::transport::{Message, MessageKind, Transport, TransportError};

fn chunk(bytes: usize) -> Message {
    message(MessageKind::SnapshotChunk, vec![b'x'; bytes])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_snapshot_holds_up_no_vote() {
    let peer = Answering::new();
    let mut narrow = settings(2);
    // The server soon stops reading, so the chunks back up to the client's queue.
    (narrow.bytes_in_progress, narrow.window_bytes) = (1 << 16, 1 << 16);
    let server = serve(narrow, &peer).await;
    let mut sender = settings(1);
    sender.queue_calls = 100_000;
    let transport = client(sender, server.address());
    let chunks: Vec<_> = (0..200).map(|_| transport.call(2, chunk(1 << 18))).collect();
    let chunks = tokio::spawn(join_all(chunks));
    while peer.received.load(Ordering::Relaxed) == 0 {
        tokio::task::yield_now().await;
    }
    for number in 0..200 {
        let vote = vote(&number.to_string());
        let expected = echo(&vote);
        assert_eq!(transport.call(2, vote).await, Ok(expected));
    }
    assert!(!chunks.is_finished());
    // No more than the first frame is taken in; the rest waits at the client.
    assert!(peer.received.load(Ordering::Relaxed) <= 203);
    peer.chunks.add_permits(200);
    let failed = chunks.await.unwrap().into_iter().filter(Result::is_err).count();
    assert_eq!(failed, 0);
    transport.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_lane_fails_at_once_and_the_others_do_not() {
    let peer = Answering::new();
    let server = serve(settings(2), &peer).await;
    let mut sender = settings(1);
    (sender.queue_calls, sender.calls_in_flight) = (4, 2);
    let transport = client(sender, server.address());
    let mut calls = vec![tokio::spawn(transport.call(2, chunk(1)))];
    calls.push(tokio::spawn(transport.call(2, chunk(1))));
    while peer.received.load(Ordering::Relaxed) < 2 {
        tokio::task::yield_now().await;
    }
    // Two are in flight; four may wait.
    calls.extend((0..4).map(|_| tokio::spawn(transport.call(2, chunk(1)))));
    let full = transport.call(2, chunk(1)).now_or_never().unwrap().unwrap_err().to_string();
    assert!(full.contains("4 requests") && full.contains("snapshot lane"), "{full}");
    transport.call(2, vote("passes")).await.unwrap();
    // A caller that gives up makes room.
    calls.pop().unwrap().abort();
    let again = loop {
        let call = transport.call(2, chunk(1));
        tokio::task::yield_now().await;
        let mut call = Box::pin(call);
        match call.as_mut().now_or_never() {
            None => break call,
            Some(outcome) => assert!(outcome.is_err()),
        }
    };
    peer.chunks.add_permits(10);
    assert!(again.await.is_ok());
    for call in calls {
        assert!(call.await.unwrap().is_ok());
    }
    transport.stop().await;
    server.stop().await;
}

#[tokio::test]
async fn a_queue_is_bounded_in_bytes_and_takes_one_large_call() {
    let mut small = settings(1);
    small.queue_bytes = 1000;
    let queue = Queue::new(Arc::new(small), 2, Lane::Snapshot);
    let large = queue.enqueue(chunk(5000)).unwrap();
    assert!(matches!(queue.enqueue(chunk(1)), Err(TransportError::Unreachable { .. })));
    drop(large);
    let _one = queue.enqueue(chunk(500)).unwrap();
    assert!(queue.enqueue(chunk(500)).is_err());
    let _two = queue.enqueue(chunk(300)).unwrap();
}

#[tokio::test]
async fn frames_hold_what_waits_up_to_their_bounds() {
    let mut narrow = settings(1);
    narrow.frame_calls = 3;
    narrow.frame_bytes = 2 * frame::weight(&Bytes::from_static(&[0; 100]));
    let queue = Queue::new(Arc::new(narrow), 2, Lane::Snapshot);
    let sizes = [10, 10, 10, 10, 100, 100, 100, 900, 1];
    let tickets: Vec<_> = sizes.iter().map(|bytes| queue.enqueue(chunk(*bytes)).unwrap()).collect();
    let connection = queue.attempt();
    assert!(queue.next_frame(connection).now_or_never().is_none(), "it is not connected yet");
    queue.up(Welcome { message_bytes: u64::MAX, ..Welcome::default() });
    let mut frames = Vec::new();
    while let Some(frame) = queue.next_frame(connection).now_or_never() {
        frames.push(frame.unwrap().iter().map(|call| call.body.len()).collect::<Vec<_>>());
    }
    // The call of 900 bytes leaves in three pieces.
    let expected: [&[usize]; 7] =
        [&[10, 10, 10], &[10, 100], &[100, 100], &[328], &[328], &[244], &[1]];
    assert_eq!(frames, expected);
    // The connection ends: its calls have failed, and it gets no other.
    queue.down(queue.unreachable("cut"));
    for ticket in tickets {
        assert!(ticket.outcome().await.is_err());
    }
    assert_eq!(queue.next_frame(connection).await, None);
    assert!(queue.enqueue(chunk(1)).is_err());
    let next = queue.attempt();
    queue.up(Welcome { message_bytes: u64::MAX, ..Welcome::default() });
    let _ticket = queue.enqueue(chunk(7)).unwrap();
    let frame = queue.next_frame(next).await.unwrap();
    assert_eq!((frame.len(), frame[0].number), (1, 10));
}

/// Only so does a caller know whether it may send a message again that must not arrive twice.
#[tokio::test]
async fn a_call_that_fails_says_whether_it_may_have_been_sent() {
    let queue = Queue::new(Arc::new(settings(1)), 2, Lane::Command);
    let connection = queue.attempt();
    queue.up(Welcome { message_bytes: u64::MAX, ..Welcome::default() });
    let in_flight = queue.enqueue(chunk(1)).unwrap();
    assert_eq!(queue.next_frame(connection).await.unwrap().len(), 1);
    let waiting = queue.enqueue(chunk(1)).unwrap();
    queue.down(queue.unreachable("cut"));
    let cut = |sent| TransportError::Unreachable { store: 2, why: "cut".to_owned(), sent };
    assert_eq!(in_flight.outcome().await, Err(cut(true)));
    assert_eq!(waiting.outcome().await, Err(cut(false)));
    assert_eq!(queue.enqueue(chunk(1)).map(drop), Err(cut(false)), "it is still down");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_over_the_limit_of_either_end_are_refused() {
    let peer = Answering::new();
    peer.chunks.add_permits(100);
    let mut small = settings(2);
    small.message_bytes = 1000;
    let server = serve(small, &peer).await;
    let mut sender = settings(1);
    sender.message_bytes = 2000;
    let transport = client(sender, server.address());
    let refused = |outcome: Result<Bytes, TransportError>, limit: &str| match outcome {
        Err(TransportError::Refused { store: 2, why }) => assert!(why.contains(limit), "{why}"),
        other => panic!("{other:?}"),
    };
    refused(transport.call(2, chunk(2001)).await, "2001 bytes exceeds the limit of 2000");
    // The first call waits for the connection; only then is the limit of the other end known.
    refused(transport.call(2, chunk(1001)).await, "1001 bytes exceeds the limit of 1000");
    transport.call(2, chunk(1000)).await.unwrap();
    refused(transport.call(2, chunk(1001)).now_or_never().unwrap(), "limit of 1000 bytes");
    assert_eq!(peer.received.load(Ordering::Relaxed), 1);
    transport.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_larger_than_a_frame_arrives_whole() {
    let server = serve(settings(2), &Answering::new()).await;
    let mut small = settings(1);
    small.frame_bytes = 7;
    let transport = client(small, server.address());
    for parts in [&["0123456789abcdefg"][..], &["", "0123456", "", "789abcdefg", ""], &["01", "2"]]
    {
        let more = parts[1..].iter().map(|part| Bytes::from(*part)).collect();
        let answer = transport.call_gathered(2, vote(parts[0]), more).await.unwrap();
        assert_eq!(answer, super::echo(&vote(&parts.concat())));
    }
    transport.stop().await;
    server.stop().await;
}

#[tokio::test]
async fn a_call_that_is_larger_than_a_frame_leaves_in_pieces() {
    let mut small = settings(1);
    small.frame_bytes = 7;
    let queue = Queue::new(Arc::new(small), 2, Lane::Snapshot);
    let _ticket = queue.enqueue(chunk(10)).unwrap();
    let connection = queue.attempt();
    queue.up(Welcome { message_bytes: 10, ..Welcome::default() });
    for expected in [(7, 3), (3, 0)] {
        let call = queue.next_frame(connection).await.unwrap().remove(0);
        assert_eq!((call.body.len(), call.remaining), expected);
    }
    assert_eq!(queue.connected().unwrap().waiting_bytes, 0);
}

#[tokio::test]
async fn a_call_that_is_leaving_in_pieces_does_not_fill_the_queue() {
    let mut small = settings(1);
    (small.frame_bytes, small.queue_bytes) = (100, 1000);
    let queue = Queue::new(Arc::new(small), 2, Lane::Snapshot);
    let (large, connection) = (queue.enqueue(chunk(5000)).unwrap(), queue.attempt());
    queue.up(Welcome { message_bytes: 5000, ..Welcome::default() });
    queue.next_frame(connection).await.unwrap();
    let _small = queue.enqueue(chunk(1)).unwrap();
    drop(large);
    assert_eq!(queue.next_frame(connection).await.unwrap()[0].body.len(), 1);
    assert_eq!(queue.connected().unwrap().waiting_bytes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_that_hangs_ends_its_stream() {
    let mut impatient = settings(2);
    impatient.call_timeout = std::time::Duration::from_millis(20);
    let server = serve(impatient, &Answering::new()).await;
    let transport = client(settings(1), server.address());
    let error = transport.call(2, message(MessageKind::Append, "hang")).await.unwrap_err();
    assert!(matches!(error, TransportError::Unreachable { sent: true, .. }), "{error}");
    transport.stop().await;
    server.stop().await;
}
