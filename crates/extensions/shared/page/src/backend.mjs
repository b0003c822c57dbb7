const { TICKWIRE_URL = "http://127.0.0.1:4000", TICKWIRE_KEY } = process.env;
const headers = { authorization: `Bearer ${TICKWIRE_KEY}` }; // an API key that may publish
const votes = { Tea: 0, Coffee: 0, Water: 0 };
async function count() {
  const events = await fetch(`${TICKWIRE_URL}/v1/stream?topics=room:example-poll`, { headers });
  let text = "";
  for await (const part of events.body.pipeThrough(new TextDecoderStream())) {
    const lines = (text + part).split("\n");
    text = lines.pop();
    for (const line of lines.filter((line) => line.startsWith("data: "))) {
      const { option } = JSON.parse(line.slice(6)).payload;
      if (Object.hasOwn(votes, option)) votes[option] += 1;
    }
    const change = { method: "PATCH", headers, body: JSON.stringify({ put: { votes } }) };
    const answer = await fetch(`${TICKWIRE_URL}/v1/state/example-poll`, change);
    if (!answer.ok) throw new Error(await answer.text());
  }
}
const start = () => count().catch(console.error).finally(() => setTimeout(start, 1000));
start();
