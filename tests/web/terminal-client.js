// A client of the hub's `/terminal` WebSocket that, unlike a browser, can set headers and read a refusal.

import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { request } from "node:https";
import { json } from "node:stream/consumers";
import { until } from "./fleet.js";

const FINAL_TEXT_FRAME = 0x81;
const MASKED = 0x80;
/** The length byte that announces a 16-bit length. The next value announces 64 bits. */
const LONG = 126;

export class TerminalClient {
  output = "";
  /** The `start` and `exit` messages, once they have arrived. */
  start;
  exit;
  #received = Buffer.alloc(0);

  /** Opens a terminal, and waits until its shell runs or it has ended. Throws `STATUS: MESSAGE` if the hub refuses the WebSocket. */
  static async open({ url, ca, token }, query, headers = { Authorization: `Bearer ${token}` }) {
    const key = randomBytes(16).toString("base64");
    const handshake = { Connection: "Upgrade", Upgrade: "websocket", "Sec-WebSocket-Version": 13, "Sec-WebSocket-Key": key };
    const sent = request(`${url}/terminal?${new URLSearchParams(query)}`, {
      ca,
      agent: false,
      headers: { ...handshake, ...headers },
    }).end();
    const [response, socket, head] = await Promise.race([once(sent, "upgrade"), once(sent, "response")]);
    if (!socket) throw new Error(`${response.statusCode}: ${(await json(response)).message}`);
    const client = Object.assign(new TerminalClient(), { socket });
    client.#receive(head);
    socket.on("data", (bytes) => client.#receive(bytes)).on("error", () => socket.destroy());
    await until(() => client.start ?? client.exit);
    return client;
  }

  #receive(bytes) {
    let rest = Buffer.concat([this.#received, bytes]);
    while (rest.length >= 2) {
      const start = { [LONG]: 4, [LONG + 1]: 10 }[rest[1]] ?? 2;
      if (rest.length < start) break;
      const end = start + (start === 2 ? rest[1] : start === 4 ? rest.readUInt16BE(2) : rest.readUInt32BE(6));
      if (rest.length < end) break;
      const message = rest[0] === FINAL_TEXT_FRAME && JSON.parse(rest.subarray(start, end));
      if (message.operation === "stdout") this.output += message.data;
      else if (message) this[message.operation] = message;
      rest = rest.subarray(end);
    }
    this.#received = rest;
    if (this.exit) this.socket.end();
  }

  /** Sends a message of less than 64 KiB, with a mask of zeros. */
  send(message) {
    const payload = Buffer.from(JSON.stringify(message));
    const length = payload.length < LONG ? [MASKED | payload.length] : [MASKED | LONG, payload.length >> 8, payload.length & 0xff];
    this.socket.write(Buffer.concat([Buffer.from([FINAL_TEXT_FRAME, ...length, 0, 0, 0, 0]), payload]));
  }

  type = (data) => this.send({ operation: "stdin", data });

  /** Types a command, and waits until the output contains `expected`. */
  async run(command, expected) {
    this.type(`${command}\r`);
    await until(() => this.exit ?? this.output.includes(expected));
    if (!this.output.includes(expected)) throw new Error(`the terminal ended: ${this.exit.data}`);
  }

  /** Waits until the terminal ends, and returns the reason. */
  async ended() {
    await until(() => this.exit);
    return this.exit.data;
  }
}
