//! Rates on a standalone server, each beside that of SET in the same run.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use neokv_encoding::journal::Id;
use neokv_encoding::journal::feed::STREAM;

use super::{ENABLED, PIPELINE, Print, first_id, requests, send_sets};
use crate::bench::Size;
use crate::bench::figures::verdict;
use crate::bench::median;
use crate::bench::procfs::{own_processor_time, processor_time};
use crate::bench::redis_benchmark::KEY_SPACE;
use crate::bench::scaled;
use crate::cluster::PATIENCE;
use crate::process::Server;

/// Small enough for a trim in most turns, also without pipelining.
const JOURNAL_BYTES: u32 = 64 << 20;

/// Compares two servers in alternating turns, once the journal of one is full.
pub fn set(neokv: &[&str], size: Size, print: Print<'_>) -> io::Result<()> {
    let limit = format!("--journal-size={}", scaled(JOURNAL_BYTES, size.scale).max(1024));
    let (off, on) = (Server::neokv(neokv)?, Server::neokv(&[&[ENABLED, &limit], neokv].concat())?);
    let oldest = || first_id(&mut on.connect()?, "0");
    first_id(&mut on.connect()?, "$")?;
    on.connect()?.words("SET first 1")?;
    let (first, began) = (oldest()?, Instant::now());
    while oldest()? == first {
        if began.elapsed() > PATIENCE.mul_f64(size.scale.max(1.0)) {
            return Err(io::Error::other("the journal is not trimmed"));
        }
        for server in [&off, &on] {
            send_sets(server, PIPELINE, requests(500_000, size), KEY_SPACE)?;
        }
    }
    for (pipeline, count) in [(1, requests(100_000, size)), (PIPELINE, requests(500_000, size))] {
        let before = (processor_time(&off)?, processor_time(&on)?);
        let (mut without, mut with, mut trimmed) = (Vec::new(), Vec::new(), 0);
        for round in 0..size.rounds {
            let (horizon, mut turns) = (oldest()?, [(&off, &mut without), (&on, &mut with)]);
            // What a server writes behind after its turn must not always slow the other.
            turns.rotate_left(round % 2);
            for (server, rates) in turns {
                rates.push(send_sets(server, pipeline, count, KEY_SPACE)?);
            }
            trimmed += usize::from(oldest()? != horizon);
        }
        let [off_us, on_us] = [processor_time(&off)? - before.0, processor_time(&on)? - before.1]
            .map(|time| time.as_secs_f64() * 1e6 / f64::from(count) / size.rounds as f64);
        let ratio = median_ratio(&with, &without);
        print(&format!(
            "SET, pipeline {pipeline}, journal on to off: {ratio:.2} ({:.0} and {:.0} per second, \
             {on_us:.1} and {off_us:.1} us of CPU, trims in {trimmed} of {} rounds; target: 0.8 at \
             least) {}",
            median(with),
            median(without),
            size.rounds,
            verdict(ratio >= 0.8)
        ));
    }
    Ok(())
}

/// Writes a backlog and reads it with one client, in turn.
pub fn catch_up(neokv: &[&str], size: Size, print: Print<'_>) -> io::Result<()> {
    let (server, count) = (Server::neokv(&[&[ENABLED], neokv].concat())?, requests(500_000, size));
    let (mut writes, mut reads, mut loads) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..size.rounds {
        let mut connection = server.connect()?;
        let start = first_id(&mut connection, "$")?;
        writes.push(send_sets(&server, PIPELINE, count, KEY_SPACE)?);
        let (began, before) = (Instant::now(), own_processor_time()?);
        let read = skim(connection.socket(), start, count)?;
        reads.push(f64::from(read) / began.elapsed().as_secs_f64());
        loads.push((own_processor_time()? - before).div_duration_f64(began.elapsed()));
    }
    let ratio = median_ratio(&reads, &writes);
    print(&format!(
        "catching up by XREAD, to pipelined SET: {ratio:.2} ({:.0} and {:.0} per second, the \
         reader {:.0}% busy; target: 2 at least) {}",
        median(reads),
        median(writes),
        median(loads) * 100.0,
        verdict(ratio >= 2.0)
    ));
    Ok(())
}

fn median_ratio(rates: &[f64], others: &[f64]) -> f64 {
    median(rates.iter().zip(others).map(|(rate, other)| rate / other).collect())
}

/// Receives at least so many entries. Decoding them would make the client the limit, so a PING
/// marks the end of each reply.
fn skim(mut socket: &TcpStream, mut cursor: Id, wanted: u32) -> io::Result<u32> {
    let (mut chunk, mut reply, mut total) = (vec![0; 256 << 10], Vec::new(), 0u32);
    while total < wanted {
        socket.write_all(format!("XREAD STREAMS {STREAM} {cursor}\r\nPING\r\n").as_bytes())?;
        reply.clear();
        while !reply.ends_with(b"\r\n+PONG\r\n") {
            let length = socket.read(&mut chunk)?;
            let received = chunk.get(..length).filter(|it| !it.is_empty());
            reply.extend_from_slice(received.ok_or(io::ErrorKind::UnexpectedEof)?);
        }
        let (count, last) = count_and_last(&reply).ok_or_else(|| {
            let reply = String::from_utf8_lossy(&reply);
            io::Error::other(format!("the feed ends after {total} of {wanted}: {reply:.200}"))
        })?;
        (total, cursor) = (total.saturating_add(count), last);
    }
    Ok(total)
}

fn count_and_last(reply: &[u8]) -> Option<(u32, Id)> {
    let lines = reply.split(|byte| *byte == b'\n');
    let mut lines = lines.filter_map(|line| str::from_utf8(line.trim_ascii_end()).ok());
    let count = lines.nth(4)?.strip_prefix('*')?.parse().ok()?;
    Some((count, lines.rev().filter(|line| line.contains('-')).find_map(|it| it.parse().ok())?))
}
