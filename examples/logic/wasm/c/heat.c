// Sends a message to the user "operator" when a thermometer reports more than 80 degrees.
#include "abi.h"
#include "json.h"

#define CELSIUS_MAX 80

static void on_device(Text device, Text path, Text payload) {
  if (!equals(path, TEXT("\"temperature\""))) {
    append(TEXT("{}"));
    return;
  }
  Text celsius = member(payload, TEXT("\"celsius\""));
  if (!is_number(celsius)) {
    append(TEXT("{\"error\":\"celsius must be a number\"}"));
  } else if (number(celsius) > CELSIUS_MAX) {
    append(TEXT("{\"effects\":[{\"send\":[\"operator\",{\"device\":"));
    append(device);
    append(TEXT(",\"celsius\":"));
    append(celsius);
    append(TEXT("}]}]}"));
  } else {
    append(TEXT("{}"));
  }
}

static void respond(Text call) {
  Text arguments = member(call, TEXT("\"device\""));
  // The node calls only the hooks that the module lists, so the other call is `describe`.
  if (arguments.length == 0) {
    append(TEXT("{\"hooks\":[\"device\"],\"devices\":[\"thermo-*\"]}"));
  } else {
    on_device(element(arguments, 0), element(arguments, 1), element(arguments, 2));
  }
}
