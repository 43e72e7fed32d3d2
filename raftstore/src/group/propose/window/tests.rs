use super::*;

/// Two entries of 100 KiB, where 1000 bytes are large.
fn window(stands_alone: bool) -> Window {
    let mut config = Config::new(1, "never used");
    (config.window, config.entry_bytes, config.eager_bytes) = (2, 100 << 10, 1000);
    Window::new(&Config { stands_alone, ..config })
}

/// How many entries of this size leave while none is committed.
fn fill(window: &Window, bytes: usize) -> usize {
    std::iter::from_fn(|| window.is_open(bytes).then(|| window.proposed(bytes))).count()
}

#[test]
fn entries_on_the_wire_are_bounded_by_their_bytes() {
    assert_eq!([0, 100 << 10, 1 << 30].map(|bytes| fill(&window(false), bytes)), [52, 2, 1]);
}

#[test]
fn entries_that_wait_for_apply_are_bounded_by_their_number() {
    let window = window(false);
    for _ in 0..2 {
        assert!(window.is_open(1));
        window.proposed(1);
        window.settled();
    }
    assert!(!window.is_open(5000));
    window.finished(1);
    assert!(window.is_open(1));
}

#[test]
fn a_store_that_stands_alone_gathers_small_entries_while_its_disk_is_busy() {
    let window = window(true);
    assert_eq!(fill(&window, 999), 1);
    assert_eq!(fill(&window, 1000), 1);
    window.settled();
    window.finished(999);
    assert!(!window.is_open(999));
    window.settled();
    assert!(window.is_open(999));
}

#[test]
fn nothing_leaves_while_it_is_held() {
    let window = window(false);
    assert!(window.hold() && !window.hold());
    assert!(!window.is_open(1 << 20));
    window.release();
    assert!(window.is_open(1));
}
