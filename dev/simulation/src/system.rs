//! Functions of the C library that this program replaces, so that servers and their dependencies
//! run unchanged. The linker prefers these definitions to the library's.
//!
//! | function | on the simulated thread |
//! | --- | --- |
//! | `clock_gettime`, `getrandom` | answers from [`clock`] |
//! | `getpid` | returns a constant |
//! | `nanosleep`, `clock_nanosleep` | suspends one of the simulated [`threads`] |
//! | those in [`sockets`] | use the [`network`](crate::network) |
//! | `write` | wakes a [`process`], or fails on a full disk |
//! | `fsync`, `fdatasync` | tells [`disk`] what a power loss keeps, on every thread |
//! | `fallocate` | does nothing, on every thread: on tmpfs it would fill memory with zeros |
//!
//! # Safety
//!
//! Each function has the contract of the one that it replaces, and uses its pointers only as that
//! one would. Whatever is not simulated goes to the kernel unchanged.

#![allow(unsafe_code, clippy::cast_possible_truncation)]

mod sockets;

use std::mem::ManuallyDrop;
use std::os::fd::FromRawFd;
use std::time::Duration;

use libc::{c_int, c_uint, c_void, clockid_t, off_t, timespec};

use crate::{clock, disk, process, threads};

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(id: clockid_t, time: *mut timespec) -> c_int {
    let now = match id {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE if clock::is_simulated() => {
            clock::wall()
        }
        _ if clock::is_simulated() => clock::monotonic(),
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, id, time) } as c_int,
    };
    let now = timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() };
    unsafe { time.write(now) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if !clock::is_simulated() {
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    }
    for at in 0..length {
        unsafe { buffer.cast::<u8>().add(at).write(clock::draw(|rng| rng.u8(..))) };
    }
    length.cast_signed()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    match unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left) } {
        0 => 0,
        _ => -1,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    id: clockid_t,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    let timespec { tv_sec, tv_nsec } = unsafe { time.read() };
    let ms = (tv_sec.saturating_mul(1000) + tv_nsec / 1_000_000).cast_unsigned();
    // RocksDB sleeps for less when it waits for its own threads, which are real.
    if clock::is_simulated() && flags == 0 && ms >= 10 && threads::sleep(ms) {
        return 0;
    }
    match unsafe { libc::syscall(libc::SYS_clock_nanosleep, id, flags, time, left) } {
        0 => 0,
        _ => unsafe { libc::__errno_location().read() },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn write(fd: c_int, bytes: *const c_void, length: usize) -> isize {
    if clock::is_simulated() && fd > libc::STDERR_FILENO {
        if process::wake(fd) {
            return length.cast_signed();
        } else if clock::context().disk == clock::Disk::Full {
            return returned(Err(libc::ENOSPC));
        }
    }
    (unsafe { libc::syscall(libc::SYS_write, fd, bytes, length) }) as isize
}

/// The servers mix it into their random numbers.
#[unsafe(no_mangle)]
extern "C" fn getpid() -> libc::pid_t {
    if clock::is_simulated() {
        libc::pid_t::MAX
    } else {
        (unsafe { libc::syscall(libc::SYS_getpid) }) as libc::pid_t
    }
}

/// Reports a result as the C library does.
fn returned(result: Result<usize, c_int>) -> isize {
    result.map(usize::cast_signed).unwrap_or_else(|error| {
        // SAFETY: the pointer is to this thread's `errno`.
        unsafe { libc::__errno_location().write(error) };
        -1
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(fd: c_int) -> c_int {
    disk::synced(&ManuallyDrop::new(unsafe { std::fs::File::from_raw_fd(fd) }));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(fd: c_int) -> c_int {
    unsafe { fsync(fd) }
}

#[unsafe(no_mangle)]
extern "C" fn fallocate(_fd: c_int, _mode: c_int, _offset: off_t, _length: off_t) -> c_int {
    0
}

/// The real CPU time of this process.
pub fn cpu_time() -> Duration {
    let mut time = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live `timespec`.
    unsafe {
        libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time)
    };
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32)
}

/// Ends the process without running the destructors of RocksDB's globals under its threads.
pub fn exit(code: c_int) -> ! {
    // SAFETY: it takes no pointer and does not return.
    unsafe { libc::_exit(code) }
}
