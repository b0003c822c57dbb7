import { expect, it } from "vitest";
import { shownScale } from "../src/decimal";
import { quoteForShell } from "../src/format";
import { parseToken } from "../src/signin";
import { describeStatus } from "../src/status";

it("is live only while prices arrive on an open socket", () => {
  expect(describeStatus("connected", 340)).toEqual({ state: "live", label: "live", age: "prices 0.3 s old" });
  expect(describeStatus("connected", 40_000)).toEqual({ state: "quiet", label: "no new prices", age: "for 40 s" });
  expect(describeStatus("connected", null)).toEqual({ state: "connected", label: "connected", age: "" });
  expect(describeStatus("offline", 2000)).toEqual({ state: "offline", label: "offline", age: "prices 2 s old" });
});

it("reads a token as it is pasted", () => {
  expect(parseToken(" Bearer a.b-\nc_d \n")).toBe("a.b-c_d");
  expect(["", " ", "a…b"].map(parseToken)).toEqual([null, null, null]);
});

it("takes no digits for a row from a price with floating-point noise", () => {
  expect(["1.0830412499999998", "0.30000000000000004", "1.08304", "67123.45000000"].map(shownScale)).toEqual([0, 0, 5, 2]);
});

it("quotes a topic that a shell would read as something else", () => {
  expect(["ticker:BTC/USD", "ticker:M&M", "ticker:^GSPC"].map(quoteForShell)).toEqual(["ticker:BTC/USD", "'ticker:M&M'", "'ticker:^GSPC'"]);
});
