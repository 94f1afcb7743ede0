// The script of the wizard. It runs after page.js, keeps the screen up to date, and helps with the fields.
"use strict";

const screenOf = (page) => page.querySelector("#main [name=id]")?.value;

// sent is set while an answer is on its way. Its reply brings the next screen.
let sent = false;

// sentLife is how many milliseconds the page waits for that reply. The user may have stopped the request.
const sentLife = 60000;

const fields = [...document.querySelectorAll(".entry input")];

addEventListener("submit", (e) => {
  if (sent) return e.preventDefault();

  // Enter in a field moves to the next empty one, so that half an answer is not sent.
  const current = e.submitter?.id === "continue" ? fields.indexOf(document.activeElement) : -1;
  const empty = current >= 0 && fields.slice(current + 1).find((field) => !field.value);
  if (empty) {
    e.preventDefault();
    return empty.focus();
  }

  sent = true;
  document.body.classList.add("sent");
  setTimeout(acceptClicks, sentLife);
});
addEventListener("pageshow", (e) => e.persisted && acceptClicks());

function acceptClicks() {
  sent = false;
  document.body.classList.remove("sent");
}

addEventListener("click", (e) => {
  if (e.detail > 1 && e.target.closest(".paper")) return e.preventDefault();

  // The user comes back from the other tab with the paper, and can type at once.
  if (e.target.closest(".paper") && document.querySelectorAll(".paper").length === 1) fields[0]?.focus();
});

// A typo in a password can cost one of ten tries, so the user can look at it, and is warned about Caps Lock.
const passwords = fields.filter((field) => field.type === "password");
if (passwords.length) {
  const aids = document.getElementById("password-aids");
  const [toggle, capsLock] = aids.children;
  const reveal = (shown) => {
    for (const field of passwords) field.type = shown ? "text" : "password";
    toggle.textContent = shown ? "Hide what I type" : "Show what I type";
  };
  const checkCapsLock = (e) => (capsLock.textContent = e.getModifierState?.("CapsLock") ? "Caps Lock is on." : "");

  aids.hidden = false;
  toggle.addEventListener("mousedown", (e) => e.preventDefault()); // the field keeps the focus
  toggle.addEventListener("click", () => reveal(passwords[0].type === "password"));
  for (const event of ["keydown", "keyup", "mousedown"]) addEventListener(event, checkCapsLock);

  // Browsers may remember what a text field has sent.
  addEventListener("submit", (e) => e.defaultPrevented || reveal(false));
}

// replacePart shows the content of next in part. The focus stays on its button.
function replacePart(part, next) {
  if (part?.querySelector("details[open]")) next.querySelector("details")?.setAttribute("open", "");
  if (!part || part.innerHTML === next.innerHTML) return;

  // A bar that stays in place can glide to its new value.
  const [bar, nextBar] = [part, next].map((e) => e.querySelector(":scope > progress[max]"));
  if (bar && nextBar) return Object.assign(bar, { max: nextBar.max, value: nextBar.value });

  const focused = part.contains(document.activeElement) && document.activeElement;
  part.replaceChildren(...next.childNodes);
  if (!focused) return;
  const same = [...part.querySelectorAll("button, summary")].find((button) => button.value === focused.value);
  if (same) same.focus({ preventScroll: true });
  else focusStart();
}

// The event stream of page.js calls this function.
update = async () => {
  const reply = await ask(`${root}/flow/live`);
  const page = new DOMParser().parseFromString(policy.createHTML(await reply.text()), "text/html");
  if (ended || sent) return;

  if (screenOf(page) !== screenOf(document)) {
    sent = true;
    return location.replace(`${root}/flow`);
  }
  for (const next of page.querySelectorAll("[data-live]")) replacePart(document.getElementById(next.id), next);
};

// Pasted lines of a key fill one field each.
addEventListener("paste", (e) => {
  const codes = fields.filter((field) => field.matches(".code"));
  if (!codes.includes(e.target)) return;

  const rest = codes.slice(codes.indexOf(e.target));
  const text = e.clipboardData.getData("text").trim();
  let lines = text.split(/\s*[\r\n]\s*/);

  // The QR code has a label, and then the four lines of 16 characters without a break.
  const characters = text.replace(/^.*:/, "").replace(/[\s-]/g, "");
  if (lines.length === 1 && characters.length === 4 * 16) lines = characters.match(/.{16}/g);
  if (lines.length < 2 || lines.length > rest.length) return;

  e.preventDefault();
  lines.forEach((line, i) => (rest[i].value = line));
  rest[lines.length - 1].focus();
});

// A photo without a thumbnail keeps its icon.
for (const image of document.querySelectorAll(".loss img")) image.decode().catch(() => (image.hidden = true));

// The process has just sent this page, so the click is not held in a hidden tab.
const skipped = document.querySelector("[data-skip]");
if (skipped) skipped.form.requestSubmit();
