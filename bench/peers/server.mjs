// A minimal Socket.IO server for the ticker benchmark, with one room per topic. Start it with `node server.mjs PORT`; it listens on loopback only.
// The settings follow the advice of Socket.IO for many sockets: WebSocket without polling first, no compression, and no reference to the first request.
import { createServer } from "node:http";
import { Server } from "socket.io";

const http = createServer();
const io = new Server(http, { transports: ["websocket"], perMessageDeflate: false, httpCompression: false, serveClient: false });
io.engine.on("connection", (connection) => {
  connection.request = null;
});
io.on("connection", (socket) => {
  socket.join(socket.handshake.auth.rooms);
  // A message can contain several quotes, [room, update, room, update, ...], and gets one acknowledgement.
  socket.on("publish", (quotes, done) => {
    for (let at = 0; at < quotes.length; at += 2) io.to(quotes[at]).emit("update", quotes[at + 1]);
    done();
  });
  socket.emit("joined");
});
http.listen({ host: "127.0.0.1", port: Number(process.argv[2]), backlog: 65535 });
