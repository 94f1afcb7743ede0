// The only script of the page. It signs in with the token of a link, keeps an open view up to date,
// sharpens photos, and handles the keyboard. Everything else works without it.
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
  const page = new DOMParser().parseFromString(policy.createHTML(await reply.text()), "text/html");
  if (!("live" in page.body.dataset)) return location.reload(); // what the view has waited for has happened
  if (main.querySelector(".choose")) return; // a folder does not change while it waits
  const next = page.getElementById("main");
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

// sharpen replaces the thumbnails of the camera by sharp pictures, from the top of the window downwards. It leaves some
// of the browser's six connections free, and gives up a picture that is scrolled away.
function sharpen() {
  const waiting = new Set();
  const loading = new Map(); // the new picture for each old one
  const next = () => {
    while (loading.size < 3 && waiting.size > 0) {
      const old = [...waiting].reduce((a, b) => (a.compareDocumentPosition(b) & Node.DOCUMENT_POSITION_FOLLOWING ? a : b));
      const sharp = new Image();
      waiting.delete(old);
      loading.set(old, sharp);
      sharp.alt = "";
      sharp.onload = sharp.onerror = (e) => {
        watcher.unobserve(old.parentNode);
        loading.delete(old);
        if (e.type === "load") old.replaceWith(sharp);
        next();
      };
      sharp.src = old.src.replace("size=quick", "size=tile");
    }
  };
  const watcher = new IntersectionObserver((changes) => {
    for (const { target, isIntersecting } of changes) {
      const old = target.querySelector("img");
      const sharp = loading.get(old);
      if (isIntersecting) waiting.add(old);
      else waiting.delete(old);
      if (sharp && !isIntersecting) {
        sharp.onload = sharp.onerror = null;
        sharp.removeAttribute("src");
        loading.delete(old);
      }
    }
    next();
  }, { rootMargin: "0px 0px 50% 0px" });
  for (const img of document.querySelectorAll(".tiles img")) watcher.observe(img.parentNode);
}

// A file without a picture shows its icon instead.
const withoutPicture = (img) => img.closest(".tiles, .stage") && (img.hidden = true);
addEventListener("error", (e) => e.target instanceof HTMLImageElement && withoutPicture(e.target), true);
for (const img of document.images) if (img.complete && !img.naturalWidth && img.currentSrc) withoutPicture(img);

// choosing lets the user choose files with the mouse, with Shift for a range, and with the keyboard. Each list is one
// stop of the Tab key. Inside it, the arrow keys move, and Space chooses.
function choosing(form) {
  const boxes = (within) => [...within.querySelectorAll("[name=pick]:enabled")];
  const count = () => (form.querySelector("output").value = `${boxes(form).filter((b) => b.checked).length} chosen`);
  let anchor = null;
  const set = (box, checked, range) => {
    const all = boxes(form);
    const ends = [all.indexOf(range && anchor ? anchor : box), all.indexOf(box)];
    for (const b of all.slice(Math.min(...ends), Math.max(...ends) + 1)) b.checked = checked;
    anchor = box;
    count();
  };
  form.addEventListener("click", (e) => {
    const box = e.target.closest("li")?.querySelector("[name=pick]:enabled");
    if (e.target === box) return set(box, box.checked, e.shiftKey);
    if (!box || !e.detail || !e.target.closest(".tiles") || !(e.shiftKey || form.querySelector(":checked"))) return;
    e.preventDefault(); // once a file is chosen, a click on a photo chooses it, too
    set(box, !box.checked, e.shiftKey);
  });
  for (const button of form.querySelectorAll("[data-all]")) {
    button.hidden = false;
    button.addEventListener("click", () => {
      for (const b of boxes(button.closest("section"))) b.checked = true;
      count();
    });
  }
  for (const list of form.querySelectorAll("ul")) {
    const links = [...list.querySelectorAll("a")];
    let stop = links[0];
    for (const e of list.querySelectorAll("a, input")) e.tabIndex = e === stop ? 0 : -1;
    list.addEventListener("focusin", (e) => {
      stop.tabIndex = -1;
      stop = e.target.closest("li").querySelector("a");
      stop.tabIndex = 0;
    });
    list.addEventListener("keydown", (e) => {
      const row = list.matches(".tiles") ? getComputedStyle(list).gridTemplateColumns.split(" ").length : 1;
      const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -row, ArrowDown: row, Home: -Infinity, End: Infinity }[e.key];
      const box = stop.parentNode.querySelector("[name=pick]:enabled");
      if (e.altKey || e.ctrlKey || e.metaKey) return;
      if (step) links[Math.max(0, Math.min(links.length - 1, links.indexOf(stop) + step))].focus();
      else if (e.key === " " && box && e.target !== box) set(box, !box.checked, e.shiftKey);
      else return;
      e.preventDefault();
    });
  }
  addEventListener("pageshow", () => {
    count();
    form.querySelector("li:target a")?.focus(); // the file that the user has come back from
  });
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
  } else if (e.key === "Escape" && chooser) {
    chooser.reset();
  } else if (!menu && !e.altKey && !e.ctrlKey && !e.metaKey && !e.shiftKey) {
    document.querySelector(`[data-key="${CSS.escape(e.key)}"]`)?.click();
  }
});
const chooser = document.querySelector(".choose");
if (chooser) {
  choosing(chooser);
  addEventListener("load", sharpen); // otherwise, the browser waits for all sharp pictures before it calls the view loaded
}
const box = document.querySelector("[data-login]");
if (box) {
  signIn(box);
  addEventListener("hashchange", () => signIn(box));
}
if ("live" in document.body.dataset) live();
