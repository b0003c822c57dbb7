// AssemblyScript imports a declared function from the module with the name of its file.
export declare function tw_read(state: usize, stateLength: i32, key: usize, keyLength: i32, out: usize, capacity: i32): i32;
