-- The globals and types of scripts, for editors. Add this file to the setting luau-lsp.types.definitionFiles.
-- Editors also offer os, debug, coroutine, vector and require, but scripts do not have them.

--- An exact number, such as a price. `<`, `<=` and `==` need a decimal on both sides.
declare extern type Decimal with
  --- The quotient, rounded to this many digits after the point. The operator `/` is an error.
  function div(self, divisor: Decimal | string | number, digits: number): Decimal
  function round(self, digits: number): Decimal
  function abs(self): Decimal
  --- The nearest float.
  function number(self): number

  function __add(self, other: Decimal | string | number): Decimal
  function __sub(self, other: Decimal | string | number): Decimal
  function __mul(self, other: Decimal | string | number): Decimal
  function __unm(self): Decimal
  function __eq(self, other: Decimal): boolean
  function __lt(self, other: Decimal): boolean
  function __le(self, other: Decimal): boolean
  function __concat(self, other: Decimal | string | number): string
end

export type Client = {
  --- The user of its token, or the name of its key or certificate.
  user: string?,
  kind: "token" | "key" | "certificate" | "anonymous",
  address: string?,
  --- The claims of its token. Only `rights` gets them.
  claims: { [string]: any }?,
}

export type Quote = {
  symbol: string,
  bid: Decimal?,
  ask: Decimal?,
  bid_size: Decimal?,
  ask_size: Decimal?,
  last: Decimal?,
  last_size: Decimal?,
  --- The highest bid since the last call. Without a bid, the last price counts.
  high: Decimal?,
  --- The lowest bid since the last call. Without a bid, the last price counts.
  low: Decimal?,
  --- Microseconds since 1970.
  ts: number?,
  seq: number,
  --- The number of merged updates.
  n: number,
}

--- An input of a computed symbol. Use `Quote` for one with only trades, which lacks bid and ask.
export type Input = {
  symbol: string,
  bid: Decimal,
  ask: Decimal,
  bid_size: Decimal?,
  ask_size: Decimal?,
  last: Decimal?,
  last_size: Decimal?,
  high: Decimal?,
  low: Decimal?,
  ts: number?,
  seq: number,
  n: number,
}

--- The table that a script returns.
export type Script = {
  --- The symbols of `quote`, such as "EURUSD", "EUR*" or "*".
  symbols: { string }?,
  --- The devices of `device`, such as "thermo-*".
  devices: { string }?,
  --- The states that the script reads or changes, without "state:".
  states: { string }?,
  --- More states, which clients must not be able to read.
  private: { string }?,
  --- The interval of `timer`, such as "10s".
  every: string?,
  --- Whether edge nodes run the script too. It cannot change states then.
  edge: boolean?,
  --- With "bytes", the payload of a device is always a string. With "auto", it is decoded if it is valid JSON.
  payloads: ("auto" | "bytes")?,
  --- The type of whole numbers beyond 2^53 in JSON. By default they are decimals, whose type is not "number".
  large_numbers: ("decimal" | "float")?,
  optional_sides: boolean?,

  --- Returns the patterns of the topics that the client may use.
  rights: ((client: Client) -> { string })?,
  --- Returns true and perhaps a value for the reply, or false and a reason.
  join: ((client: Client, topic: string, params: any) -> (boolean, ...any))?,
  --- Returns true and perhaps another payload, or false and a reason.
  message: ((client: Client, topic: string, event: string, payload: any) -> (boolean, ...any))?,
  leave: ((client: Client, topic: string) -> ())?,
  quote: ((quote: Quote, before: Quote?) -> ())?,
  device: ((device: string, path: string, payload: any) -> ())?,
  timer: ((now: number) -> ())?,
  --- `value` gets an `Input` for each symbol of `from`. It returns nil, or some of bid, ask, bid_size, ask_size, last, last_size and ts.
  derive: { [string]: { from: { string }, value: (...any) -> any } }?,
}

--- A number with a fraction is an error here. Write it as a string: decimal("1.0825").
declare function decimal(value: Decimal | string | number): Decimal

--- The start of the call, in microseconds since 1970.
declare function now(): number

--- Sends JSON to all connections of a user, after the call. For an absent user, it waits in a queue.
declare function send(user: string, payload: any): ()

--- Sends an event to all clients on a topic, after the call.
declare function broadcast(topic: string, event: string, payload: any): ()

--- Sends a command to a device, after the call. A string is sent as it is, and other values as JSON.
declare function command(device: string, payload: any): ()

--- Writes any values as a line to the log of the node. `print` does the same.
declare function log(...: any): ()

--- The shared states that the script lists in `states` or `private`. Changes take effect after the call.
declare state: {
  --- Returns nil if there is no such record.
  get: (name: string, key: string) -> any,
  put: (name: string, key: string, value: any) -> (),
  --- Changes some fields of a record. A field with the value `json.null` is removed.
  patch: (name: string, key: string, fields: { [string]: any }) -> (),
  drop: (name: string, key: string) -> (),
}

declare json: {
  --- JSON's null, because a table cannot hold nil.
  null: any,
  encode: (value: any) -> string,
  decode: (text: string) -> any,
  --- Marks a table as a list, so that it becomes [] if it is empty.
  array: <T>(list: { T }?) -> { T },
}
