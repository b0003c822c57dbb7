// The functions that the node calls. They are the same for every script, and need no C library.
#pragma once
#include <stddef.h>
#include <stdint.h>

#include "json.h"

#define PAGE_BYTES 65536

// The script defines it, and writes its result with `append`.
static void respond(Text call);

// The linker puts this symbol behind the stack and the static data.
extern char __heap_base[];

static char result[16384];
static size_t result_length;

static void append(Text text) {
  if (text.length > sizeof result - result_length) __builtin_trap();
  for (size_t at = 0; at < text.length; at++) result[result_length++] = text.bytes[at];
}

// Each call gets the same place, so no call leaks memory.
__attribute__((export_name("tw_alloc"))) char *tw_alloc(size_t length) {
  size_t needed = ((uintptr_t)__heap_base + length + PAGE_BYTES - 1) / PAGE_BYTES;
  size_t pages = __builtin_wasm_memory_size(0);
  if (needed > pages) __builtin_wasm_memory_grow(0, needed - pages);
  return __heap_base;
}

__attribute__((export_name("tw_call"))) uint64_t tw_call(const char *call, size_t length) {
  result_length = 0;
  respond((Text){call, length});
  return (uint64_t)(uintptr_t)result << 32 | result_length;
}
