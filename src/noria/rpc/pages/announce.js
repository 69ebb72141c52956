// The only live region. A screen reader hears at most one sentence in ten seconds: the latest.

const INTERVAL_MS = 10_000;
let waiting = null;
let timer = null;

export function announce(sentence) {
  waiting = sentence;
  if (timer === null) speak();
}

function speak() {
  document.getElementById("announcement").textContent = waiting ?? "";
  timer = waiting === null ? null : setTimeout(speak, INTERVAL_MS);
  waiting = null;
}
