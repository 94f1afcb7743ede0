// This script adds choosing files and the timeline's slider to the file browser. It uses ask and policy of page.js.
"use strict";

// choosing lets the user choose files with the mouse, with Shift for a range, and with the keyboard. Each list is one
// stop of the Tab key. Inside it, the arrow keys move, and Space chooses.
function choosing(form) {
  const boxes = (within) => [...within.querySelectorAll("input[name=pick]:enabled")];

  // In a folder with several pages, this field stands for the items on all of them, until the user changes the choice.
  const everything = form.querySelector("[name=all]") ?? { disabled: true };
  const count = () => {
    const ticked = boxes(form).filter((b) => b.checked).length;
    form.querySelector("output").value = everything.disabled ? `${ticked} chosen` : `All ${everything.dataset.count} chosen`;
  };
  let anchor = null;
  const set = (box, checked, range) => {
    const all = boxes(form);
    const ends = [all.indexOf(range && anchor ? anchor : box), all.indexOf(box)];
    for (const b of all.slice(Math.min(...ends), Math.max(...ends) + 1)) b.checked = checked;
    anchor = box;
    everything.disabled = true;
    count();
  };
  form.addEventListener("click", (e) => {
    const box = e.target.closest("li")?.querySelector("input[name=pick]:enabled");
    if (e.target === box) return set(box, box.checked, e.shiftKey);
    if (!box || !e.detail || !e.target.closest(".tiles a") || !(e.shiftKey || form.querySelector(":checked"))) return;
    e.preventDefault(); // once a file is chosen, a click on a photo chooses it, too
    set(box, !box.checked, e.shiftKey);
  });
  form.addEventListener("reset", () => {
    everything.disabled = true;

    // The buttons for the chosen files disappear, and the focus must not disappear with them.
    if (!form.querySelector(".chosen :focus")) return;
    form.querySelector("li:has(:checked) a")?.focus();
  });
  for (const button of document.querySelectorAll("[data-all]")) {
    button.hidden = false;
    button.addEventListener("click", () => {
      everything.disabled = !everything.name;
      const skipped = everything.disabled ? "details:not([open])" : "details";
      for (const b of boxes(form)) b.checked = !b.closest(skipped);
      button.closest(".menu").open = false;
      form.querySelector(".chosen .put").focus();
      count();
    });
  }
  for (const list of form.querySelectorAll("ul")) {
    const links = [...list.querySelectorAll("a")];
    let stop = links[0];
    const reach = (index) => stop.parentNode.querySelectorAll("a, button").forEach((e) => (e.tabIndex = index));
    for (const e of list.querySelectorAll("a, input, button")) e.tabIndex = -1;
    reach(0);
    list.addEventListener("focusin", (e) => {
      reach(-1);
      stop = e.target.closest("li").querySelector("a");
      reach(0);
    });
    list.addEventListener("keydown", (e) => {
      const row = getComputedStyle(list).gridTemplateColumns.split(" ").length;
      const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -row, ArrowDown: row, Home: -Infinity, End: Infinity }[e.key];
      const box = stop.parentNode.querySelector("input[name=pick]:enabled");
      if (e.altKey || e.ctrlKey || e.metaKey) return;
      if (step) links[Math.max(0, Math.min(links.length - 1, links.indexOf(stop) + step))].focus();
      else if (e.key === " " && box && e.target === stop) set(box, !box.checked, e.shiftKey);
      else return;
      e.preventDefault();
    });
  }
  addEventListener("pageshow", () => {
    count();
    form.querySelector("li:target a")?.focus(); // the file that the user has come back from
  });
}

// sliding shows the time under the slider's handle, and loads that time once the handle has come to rest.
function sliding(slider) {
  const labels = slider.dataset.labels.split("|");
  let timer = null;
  let held = false;
  const load = () => {
    clearTimeout(timer);
    if (held || slider.value === slider.defaultValue) return;

    // The open stream has to prove that coffer still has the port, as for a click.
    timer = setTimeout(() => (proven ? slider.form.submit() : load()), 350);
  };
  slider.addEventListener("input", () => {
    const label = labels[(slider.value - slider.min) / slider.step];
    document.getElementById("moment").textContent = slider.ariaValueText = label;

    // The button would take the folder back to the time that is still loaded.
    document.querySelector(".take")?.toggleAttribute("inert", slider.value !== slider.defaultValue);
    load();
  });
  slider.addEventListener("pointerdown", () => (held = true));
  for (const name of ["pointerup", "pointercancel"]) {
    addEventListener(name, () => {
      if (!held) return;
      held = false;
      load();
    });
  }

  // The browser's Back button would leave the handle at the time that was chosen next.
  addEventListener("pageshow", () => {
    if (slider.value === slider.defaultValue) return;
    slider.form.reset();
    slider.dispatchEvent(new Event("input"));
  });
}

// complete fetches what was not ready when the page was made. It fills in the timeline, but only announces further deleted
// files, so that nothing moves under the pointer.
async function complete() {
  const address = new URL(location);
  address.searchParams.set("thorough", "1");
  while (document.querySelector("[data-pending]")) {
    const reply = await ask(address, { headers: { Accept: "text/html" } });
    const page = new DOMParser().parseFromString(policy.createHTML(await reply.text()), "text/html");
    const [list, nextList] = [document, page].map((d) => d.querySelector(".choose"));
    const [dock, nextDock] = [document, page].map((d) => d.querySelector(".dock"));
    if (!nextDock) return;

    if (list.matches("[data-pending]")) {
      list.removeAttribute("data-pending");
      list.querySelector(":scope > .more")?.toggleAttribute("hidden", true);
      document.getElementById("found-more").hidden = Number(nextList.dataset.total) <= Number(list.dataset.total);
    }
    if (dock.matches("[data-pending]") && !nextDock.matches("[data-pending]") && !dock.querySelector("[open]")) {
      dock.replaceWith(nextDock);
      nextDock.querySelectorAll("#time").forEach(sliding);
    }
    await new Promise((wake) => setTimeout(wake, 1000));
  }
}

document.querySelectorAll(".choose").forEach(choosing);
document.querySelectorAll("#time").forEach(sliding);
complete().catch(() => {}); // page.js says if coffer does not respond

// Centre the chosen version in its list. scrollIntoView would also scroll the page.
for (const version of document.querySelectorAll(".versions [aria-current]")) {
  const list = version.closest("ul");
  list.scrollTop = version.offsetTop - (list.clientHeight - version.offsetHeight) / 2;
}
