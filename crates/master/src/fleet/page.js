"use strict";
const body = document.querySelector("tbody");
const rows = [...body.rows].map(row => ({ row, text: row.textContent.toLowerCase() }));
const search = document.getElementById("search");
const count = document.getElementById("count");
const filters = [...document.querySelectorAll("[data-filter]")];
const headers = [...document.querySelectorAll("thead th")];
let state = "";

function show() {
  const words = search.value.toLowerCase().split(/\s+/).filter(word => word);
  let shown = 0;
  for (const { row, text } of rows) {
    const fits = (!state || row.dataset.state === state) && words.every(word => text.includes(word));
    row.hidden = !fits;
    shown += fits;
  }
  count.textContent = shown === rows.length ? `${shown} hosts` : `${shown} of ${rows.length} hosts`;
}

function sort(header) {
  const column = headers.indexOf(header);
  const descending = header.getAttribute("aria-sort") === "ascending";
  for (const other of headers) other.removeAttribute("aria-sort");
  header.setAttribute("aria-sort", descending ? "descending" : "ascending");
  const key = ({ row }) => row.cells[column].dataset.sort;
  const order = new Intl.Collator(undefined, { numeric: true }).compare;
  rows.sort((a, b) => order(key(a), key(b)) * (descending ? -1 : 1));
  body.append(...rows.map(({ row }) => row));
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
    const at = Date.parse(time.dateTime) / 1000;
    time.textContent = age(now - at);
    time.title = new Date(at * 1000).toLocaleString();
  }
  const written = Date.parse(document.getElementById("written").dateTime) / 1000;
  document.getElementById("old").hidden = now - written < 7200;
}

search.addEventListener("input", show);
for (const filter of filters) {
  filter.addEventListener("click", () => {
    state = state === filter.dataset.filter ? "" : filter.dataset.filter;
    for (const other of filters) other.setAttribute("aria-pressed", String(other.dataset.filter === state));
    show();
  });
}
for (const header of headers) header.firstElementChild.addEventListener("click", () => sort(header));
document.querySelector(".tools").hidden = false;
show();
tick();
setInterval(tick, 30000);
