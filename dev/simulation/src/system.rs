//! Functions of the C library that this program replaces, so that servers and their dependencies
//! run unchanged. The linker prefers these definitions to the library's.
//!
//! | function | on the simulated thread |
//! | --- | --- |
//! | `clock_gettime`, `getrandom` | answers from [`clock`] |
//! | `bind`, `connect` | puts a Unix socket of the [`network`] in place of the TCP socket |
//! | `accept4`, `getsockname`, `setsockopt` | lets that pass for a TCP socket |
//! | `fsync`, `fdatasync` | tells [`disk`] what a power loss keeps, on every thread |
//! | `fallocate` | does nothing, on every thread: on tmpfs it would fill memory with zeros |
//!
//! # Safety
//!
//! Each function has the contract of the one that it replaces, and uses its pointers only as that
//! one would. Whatever is not simulated goes to the kernel unchanged.

#![allow(unsafe_code, clippy::cast_possible_truncation)]

use std::io;
use std::mem::ManuallyDrop;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use libc::{c_int, c_uint, c_void, clockid_t, off_t, sockaddr, sockaddr_in, socklen_t, timespec};

use crate::{clock, disk, network};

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
unsafe extern "C" fn bind(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    match unsafe { simulated(address) } {
        Some(address) => unsafe { replace(fd, network::listen(address)) },
        None => (unsafe { libc::syscall(libc::SYS_bind, fd, address, length) }) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    match unsafe { simulated(address) } {
        Some(address) => unsafe { replace(fd, network::connect(address)) },
        None => (unsafe { libc::syscall(libc::SYS_connect, fd, address, length) }) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    let local = unsafe { local_address(fd) };
    let accepted = unsafe { libc::syscall(libc::SYS_accept4, fd, address, length, flags) } as c_int;
    if local.is_some() && accepted >= 0 && !address.is_null() {
        unsafe { write_address(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1), address, length) };
    }
    accepted
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    // Only a caller with room for any address gets a simulated one. `local_address` has less.
    let is_general = unsafe { *length } as usize >= size_of::<libc::sockaddr_storage>();
    match is_general.then(|| unsafe { local_address(fd) }).flatten() {
        Some(local) => {
            unsafe { write_address(local, address, length) };
            0
        }
        None => (unsafe { libc::syscall(libc::SYS_getsockname, fd, address, length) }) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn setsockopt(
    fd: c_int,
    level: c_int,
    name: c_int,
    value: *const c_void,
    length: socklen_t,
) -> c_int {
    if clock::is_simulated() && level == libc::IPPROTO_TCP {
        return 0;
    }
    (unsafe { libc::syscall(libc::SYS_setsockopt, fd, level, name, value, length) }) as c_int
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

/// The address, if it is one of the simulated network.
unsafe fn simulated(address: *const sockaddr) -> Option<SocketAddrV4> {
    let is_inet =
        clock::is_simulated() && c_int::from(unsafe { (*address).sa_family }) == libc::AF_INET;
    let address = is_inet.then(|| unsafe { address.cast::<sockaddr_in>().read_unaligned() })?;
    let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
    Some(SocketAddrV4::new(ip, u16::from_be(address.sin_port)))
}

/// The simulated address that a socket is bound to.
unsafe fn local_address(fd: c_int) -> Option<SocketAddrV4> {
    let socket = ManuallyDrop::new(unsafe { UnixListener::from_raw_fd(fd) });
    network::address_of(&socket.local_addr().ok()?)
}

unsafe fn write_address(from: SocketAddrV4, address: *mut sockaddr, length: *mut socklen_t) {
    let from = sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: from.port().to_be(),
        sin_addr: libc::in_addr { s_addr: from.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    };
    unsafe { address.cast::<sockaddr_in>().write_unaligned(from) };
    unsafe { length.write(size_of::<sockaddr_in>() as socklen_t) };
}

/// Makes `fd` another socket, or reports the error as the C library does.
unsafe fn replace(fd: c_int, socket: io::Result<OwnedFd>) -> c_int {
    match socket {
        Ok(socket) => unsafe { libc::dup2(socket.as_raw_fd(), fd) }.min(0),
        Err(error) => {
            unsafe { libc::__errno_location().write(error.raw_os_error().unwrap_or(libc::EIO)) };
            -1
        }
    }
}

/// Ends the process without running the destructors of RocksDB's globals under its threads.
pub fn exit(code: c_int) -> ! {
    // SAFETY: it takes no pointer and does not return.
    unsafe { libc::_exit(code) }
}
