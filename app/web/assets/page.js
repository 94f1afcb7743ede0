// The script of all views. It makes sure that an open view talks only to its own process, keeps the view up to date,
// and handles the keyboard. Everything else works without it.
"use strict";

const { root, process, events: eventsPath } = document.body.dataset;

// ended is set permanently when another program has the port, or when the session has ended.
let ended = false;

// proven is true while coffer is known to own the port. It starts out true because coffer has just served this page.
let proven = true;

// held is the link or button that the user has clicked while proven was not set.
let held = null;

// ask wraps fetch. If the response is not from the coffer process that served the page, it clears the page and throws.
async function ask(address, options) {
  if (ended) throw new Error("coffer was closed");
  const reply = await fetch(address, options);
  if (reply.headers.get("Coffer-Process") === process && !ended) return reply;

  closePage();
  throw new Error("coffer was closed");
}

function closePage() {
  if (ended) return;
  ended = true;
  window.stop();
  document.title = "coffer was closed";
  document.body.replaceChildren(document.getElementById("closed").content);
}

// hold defers a click (or Enter in a form) until coffer is known to own the port, which another program could take.
function hold(e) {
  const control = e.target.closest("a, button");
  if (proven || !control) return;
  e.preventDefault();
  e.stopImmediatePropagation();
  if (e.type === "click") held = control;
}
addEventListener("click", hold, true);
addEventListener("auxclick", hold, true);

// The second half of a double click may hit a button of the next page, which the server would take for a new request.
addEventListener("click", (e) => {
  const button = e.target.closest("button");
  if (e.detail > 1 && button?.type === "submit" && button.form?.method === "post") e.preventDefault();
}, true);

// The HTML of the server is safe: all names are escaped, and the security policy forbids inline scripts.
const unchanged = { createHTML: (html) => html, createScriptURL: (address) => address };
const policy = window.trustedTypes ? trustedTypes.createPolicy("coffer", unchanged) : unchanged;

// doneLife is how many milliseconds a live view keeps the message about the last action.
const doneLife = 120000;

// refresh loads a live view again, unless the user has opened a menu or is typing.
async function refresh() {
  const main = document.getElementById("main");
  if (!("live" in document.body.dataset)) return;
  const inUse = () => main.querySelector("details[open], input:focus, textarea:focus, select:focus");
  if (inUse()) return;

  const address = new URL(location);
  if (performance.now() > doneLife) address.searchParams.delete("done");
  const reply = await ask(address, { headers: { Accept: "text/html" } });
  const page = new DOMParser().parseFromString(policy.createHTML(await reply.text()), "text/html");
  if (ended || inUse()) return;
  if (!("live" in page.body.dataset)) return location.reload(); // what the view has waited for has happened

  // A folder does not change while it waits, but the reason may.
  if (main.querySelector(".choose")) document.getElementById("away")?.replaceWith(page.getElementById("away") ?? "");
  else replaceView(main, page.getElementById("main"));
  for (const id of ["pulse", "count"]) document.getElementById(id)?.replaceWith(page.getElementById(id));
}

// update runs after each event. The wizard has its own function.
let update = refresh;

// shown is the HTML of the view as the server has sent it.
let shown = document.getElementById("main").innerHTML;

// replaceView shows the content of next in main. The focus stays on its control, or goes to the start if that is gone.
function replaceView(main, next) {
  if (next.innerHTML === shown) return;
  shown = next.innerHTML;

  // The selector ":focus" would find nothing while another window has the focus.
  const focused = document.activeElement.matches("main *") && document.activeElement;
  announceChanges(main, next);

  // Photos that have not changed stay, or they would be loaded again.
  for (const old of main.querySelectorAll("[data-keep]")) {
    next.querySelector(`[data-keep="${CSS.escape(old.dataset.keep)}"]`)?.replaceWith(old);
  }
  main.replaceChildren(...next.childNodes);
  offerCopying();
  if (!focused) return;
  const same = document.getElementById(focused.id) ??
    [...main.querySelectorAll("a, button, summary")].find((e) => e.isEqualNode(focused));
  if (same) same.focus({ preventScroll: true });
  else focusStart();
}

// announceChanges tells screen readers about the headlines and notices that are new in next. Running work is announced
// only when it starts, because its figures change every second.
function announceChanges(main, next) {
  const statuses = (view) => [...view.querySelectorAll(".hero h1, .result h1, .notice, .step.done h3")];
  const identity = (e) => (e.closest("[data-state=busy]") ? "busy" : e.textContent);
  const known = new Set(statuses(main).map(identity));
  const news = statuses(next).filter((e) => !known.has(identity(e)));
  if (news.length) document.getElementById("announcer").textContent = news.map((e) => e.textContent).join(" ");
}

// focusStart puts the focus on the result of the last action, on the field that the view asks for, or on its heading.
// A screen reader reads it, and the Tab key continues from there.
function focusStart() {
  const main = document.getElementById("main");
  const start = main.querySelector("#problem, #done") ?? main.querySelector("[autofocus]") ?? main.querySelector("h1");
  if (!start) return;
  if (start.tabIndex < 0) start.tabIndex = -1;
  start.focus({ preventScroll: true });
}

