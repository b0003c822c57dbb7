import { Socket } from "phoenix";
import { applyChange, type Change } from "./state";

export interface Point {
  x: number;
  y: number;
}

/** A player or the coin. The field is 1000 wide and 1000 high. */
export interface Thing extends Point {
  hue?: number;
  score?: number;
}

type Aim = (me: Point, coin: Point) => Point;
type Draw = (key: string, thing: Thing | undefined, isMe: boolean) => void;

const random = (): number => 50 + Math.round(Math.random() * 900);
export const anywhere = (): Point => ({ x: random(), y: random() });
export const distance = (one: Point, other: Point): number =>
  Math.hypot(one.x - other.x, one.y - other.y);

/** Joins the game. The player makes 20 steps a second toward the point that `aim` returns. */
export function play(step: number, aim: Aim, draw: Draw = () => {}): Socket {
  const things = new Map<string, Thing>();
  const me = { ...anywhere(), hue: Math.floor(Math.random() * 360), score: 0 };
  let key = "";
  let seq = 0;

  const socket = new Socket("/socket");
  const channel = socket.channel("state:example-game");
  const update = (change: Change<Thing> & { seq: number }): void => {
    seq = change.seq;
    for (const changed of applyChange(things, change)) {
      // This player is drawn where it is now, and not where the server saw it last.
      if (changed !== key) draw(changed, things.get(changed), false);
    }
  };
  channel.on("change", update);
  channel.join().receive("ok", ({ state, seq }) => {
    // Only the connection that has created a player can change it, so each one creates its own.
    key = `player:${Math.random().toString(36).slice(2)}`;
    update({ reset: true, put: state, seq });
    channel.push("change", { put: { [key]: me } });
  });
  socket.connect();

  setInterval(() => {
    if (channel.state !== "joined") return;
    const coin = things.get("coin");
    const goal = aim(me, coin ?? me);
    const part = Math.min(1, step / distance(me, goal));
    const { x, y } = me;
    me.x = Math.round(x + (goal.x - x) * part);
    me.y = Math.round(y + (goal.y - y) * part);
    draw(key, me, true);
    if (me.x !== x || me.y !== y) {
      channel.push("change", { patch: { [key]: { x: me.x, y: me.y } } });
    }
    if (coin && distance(me, coin) > 45) return;

    // Several players can reach the coin at once. The server refuses a change of the coin if
    // it has changed after `seq`, so only the first player gets the point.
    const score = coin ? me.score + 1 : me.score;
    const taken = { put: { coin: anywhere() }, patch: { [key]: { score } }, if: { coin: seq } };
    channel.push("change", taken).receive("ok", () => (me.score = score));
  }, 50);
  return socket;
}
