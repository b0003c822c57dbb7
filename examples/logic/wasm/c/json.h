// Finds values in JSON without copying them. Values stay text, strings keep their quotes, and a missing value has the length 0.
// The node sends only valid JSON, so nothing is checked here.
#pragma once
#include <stdbool.h>
#include <stddef.h>

typedef struct {
  const char *bytes;
  size_t length;
} Text;

#define TEXT(literal) ((Text){literal, sizeof literal - 1})

static inline bool equals(Text one, Text other) {
  if (one.length != other.length) return false;
  for (size_t at = 0; at < one.length; at++) {
    if (one.bytes[at] != other.bytes[at]) return false;
  }
  return true;
}

static inline Text trimmed(const char *start, const char *end) {
  while (start < end && (unsigned char)start[0] <= ' ') start++;
  while (start < end && (unsigned char)end[-1] <= ' ') end--;
  return (Text){start, end - start};
}

// The text between the brackets, if the value begins with this bracket.
static inline Text inside(Text value, char bracket) {
  return value.length > 0 && value.bytes[0] == bracket ? (Text){value.bytes + 1, value.length - 2} : TEXT("");
}

// Removes the first name or value from `rest`, and returns it.
static inline Text take(Text *rest) {
  const char *start = rest->bytes;
  const char *end = start + rest->length;
  const char *at = start;
  bool is_in_string = false;
  for (int depth = 0; at < end; at++) {
    if (*at == '\\') at++;
    else if (*at == '"') is_in_string = !is_in_string;
    else if (is_in_string) continue;
    else if (*at == '[' || *at == '{') depth++;
    else if (*at == ']' || *at == '}') depth--;
    else if (depth == 0 && (*at == ',' || *at == ':')) break;
  }
  *rest = at < end ? (Text){at + 1, end - at - 1} : TEXT("");
  return trimmed(start, at);
}

static inline Text element(Text list, size_t index) {
  Text rest = inside(list, '[');
  while (index-- > 0) take(&rest);
  return take(&rest);
}

// Escapes in names are not decoded. If an object has a name twice, the last one counts, as in JavaScript.
static inline Text member(Text object, Text quoted_name) {
  Text found = TEXT("");
  for (Text rest = inside(object, '{'); rest.length > 0;) {
    Text name = take(&rest);
    Text value = take(&rest);
    if (equals(name, quoted_name)) found = value;
  }
  return found;
}

static inline bool is_digit(char character) {
  return character >= '0' && character <= '9';
}

static inline bool is_number(Text value) {
  return value.length > 0 && (value.bytes[0] == '-' || is_digit(value.bytes[0]));
}

// Good for measurements. Numbers with more than 15 digits can be rounded differently than by `strtod`.
static inline double number(Text value) {
  double digits = 0;
  double divisor = 1;
  bool is_in_fraction = false;
  size_t at = 0;
  for (; at < value.length && value.bytes[at] != 'e' && value.bytes[at] != 'E'; at++) {
    if (value.bytes[at] == '.') is_in_fraction = true;
    if (!is_digit(value.bytes[at])) continue;
    digits = digits * 10 + (value.bytes[at] - '0');
    if (is_in_fraction) divisor *= 10;
  }
  double exponent = at < value.length ? number((Text){value.bytes + at + 1, value.length - at - 1}) : 0;
  // A double has no exponent beyond 324, so more steps would change nothing.
  for (int step = 0; step < exponent && step < 324; step++) digits *= 10;
  for (int step = 0; step < -exponent && step < 324; step++) divisor *= 10;
  return (value.bytes[0] == '-' ? -digits : digits) / divisor;
}
