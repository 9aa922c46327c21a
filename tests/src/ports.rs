//! Loopback ports that stay reserved while a node does not run.
//!
//! A port that the operating system chooses may be taken by an outgoing connection before its node
//! restarts. So clusters use blocks of ports below the range of outgoing connections. A cluster
//! reserves a block by listening on its first port.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context, Result};

/// Below the range of outgoing connections on common systems.
const FIRST: u16 = 20_000;
const BLOCKS: u16 = 480;
/// Size of a block: the reserved port, and five ports for each of five nodes.
const BLOCK: u16 = 26;

/// A block of ports. Dropping it frees the ports.
#[derive(Debug)]
pub(crate) struct Ports {
    _reserved: TcpListener,
    first: u16,
}

impl Ports {
    /// Number of usable ports.
    pub(crate) const COUNT: u16 = BLOCK - 1;

    /// Reserves a free block.
    pub(crate) fn take() -> Result<Self> {
        // Processes begin their search at different blocks. 7 and `BLOCKS` are coprime, so the search visits each one.
        let start = std::process::id() % u32::from(BLOCKS);
        let blocks = (0..u32::from(BLOCKS)).map(|n| (start + n * 7) % u32::from(BLOCKS));
        blocks
            .filter_map(|block| u16::try_from(block).ok())
            .find_map(|block| Self::try_take(FIRST + block * BLOCK))
            .context("there is no free block of ports")
    }

    fn try_take(first: u16) -> Option<Self> {
        Some(Self { _reserved: reserve(first, BLOCK)?, first })
    }

    /// Returns the address of usable port `n`, from 0.
    pub(crate) fn address(&self, n: u16) -> SocketAddr {
        assert!(n < Self::COUNT, "a block has {} ports", Self::COUNT);
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.first + 1 + n))
    }
}

/// Reserves 63 ports in a row for `quorate dev`, until this process ends. Returns the first one.
///
/// # Panics
/// Panics if there are no such ports.
#[must_use]
pub fn free_ports() -> u16 {
    // The first port of a block only reserves it, which leaves 63.
    const SIZE: u16 = 64;
    // These blocks are below those of clusters. The lowest one is still above the default ports of a node.
    let mut blocks = (1..=180).map(|n| FIRST - n * SIZE);
    let block = blocks.find_map(|first| Some((first, reserve(first, SIZE)?)));
    let (first, reserved) = block.expect("there is a free block of ports");
    // Keep listening, so that the block stays reserved.
    std::mem::forget(reserved);
    first + 1
}

/// Listens on the first port of a block, if all its ports are free.
fn reserve(first: u16, size: u16) -> Option<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
    let reserved = bind(first)?;
    (1..size).all(|n| bind(first + n).is_some()).then_some(reserved)
}
