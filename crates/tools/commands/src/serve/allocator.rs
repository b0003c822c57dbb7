//! Warns a program that has kept the allocator of the C library. Only the program itself can choose another one.

/// Must be called on the main thread, whose small blocks glibc takes from the area `[heap]`. Other allocators map their own areas.
pub(super) fn check() {
    let block = std::hint::black_box(Box::new(0_u8));
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    if is_in_heap(&maps, std::ptr::from_ref(&*block).addr()) {
        tracing::warn!(
            "the program uses the allocator of the system, with which sockets take three times the memory; set mimalloc as its #[global_allocator]"
        );
    }
}

fn is_in_heap(maps: &str, address: usize) -> bool {
    let range = |line: &str| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    };
    maps.lines().filter(|line| line.ends_with("[heap]")).filter_map(range).any(|range| range.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_the_heap_are_found() {
        let maps = "1000-2000 rw-p 00000000 00:00 0   [heap]\n3000-4000 rw-p 00000000 00:00 0\n";
        assert_eq!([0x1000, 0x2000, 0x3000].map(|address| is_in_heap(maps, address)), [true, false, false]);
    }
}
