// The only script of the page. It signs in with the token of a link, and keeps an open view
// up to date. Everything else works without it.
"use strict";

function signIn(box) {
  const token = location.hash.slice(1);
  if (!token) return;
  history.replaceState(null, "", "/login"); // remove the token from the history
  const form = box.querySelector("form");
  form.elements.token.value = token;
  form.submit();
}

// The HTML of the server is safe: all names are escaped, and the security policy forbids inline scripts.
const policy = window.trustedTypes ? trustedTypes.createPolicy("coffer", { createHTML: (html) => html }) : { createHTML: (html) => html };

// refresh loads the view again, unless the user has opened a menu or is typing.
async function refresh() {
  const main = document.getElementById("main");
  if (main.querySelector("details[open]") || (main.contains(document.activeElement) && document.activeElement.matches("input, textarea, select"))) return;
  const address = new URL(location);
  address.searchParams.delete("done");
  const reply = await fetch(address, { headers: { Accept: "text/html" } });
  if (reply.status === 401) return location.reload();
  const next = new DOMParser().parseFromString(policy.createHTML(await reply.text()), "text/html").getElementById("main");
  if (!next || next.innerHTML === main.innerHTML) return;
  const focused = main.contains(document.activeElement) ? [...main.querySelectorAll("a, button, summary")].indexOf(document.activeElement) : -1;
  main.replaceChildren(...next.childNodes);
  const again = main.querySelectorAll("a, button, summary")[focused];
  if (again) again.focus();
}

// live listens for changes while the view is visible. Hidden views close their connection, because a browser opens only
// six connections to one site.
function live() {
  const lost = document.getElementById("lost");
  let stream = null;
  const close = () => {
    if (stream) stream.close();
    stream = null;
  };
  const open = () => {
    if (stream || document.hidden) return;
    stream = new EventSource("/events");
    stream.addEventListener("hello", () => {
      lost.hidden = true;
      refresh().catch(() => {}); // something may have changed since the view was made
    });
    stream.addEventListener("change", () => refresh().catch(() => {}));
    stream.addEventListener("error", () => {
      lost.hidden = false;
      if (stream && stream.readyState === EventSource.CLOSED) {
        close();
        setTimeout(open, 5000);
      }
    });
  };
  document.addEventListener("visibilitychange", () => (document.hidden ? close() : open()));
  addEventListener("pagehide", close);
  addEventListener("pageshow", open);
  open();
}

// An open menu closes with Escape, and when something else is clicked.
addEventListener("click", (e) => {
  for (const menu of document.querySelectorAll(".menu[open]")) if (!menu.contains(e.target)) menu.open = false;
});
addEventListener("keydown", (e) => {
  if (e.key !== "Escape") return;
  for (const menu of document.querySelectorAll(".menu[open]")) {
    menu.open = false;
    menu.querySelector("summary").focus();
  }
});
const box = document.querySelector("[data-login]");
if (box) {
  signIn(box);
  addEventListener("hashchange", () => signIn(box));
}
if ("live" in document.body.dataset) live();
