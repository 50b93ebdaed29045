// Refreshes the page in place and searches while the user types. Everything else is plain HTML.

const INTERVAL_MS = 3000;
// Longer than the server's timeout for a page, so that the server's message arrives first.
const TIMEOUT_MS = 12000;
const TYPING_DELAY_MS = 250;
const NOTICE_MS = 10000;

let timer;
let request;

// Makes `current` equal to `next`, but keeps its nodes, and with them selections, scroll positions
// and typed text. Children are matched by ID, or else by position.
function patch(current, next) {
  if (current.isEqualNode(next) || current.id === "search") return;
  if (current.nodeType !== Node.ELEMENT_NODE) {
    current.nodeValue = next.nodeValue;
    return;
  }
  for (const name of current.getAttributeNames()) {
    if (!next.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) current.setAttribute(name, value);

  const unused = [...current.childNodes];
  const children = [...next.childNodes].map((child) => {
    const at = unused.findIndex((old) => old.nodeName === child.nodeName && old.id === child.id);
    if (at < 0) return child;
    const [old] = unused.splice(at, 1);
    patch(old, child);
    return old;
  });
  unused.forEach((old) => old.remove());
  children.forEach((child, at) => {
    if (current.childNodes[at] !== child) current.insertBefore(child, current.childNodes[at]);
  });
}

// A refresh would also replace the hidden fields that limit an action to what was shown.
function hasForm() {
  return document.querySelector("form[method=post]") !== null;
}

function show(page) {
  const focused = document.activeElement;
  for (const id of ["outage", "updated", "main"]) {
    patch(document.getElementById(id), page.getElementById(id));
  }
  document.title = page.title;
  // A form that was opened during an outage has arrived.
  if (hasForm()) return document.querySelector("[autofocus]").focus();
  // An element that moves loses the focus.
  if (document.activeElement === focused) return;
  (document.getElementById(focused.id) ?? focused).focus({ preventScroll: true });
}

// The style sheet turns the page grey while this message is visible.
function showOutage(message) {
  const outage = document.getElementById("outage");
  // A screen reader announces every change.
  if (outage.textContent !== message) outage.textContent = message;
  document.title = "Status unknown · fence";
}

async function refresh() {
  const own = (request = new AbortController());
  const timeout = setTimeout(() => own.abort(), TIMEOUT_MS);
  const started = performance.now();
  try {
    const url = location.origin + location.pathname + location.search;
    const response = await fetch(url, { signal: own.signal, redirect: "manual" });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (own !== request) return;
    if (!page.body.classList.contains("fence")) {
      const status = response.status ? `HTTP ${response.status}` : "a redirect";
      showOutage(`Status unknown: the server responded with ${status}. Reload the page.`);
    } else if (response.status >= 500) {
      showOutage(page.getElementById("outage").textContent);
    } else {
      show(page);
    }
  } catch {
    if (own !== request) return;
    showOutage("Status unknown: the dashboard's server does not respond.");
  } finally {
    clearTimeout(timeout);
  }
  // A slow database gets fewer queries.
  refreshIn(Math.max(INTERVAL_MS, 5 * Math.min(performance.now() - started, INTERVAL_MS * 2)));
}

function refreshIn(delay) {
  clearTimeout(timer);
  request?.abort();
  request = null;
  if (!document.hidden && !hasForm()) timer = setTimeout(refresh, delay);
}

// The notice about an action is shown once. A warning stays until the operator leaves the page.
const notice = document.getElementById("notice");
if (notice) {
  const url = new URL(location.href);
  url.searchParams.delete("done");
  url.searchParams.delete("count");
  history.replaceState(null, "", url);
  window.addEventListener("pagehide", () => notice.remove());
  if (!notice.classList.contains("warn")) setTimeout(() => notice.remove(), NOTICE_MS);
}

if (document.body.classList.contains("live")) {
  refreshIn(INTERVAL_MS);
  document.addEventListener("visibilitychange", () => refreshIn(0));
}

document.addEventListener("input", ({ target }) => {
  if (target.id !== "search") return;
  history.replaceState(null, "", `?${new URLSearchParams(new FormData(target.form))}`);
  refreshIn(TYPING_DELAY_MS);
});

document.addEventListener("keydown", (event) => {
  const search = document.getElementById("search");
  if (event.key !== "/" || !search || event.target.matches("input")) return;
  event.preventDefault();
  search.focus();
});

// A double click must not request two runs.
let isSubmitted = false;
document.addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (isSubmitted) event.preventDefault();
  isSubmitted = true;
});
window.addEventListener("pageshow", () => (isSubmitted = false));
