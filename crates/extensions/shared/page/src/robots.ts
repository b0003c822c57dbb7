import { anywhere, distance, play } from "./player";

function start(): void {
  let goal = anywhere();
  play(12, (me, coin) => {
    if (distance(me, goal) < 20) goal = anywhere();
    return distance(me, coin) < 200 ? coin : goal;
  });
}

// Each robot has its own connection. Browsers delay connections that a page opens all at once.
onmessage = ({ data: count }: MessageEvent<number>) => {
  for (let robot = 0; robot < count; robot += 1) setTimeout(start, 40 * robot);
};
