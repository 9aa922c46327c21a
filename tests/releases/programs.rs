//! Compiles the programs of each release with today's crates. `cargo xtask freeze` adds a line at the end.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

macro_rules! release {
    ($name:ident, $version:literal) => {
        #[path = $version]
        #[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
        mod $name {
            mod api;
            mod stored;

            #[test]
            fn library_stores_the_released_bytes() {
                let released = include_str!(concat!($version, "/stored.txt"));
                let current = stored::transcript();
                for (number, (line, released)) in (1..).zip(current.lines().zip(released.lines())) {
                    assert_eq!(line, released, "line {number} of stored.txt");
                }
                assert_eq!(current.lines().count(), released.lines().count());
            }
        }
    };
}
release!(v0_1_2, "0.1.2");
release!(v0_1_3, "0.1.3");
