//! Gives RocksDB a CRC32C that uses the processor's instruction where there is one.
//!
//! Every byte of the Raft log passes through this checksum, and a large entry twice. RocksDB chooses its implementation
//! when it is compiled, so a program that runs on any x86-64 processor would get the slow one. `build.rs` makes the
//! linker send RocksDB's calls here. Both implementations give the same result, so the files do not change.

#![allow(unsafe_code, reason = "C++ finds this function by its symbol, and passes a pointer")]

/// `rocksdb::crc32c::Extend(uint32_t, const char*, size_t)`.
///
/// # Safety
/// Unless `length` is 0, `data` points to that many readable bytes.
#[unsafe(export_name = "__wrap__ZN7rocksdb6crc32c6ExtendEjPKcm")]
unsafe extern "C" fn extend(checksum: u32, data: *const u8, length: usize) -> u32 {
    if length == 0 {
        return checksum;
    }
    // SAFETY: RocksDB's own function reads the same bytes.
    crc32c::crc32c_append(checksum, unsafe { std::slice::from_raw_parts(data, length) })
}
