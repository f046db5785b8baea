"use strict";
const list = document.getElementById("hosts");
const rows = [...list.children].map(row => ({ row, text: row.textContent.toLowerCase() }));
const search = document.getElementById("search");
const count = document.getElementById("count");
const filters = [...document.querySelectorAll("[data-filter]")];
const headers = [...document.querySelectorAll("[data-sort]")];
let state = "";

function show() {
  const words = search.value.toLowerCase().split(/\s+/).filter(word => word);
  let shown = 0;
  for (const { row, text } of rows) {
    const fits = (!state || row.dataset.state === state) && words.every(word => text.includes(word));
    row.hidden = !fits;
    shown += fits;
  }
  count.textContent = shown === rows.length ? "" : `${shown} of ${rows.length} hosts`;
}

function sort(header) {
  const descending = header.dataset.direction === "up";
  for (const other of headers) delete other.dataset.direction;
  header.dataset.direction = descending ? "down" : "up";
  const key = ({ row }) => row.dataset[header.dataset.sort];
  const order = new Intl.Collator(undefined, { numeric: true }).compare;
  rows.sort((a, b) => order(key(a), key(b)) * (descending ? -1 : 1));
  list.append(...rows.map(({ row }) => row));
}

function age(seconds) {
  for (const [unit, size] of [["d", 86400], ["h", 3600], ["min", 60]]) {
    if (seconds >= 2 * size || (unit === "min" && seconds >= 60)) return `${Math.floor(seconds / size)} ${unit} ago`;
  }
  return "just now";
}

function tick() {
  const now = Date.now() / 1000;
  for (const time of document.querySelectorAll("time")) {
    time.title ||= time.textContent;
    time.textContent = age(now - Date.parse(time.dateTime) / 1000);
  }
  const written = Date.parse(document.querySelector("#written time").dateTime) / 1000;
  document.getElementById("old").hidden = now - written < 7200;
}

// Loads the page again, unless that would undo what the reader has chosen.
function refresh() {
  const isInUse = state || search.value || document.querySelector("details[open], [data-direction]");
  if (!isInUse && navigator.onLine) location.reload();
}

search.addEventListener("input", show);
for (const filter of filters) {
  filter.addEventListener("click", () => {
    state = state === filter.dataset.filter ? "" : filter.dataset.filter;
    for (const other of filters) other.setAttribute("aria-pressed", String(other.dataset.filter === state));
    show();
  });
}
for (const header of headers) header.addEventListener("click", () => sort(header));
search.hidden = false;
show();
tick();
setInterval(tick, 30000);
setInterval(refresh, 300000);
