// One WebSocket to the server of this page. Calls of the same moment travel in one batch.

const ANSWER_MS = 35_000; // A little longer than the server's own limit.
const RETRY_MIN_MS = 1_000;
const RETRY_MAX_MS = 30_000;

export class RpcError extends Error {
  constructor({ code, message }) {
    super(message);
    this.code = code;
  }
}

export class Disconnected extends Error {
  message = "The server does not answer.";
}

const pending = new Map();
let socket = null;
let batch = [];
let lastId = 0;
let lostAt = null;

/** Connect, and reconnect after every loss. `listener` has the methods `opened` and `notified`. */
export function connect(listener, retryMs = RETRY_MIN_MS) {
  const url = new URL(location.pathname, location.href);
  url.protocol = url.protocol.replace("http", "ws");
  socket = new WebSocket(url);
  socket.addEventListener("open", () => {
    [lostAt, retryMs] = [null, RETRY_MIN_MS];
    listener.opened();
  });
  socket.addEventListener("message", ({ data }) => {
    for (const message of [JSON.parse(data)].flat()) {
      if (message.method) listener.notified(message.params.result);
      else settle(message);
    }
  });
  socket.addEventListener("close", () => {
    lostAt ??= Date.now() - silenceMs();
    for (const { reject } of pending.values()) reject(new Disconnected());
    pending.clear();
    setTimeout(connect, retryMs, listener, Math.min(2 * retryMs, RETRY_MAX_MS));
  });
}

export const isConnected = () => socket?.readyState === WebSocket.OPEN;

/** Return the time since the connection was lost, or the age of the oldest unanswered call. */
export function silenceMs() {
  const now = Date.now();
  return now - (lostAt ?? pending.values().next().value?.sentAt ?? now);
}

/** Give up a connection that is open but dead, for example after the computer has slept. */
export function dropIfSilent() {
  if (isConnected() && silenceMs() > ANSWER_MS) socket.close();
}

export function call(method, ...params) {
  if (!isConnected()) return Promise.reject(new Disconnected());
  const id = ++lastId;
  if (batch.push({ jsonrpc: "2.0", id, method, params }) === 1) setTimeout(send);
  return new Promise((resolve, reject) => pending.set(id, { resolve, reject, sentAt: Date.now() }));
}

function send() {
  // The server runs consecutive calls of one method together.
  batch.sort((a, b) => (a.method > b.method) - (a.method < b.method));
  if (isConnected()) socket.send(JSON.stringify(batch));
  batch = [];
}

function settle({ id, result, error }) {
  if (error) pending.get(id)?.reject(new RpcError(error));
  else pending.get(id)?.resolve(result);
  pending.delete(id);
}