// listen reads the events of the process until signal is aborted. An open stream proves that the process has the port.
async function listen(signal) {
  const lost = document.getElementById("lost");
  let failures = 0;
  while (!ended && !signal.aborted) {
    try {
      // With its cache, Firefox would wait for the end of the stream in another window.
      const events = (await ask(root + eventsPath, { signal, cache: "no-store" })).body.getReader();
      failures = 0;
      lost.hidden = true;
      proven = true;
      held?.click();
      held = null;

      // The first event comes at once, because something may have changed since the view was made.
      while (!(await events.read()).done) update().catch(() => {});
    } catch {
      // A tunnel may come back. Firefox also ends all requests when a download begins.
    }
    if (signal.aborted) return;

    proven = false;
    failures++;
    const lasts = failures > 2;
    if (lasts) held = null;
    lost.hidden = !lasts;
    await new Promise((wake) => setTimeout(wake, lasts ? 2000 : 200));
  }
}

// watch listens while the view is visible. Hidden views close their connection, because a browser opens only six
// connections to one site.
function watch() {
  let stream = null;
  const close = () => {
    stream?.abort();
    stream = null;
    proven = false;
    held = null;
  };
  const open = () => {
    if (document.hidden) return close();
    if (stream) return;
    stream = new AbortController();
    listen(stream.signal);
  };
  document.addEventListener("visibilitychange", open);
  addEventListener("pagehide", close);
  addEventListener("pageshow", open);
  open();
}

// An open menu closes with Escape, and when something else is clicked. Otherwise, a key follows the link that names it.
addEventListener("click", (e) => {
  for (const menu of document.querySelectorAll(".menu[open]")) if (!menu.contains(e.target)) menu.open = false;
});
addEventListener("keydown", (e) => {
  const menu = document.querySelector(".menu[open]");
  if (menu && e.key === "Escape") {
    menu.open = false;
    menu.querySelector("summary").focus();
  } else if (e.key === "Escape" && document.querySelector(".choose")) {
    document.querySelector(".choose").reset();
  } else if (!menu && !e.altKey && !e.ctrlKey && !e.metaKey && !e.shiftKey) {
    document.querySelector(`[data-key="${CSS.escape(e.key)}"]`)?.click();
  }
});

// Some views read the storage, or compare a whole folder with a backup. If the next one takes a while, say that the click has
// arrived. The user can cancel the wait for a view, but not a form that has been sent.
function announceSlow() {
  const notice = document.getElementById("slow");
  const cancel = notice.querySelector("button");
  if (!cancel) return; // the wizard has its own screens for waiting
  let timer = null;
  const start = (isView) => {
    clearTimeout(timer);
    cancel.hidden = !isView;
    timer = setTimeout(() => (notice.hidden = false), 700);
  };
  const end = () => {
    clearTimeout(timer);
    notice.hidden = true;
  };
  addEventListener("click", (e) => {
    const link = e.target.closest(`a[data-slow], a[href^="${root}/files"]:not([href*="/download"], [target])`);
    const staysOnPage = link?.hash && link.pathname + link.search === location.pathname + location.search;
    if (link && !staysOnPage && !(e.defaultPrevented || e.ctrlKey || e.metaKey || e.shiftKey)) start(true);
  });
  addEventListener("submit", (e) => e.target.matches("[data-slow], [role=search]") && start(e.target.method === "get"));
  addEventListener("pagehide", end);
  cancel.addEventListener("click", () => {
    window.stop();
    end();
  });
}
announceSlow();

// A form with data-instant is sent without leaving the page, so that the page keeps its scroll position and its focus.
addEventListener("submit", async (e) => {
  if (!e.target.matches("[data-instant]")) return;
  e.preventDefault();
  const body = new URLSearchParams(new FormData(e.target, e.submitter));
  const reply = await ask(e.target.getAttribute("action"), { method: "POST", body });
  if (new URL(reply.url).pathname !== location.pathname) return location.assign(reply.url);

  const next = new DOMParser().parseFromString(policy.createHTML(await reply.text()), "text/html").getElementById("main");
  if ("final" in next.dataset) {
    ended = true; // the service stops now
    document.body.replaceChildren(next);
    return focusStart();
  }

  // After Undo, the focus goes to the setting that it has reverted.
  if (e.submitter?.id === "undo") e.target.nextElementSibling.querySelector("button").focus({ preventScroll: true });
  replaceView(document.getElementById("main"), next);
  if (!reply.ok) return scrollTo(0, 0);
  document.getElementById("announcer").textContent = "Saved";
});

// The overview leaves out a photo that has changed on this computer since its backup.
function hideMissing(image) {
  if (image.matches?.(".newest img")) image.closest("li").hidden = true;
  if (image.matches?.(".scene image")) image.remove();
}
addEventListener("error", (e) => hideMissing(e.target), true);
for (const image of document.images) if (image.complete && image.currentSrc && !image.naturalWidth) hideMissing(image);
for (const image of document.querySelectorAll(".scene image")) image.decode?.().catch(() => hideMissing(image));

// offerCopying shows the buttons that copy a command, which need this script.
function offerCopying() {
  for (const button of document.querySelectorAll("[data-copy]")) button.hidden = !navigator.clipboard;
}
offerCopying();
addEventListener("click", async (e) => {
  if (!e.target.matches("[data-copy]")) return;
  await navigator.clipboard.writeText(e.target.previousElementSibling.textContent);
  e.target.textContent = document.getElementById("announcer").textContent = "Copied";
});

if (!location.hash) focusStart();
watch();
