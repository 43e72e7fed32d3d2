//! `neotui`: see the library's documentation, or `neotui --help`.

fn main() {
    neotui::main()
}
