// Records a page's calls and answers. A test can put a function in `tap.edits[method]` to change the real
// answers, for states that are slow to bring about.
window.tap = { methods: new Map(), answers: {}, edits: {} };

window.WebSocket = class extends WebSocket {
  constructor(url) {
    super(url);
    this.addEventListener("message", (event) => {
      const data = JSON.parse(event.data);
      for (const message of [data].flat()) {
        const method = tap.methods.get(message.id);
        tap.edits[method]?.(message.result, message);
        tap.answers[method] = message.result;
      }
      Object.defineProperty(event, "data", { value: JSON.stringify(data) });
    });
  }

  send(batch) {
    for (const { id, method } of JSON.parse(batch)) tap.methods.set(id, method);
    super.send(batch);
  }
};
