//! The functions for TCP sockets and `epoll`, as far as tokio uses them.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::slice;

use libc::{c_int, c_void, epoll_event, iovec, sockaddr, sockaddr_in, socklen_t, syscall};

use super::returned;
use crate::{clock, network, process};

#[unsafe(no_mangle)]
unsafe extern "C" fn bind(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    match unsafe { simulated(address) } {
        Some(address) => status(network::with(|it| it.listen(fd, address))),
        None => (unsafe { syscall(libc::SYS_bind, fd, address, length) }) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn listen(fd: c_int, backlog: c_int) -> c_int {
    match network::socket(fd) {
        Some(_) => 0,
        None => (unsafe { syscall(libc::SYS_listen, fd, backlog) }) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    match unsafe { simulated(address) } {
        Some(address) => status(network::with(|it| it.connect(fd, address))),
        None => (unsafe { syscall(libc::SYS_connect, fd, address, length) }) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    let Some(id) = network::socket(fd) else {
        return unsafe { syscall(libc::SYS_accept4, fd, address, length, flags) } as c_int;
    };
    if !address.is_null() {
        unsafe { write_address(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1), address, length) };
    }
    let open = || unsafe { libc::socket(libc::AF_INET, libc::SOCK_STREAM | flags, 0) };
    network::with(|it| it.accept(id, open)).unwrap_or_else(|error| status(Err(error)))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(
    fd: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    let Some(id) = network::socket(fd) else {
        return unsafe { syscall(libc::SYS_getsockname, fd, address, length) } as c_int;
    };
    let local = network::with(|it| it.local_address(id));
    status(local.map(|local| unsafe { write_address(local, address, length) }))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn recv(fd: c_int, buffer: *mut c_void, limit: usize, flags: c_int) -> isize {
    let Some(id) = network::socket(fd) else {
        return unsafe { syscall(libc::SYS_recvfrom, fd, buffer, limit, flags, 0usize, 0usize) }
            as isize;
    };
    assert_eq!(flags, 0, "the simulated network knows no flags");
    let copy = |at, bytes: &[u8]| unsafe {
        buffer.cast::<u8>().add(at).copy_from(bytes.as_ptr(), bytes.len())
    };
    returned(network::with(|it| it.read(id, limit, copy)))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn send(fd: c_int, bytes: *const c_void, length: usize, flags: c_int) -> isize {
    match network::socket(fd) {
        Some(_) => unsafe { writev(fd, &iovec { iov_base: bytes.cast_mut(), iov_len: length }, 1) },
        None => {
            (unsafe { syscall(libc::SYS_sendto, fd, bytes, length, flags, 0usize, 0usize) })
                as isize
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize {
    let Some(id) = network::socket(fd) else {
        return unsafe { syscall(libc::SYS_writev, fd, parts, count) } as isize;
    };
    let parts = unsafe { slice::from_raw_parts(parts, count as usize) };
    let mut bytes = Vec::with_capacity(parts.iter().map(|part| part.iov_len).sum());
    for part in parts.iter().filter(|part| part.iov_len > 0) {
        bytes.extend_from_slice(unsafe {
            slice::from_raw_parts(part.iov_base.cast(), part.iov_len)
        });
    }
    returned(network::with(|it| it.write(id, bytes)))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn shutdown(fd: c_int, how: c_int) -> c_int {
    let Some(id) = network::socket(fd) else {
        return unsafe { syscall(libc::SYS_shutdown, fd, how) } as c_int;
    };
    network::with(|it| it.shut_down(id));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn close(fd: c_int) -> c_int {
    if network::socket(fd).is_some() {
        network::with(|it| it.close(fd));
    } else if clock::is_simulated() {
        process::forget_waker(fd);
    }
    (unsafe { syscall(libc::SYS_close, fd) }) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_ctl(
    epoll: c_int,
    operation: c_int,
    fd: c_int,
    event: *mut epoll_event,
) -> c_int {
    if !clock::is_simulated() {
        return unsafe { syscall(libc::SYS_epoll_ctl, epoll, operation, fd, event) } as c_int;
    }
    let token = (operation != libc::EPOLL_CTL_DEL).then(|| unsafe { event.read() }.u64);
    match network::socket(fd) {
        Some(id) => network::with(|it| it.register(id, token)),
        // Tokio's token for the file that wakes a runtime.
        None if token == Some(0) => process::add_waker(fd),
        // Signals and Unix sockets never become ready.
        None => {}
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    epoll: c_int,
    events: *mut epoll_event,
    limit: c_int,
    timeout_ms: c_int,
) -> c_int {
    if !clock::is_simulated() {
        return unsafe { libc::epoll_pwait(epoll, events, limit, timeout_ms, std::ptr::null()) };
    }
    let (host, mut count) = (clock::context().host, 0);
    while count < limit
        && let Some((token, flags)) = network::with(|it| it.next_event(host))
    {
        let event = epoll_event { events: flags.cast_unsigned(), u64: token };
        unsafe { events.add(count as usize).write(event) };
        count += 1;
    }
    if count == 0 && timeout_ms != 0 {
        process::park(u64::try_from(timeout_ms).unwrap_or(u64::MAX));
    }
    count
}

fn status(result: network::Result<()>) -> c_int {
    returned(result.map(|()| 0)) as c_int
}

/// The address, if it is one of the simulated network.
unsafe fn simulated(address: *const sockaddr) -> Option<SocketAddrV4> {
    let is_inet =
        clock::is_simulated() && c_int::from(unsafe { (*address).sa_family }) == libc::AF_INET;
    let address = is_inet.then(|| unsafe { address.cast::<sockaddr_in>().read_unaligned() })?;
    let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
    Some(SocketAddrV4::new(ip, u16::from_be(address.sin_port)))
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
