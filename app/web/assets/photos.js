// This script connects the views to media.js. It uses ask, policy and root of page.js.
"use strict";

// bytesFrom returns an answer of the service as a Blob. The Blob has a fixed type, so it can never be a page.
async function bytesFrom(address, options) {
  const reply = await ask(address, options);
  if (!reply.ok) throw new Error("the service responded with status " + reply.status);
  return (await reply.blob()).slice(0, undefined, "application/octet-stream");
}

// startHEIC is for media.js. The script of the worker comes with its own policy, which forbids the network.
async function startHEIC() {
  // This answer also proves that the process still has the port, so the script comes from it.
  const wasm = await (await bytesFrom(`${root}/files/libheif`)).arrayBuffer();
  if (wasm.byteLength === 0) return null;

  const worker = new Worker(policy.createScriptURL(`${root}/files/heic.js`));
  worker.postMessage({ wasm }, [wasm]);
  return worker;
}

// fileOf returns the file for media.js that the attributes of an element describe.
function fileOf(element) {
  const { url, name, size, kind } = element.dataset;
  const file = { url, name, size: Number(size), film: kind === "film" };
  file.read = async (from, to, signal) => {
    if (from === to) return new Blob();
    return bytesFrom(url, { signal, headers: { Range: `bytes=${from}-${to - 1}` } });
  };
  if (kind === "raw") file.preview = (signal) => bytesFrom(url + "&part=preview", { signal });
  return file;
}

// sharpen covers the thumbnails of the camera with sharp pictures. It leaves some connections free.
function sharpen() {
  const grid = new media.Grid(3);
  for (const frame of document.querySelectorAll(".tiles [data-url]")) grid.add(frame.closest("li"), fileOf(frame), frame);
}

// showLarge shows the photo or video of a stage, or the reason why it cannot.
async function showLarge(stage) {
  const file = fileOf(stage);
  try {
    const picture = await media.large(file);
    picture.setAttribute("aria-label", file.name);
    stage.replaceChildren(picture);
  } catch (why) {
    const refused = why instanceof media.Refusal;
    const instead = stage.nextElementSibling;
    instead.querySelector("p").textContent = refused ?
      why.message + " Download it and open the saved file." :
      "This version cannot be read. Try another version.";
    instead.hidden = false;
    stage.hidden = true;
  }
}

// showDate replaces the time of the file below a stage by the date of the photo, if it has one.
async function showDate(stage) {
  const line = document.querySelector(".taken");

  // The stage reports a file that cannot be read.
  const taken = await media.taken(fileOf(stage)).catch(() => undefined);
  if (taken === undefined) return;

  const day = new Date(taken).toLocaleDateString("en-GB", { day: "numeric", month: "long", year: "numeric" });
  line.textContent = "Taken on " + day;
}

// showPDF replaces a placeholder with the browser's PDF viewer, which isolates the document from this origin. The fixed
// type keeps a hostile file from being treated as HTML, and the blob URL hides the session's secret path from it.
async function showPDF(placeholder) {
  const message = placeholder.querySelector("p");
  message.textContent = "One moment…";
  try {
    const pdf = new Blob([await bytesFrom(placeholder.dataset.pdf)], { type: "application/pdf" });
    const frame = document.createElement("iframe");
    frame.title = "Preview";
    frame.src = URL.createObjectURL(pdf) + "#toolbar=0&navpanes=0&view=FitH";
    placeholder.replaceWith(frame);
  } catch {
    message.textContent = "This version cannot be read. Try another version.";
  }
}

// Without a viewer, the frame would start a download.
if (navigator.pdfViewerEnabled) document.querySelectorAll("[data-pdf]").forEach(showPDF);

// A file without a thumbnail shows its icon until the sharp picture arrives.
addEventListener("error", (e) => e.target.matches?.(":is(.tiles, .found) img") && (e.target.hidden = true), true);
for (const image of document.querySelectorAll(":is(.tiles, .found) img")) {
  if (image.complete && !image.naturalWidth && image.currentSrc) image.hidden = true;
}

// The thumbnails come first, because they are quick.
addEventListener("load", sharpen);

for (const stage of document.querySelectorAll(".stage")) {
  showLarge(stage);
  showDate(stage);

  // The arrow keys of a video must not open the next file.
  stage.addEventListener("keydown", (e) => e.key.startsWith("Arrow") && e.stopPropagation());
}
