// media shows photos and videos, in the web UI and in recover.html. Only the browser decodes.
//
// A page describes a file with an object:
//
//   name, size
//   film                      true for a video
//   read(from, to, signal)    returns a promise of a Blob with verified bytes
//   preview(signal)           optional; returns a promise of a Blob to show in place of the file, as for a RAW photo
//   url                       optional; the address from which the browser can stream a video
//
// The page also defines startHEIC(). It returns a promise of a Worker that runs heic.js and has got its code, or of
// null if coffer was built without libheif.
"use strict";

const media = (() => {
  const tileSide = 320;
  const largeSide = 2400;
  const maxPixels = 128e6;
  const maxPhotoBytes = 128e6;
  const maxFilmBytes = 1e9; // without a url, the browser must hold the whole video
  const patience = 30e3; // milliseconds for one HEIC photo, or for the first frame of a video

  // A Refusal says why a file is not shown, although it can be read.
  class Refusal extends Error {}
  const reasons = {
    unknown: "This browser cannot show this photo.",
    noLibheif: "This copy of coffer cannot show HEIC photos.",
    broken: "This photo may be damaged.",
    tooLarge: "This photo is too large to show here.",
    slow: "This photo takes too long to show here.",
    film: "This browser cannot play this video.",
    longFilm: "This video is too large to play here.",
  };

  // Each byte becomes one character, so an index in the text is an offset in the Blob.
  const textOf = async (blob) => new TextDecoder("latin1").decode(await blob.arrayBuffer());

  // Photos.

  async function readPhoto(file, signal) {
    if (file.preview) return file.preview(signal);
    if (file.size > maxPhotoBytes) throw new Refusal(reasons.tooLarge);
    return file.read(0, file.size, signal);
  }

  // imageOf returns an img element, or null if the browser does not know the format. The browser decodes an img only
  // when it paints it, so a small file that claims billions of pixels costs nothing here.
  async function imageOf(blob) {
    const image = new Image();
    const loaded = await new Promise((resolve) => {
      image.onload = () => resolve(true);
      image.onerror = () => resolve(false);
      image.src = URL.createObjectURL(blob);
    });
    URL.revokeObjectURL(image.src);

    if (image.naturalWidth * image.naturalHeight > maxPixels) throw new Refusal(reasons.tooLarge);
    return loaded ? image : null;
  }

  // canvasOf returns a canvas with at most side pixels on each side. It halves the picture in steps, because one step
  // would leave jagged lines.
  function canvasOf(picture, side) {
    const width = picture.videoWidth ?? picture.width;
    const height = picture.videoHeight ?? picture.height;
    const scale = Math.max(0.5, Math.min(1, side / Math.max(width, height)));

    const canvas = document.createElement("canvas");
    canvas.width = Math.max(1, Math.round(width * scale));
    canvas.height = Math.max(1, Math.round(height * scale));
    canvas.getContext("2d").drawImage(picture, 0, 0, canvas.width, canvas.height);
    release(picture);
    return Math.max(canvas.width, canvas.height) > side ? canvasOf(canvas, side) : canvas;
  }

  // release frees the memory of a picture at once, and stops a video.
  function release(picture) {
    if (picture instanceof ImageBitmap) {
      picture.close();
    } else if (picture instanceof HTMLCanvasElement) {
      picture.width = 0;
    } else if (picture instanceof HTMLVideoElement) {
      URL.revokeObjectURL(picture.src);
      picture.removeAttribute("src");
      picture.load();
    }
  }

  // HEIC photos.

  let worker = null;
  let decoding = Promise.resolve(); // ends when the worker has done all earlier photos

  // heic returns an ImageBitmap of a photo that the browser has refused.
  async function heic(blob, thumbnail, signal) {
    const isHEIC = /^....ftyp.*(hei[cxms]|hev[cx])/s.test(await textOf(blob.slice(0, 64)));
    if (!isHEIC) throw new Refusal(reasons.unknown);

    const picture = decoding.then(() => {
      signal?.throwIfAborted();
      return askWorker({ blob, thumbnail });
    });
    decoding = picture.catch(() => {});
    return picture;
  }

  // askWorker decodes one photo. After a failure, the next photo gets a new worker.
  async function askWorker(question) {
    worker ??= await startHEIC();
    if (!worker) throw new Refusal(reasons.noLibheif);

    let timer;
    const answer = await new Promise((resolve) => {
      worker.onmessage = (event) => resolve(event.data);
      worker.onerror = () => resolve("broken");
      timer = setTimeout(resolve, patience, "slow");
      worker.postMessage(question);
    });
    clearTimeout(timer);
    if (answer instanceof ImageBitmap) return answer;

    worker.terminate();
    worker = null;
    if (answer === "too large") throw new Refusal(reasons.tooLarge);
    throw new Refusal(answer === "slow" ? reasons.slow : reasons.broken);
  }

  // Films.

  // filmURL returns the address of a video that consists of Blobs. Its type is fixed, so it can never be a page.
  function filmURL(file, parts) {
    const type = /\.(webm|mkv)$/i.test(file.name) ? "video/webm" : "video/mp4";
    return URL.createObjectURL(new Blob(parts, { type }));
  }

  // ends returns the parts of a video whose middle is replaced by zeros. This is enough for its first frame.
  async function ends(file, signal) {
    const length = 4 << 20;
    if (file.size <= 2 * length) return [await file.read(0, file.size, signal)];

    const first = await file.read(0, length, signal);
    const last = await file.read(file.size - length, file.size, signal);
    const gap = file.size - 2 * length;
    const zeros = new Blob([new Uint8Array(length)]);
    return [first, ...Array(Math.floor(gap / length)).fill(zeros), zeros.slice(0, gap % length), last];
  }

  // videoOf returns a video element that shows its first frame.
  async function videoOf(url) {
    const video = document.createElement("video");
    let timer;
    const loaded = await new Promise((resolve) => {
      // A browser may fire "loadeddata" before it can draw the picture, but not "seeked".
      video.onloadedmetadata = () => (video.currentTime = 0.001);
      video.onseeked = () => resolve(true);
      video.onerror = () => resolve(false);
      timer = setTimeout(resolve, patience, false);
      video.preload = "auto";
      video.src = url;
    });
    clearTimeout(timer);

    // Without the codec, Chromium plays only the sound, and reports no error.
    if (loaded && video.videoWidth > 0) return video;
    release(video);
    throw new Refusal(reasons.film);
  }

  // Tiles and large views.

  // tile returns a small canvas of a photo, or of the first frame of a video.
  async function tile(file, signal) {
    if (file.film) return canvasOf(await videoOf(filmURL(file, await ends(file, signal))), tileSide);

    const blob = await readPhoto(file, signal);
    if (!(await imageOf(blob))) return canvasOf(await heic(blob, true, signal), tileSide);

    const picture = await createImageBitmap(blob).catch(() => Promise.reject(new Refusal(reasons.broken)));
    return canvasOf(picture, tileSide);
  }

  // large returns an element that shows a photo or plays a video. Pass it to release when it is no longer shown.
  async function large(file, signal) {
    if (!file.film) {
      const blob = await readPhoto(file, signal);
      return (await imageOf(blob)) ?? canvasOf(await heic(blob, false, signal), largeSide);
    }

    if (!file.url && file.size > maxFilmBytes) throw new Refusal(reasons.longFilm);
    const video = await videoOf(file.url ?? filmURL(file, [await file.read(0, file.size, signal)]));
    video.controls = true;
    return video;
  }

  // A Grid gives a canvas to each element that is near the window, from the top downwards. It removes the canvas when
  // the element is scrolled away. A file that cannot be shown gets a reason instead, in an element of the class "why".
  class Grid {
    #tiles = new Map(); // the state of each element
    #waiting = new Set();
    #free;
    #watcher = new IntersectionObserver((changes) => this.#moved(changes), { rootMargin: "50% 0px" });

    // parallel is the number of files that are read at the same time.
    constructor(parallel) {
      this.#free = parallel;
    }

    // add watches element. The canvas or the reason becomes a child of holder.
    add(element, file, holder = element) {
      this.#tiles.set(element, { file, holder, order: this.#tiles.size });
      this.#watcher.observe(element);
    }

    // clear forgets all elements.
    clear() {
      this.#watcher.disconnect();
      for (const state of this.#tiles.values()) this.#drop(state);
      this.#tiles.clear();
    }

    #moved(changes) {
      for (const { target, isIntersecting } of changes) {
        const state = this.#tiles.get(target);
        if (!state) continue;

        if (!isIntersecting) this.#drop(state);
        else if (!state.work) this.#waiting.add(state);
      }
      this.#next();
    }

    #drop(state) {
      this.#waiting.delete(state);
      if (state.refused) return;

      state.work?.abort();
      state.work = null;
      state.shown?.remove();
      release(state.shown);
      state.shown = null;
    }

    #next() {
      while (this.#free > 0 && this.#waiting.size > 0) {
        const first = [...this.#waiting].reduce((a, b) => (a.order < b.order ? a : b));
        this.#waiting.delete(first);
        this.#free--;
        this.#draw(first).finally(() => {
          this.#free++;
          this.#next();
        });
      }
    }

    async #draw(state) {
      state.work = new AbortController();
      const signal = state.work.signal;
      let shown;
      let refused = false;
      try {
        shown = await tile(state.file, signal);
      } catch (why) {
        refused = why instanceof Refusal;
        shown = document.createElement("small");
        shown.className = "why";
        shown.textContent = refused ? why.message : "This file cannot be read.";
      }
      if (signal.aborted) return release(shown);

      // A refusal stays, because another attempt could block the worker again.
      state.refused = refused;
      state.shown = shown;
      state.holder.append(shown);
    }
  }

  // Dates. All times are milliseconds since 1970.

  const day = 24 * 3600e3;

  // localTime returns the time of six numbers, from the year to the second, or undefined if there is no such time.
  function localTime([year, month, date, hour, minute, second]) {
    const time = new Date(year, month - 1, date, hour, minute, second);
    const exists = time.getMonth() === month - 1 && time.getDate() === date;
    return exists && time.getTime() < Date.now() + day ? time.getTime() : undefined;
  }

  // timeInName returns the time in a name such as IMG-20191006-WA0001.jpg, PXL_20191006_141503123.jpg or
  // "2019-10-06 14.15.03.jpg", or undefined.
  function timeInName(name) {
    const date = /(?:^|\D)(?<year>(?:19|20)\d\d)(?<mark>[-_.]?)(?<month>\d\d)\k<mark>(?<date>\d\d)/.source;
    const clock = /(?:[-_ T]| at )?(?<hour>[01]\d|2[0-3])[-_.]?(?<minute>[0-5]\d)[-_.]?(?<second>[0-5]\d)/.source;
    const found = name.match(`${date}(?:${clock}|(?!\\d))`)?.groups;
    if (!found) return undefined;

    const { hour = 12, minute = 0, second = 0 } = found;
    return localTime([found.year, found.month, found.date, hour, minute, second].map(Number));
  }

  // exifTimes returns all times in the form of EXIF, such as "2019:10:06 14:15:03".
  async function exifTimes(blob) {
    const all = (await textOf(blob)).matchAll(/(\d{4}):(\d\d):(\d\d) (\d\d):(\d\d):(\d\d)\0/g);
    return [...all].map((found) => localTime(found.slice(1).map(Number)));
  }

  // filmTimes returns the creation time in the box "mvhd" of an MP4 or MOV file (ISO/IEC 14496-12, section 8.2.2).
  async function filmTimes(blob) {
    const at = (await textOf(blob)).search(/mvhd[\0\x01]\0\0\0.{8}/s);
    if (at < 0) return [];

    // The time counts seconds since 1904. Version 1 of the box has 64 bits for it.
    const box = new DataView(await blob.slice(at, at + 16).arrayBuffer());
    const seconds = box.getUint8(4) === 1 ? Number(box.getBigUint64(8)) : box.getUint32(8);
    return [Date.UTC(1904, 0) + 1000 * seconds];
  }

  // taken returns the time at which a photo or video was taken, or undefined if neither its name nor its ends say so.
  // It throws if the file cannot be read.
  async function taken(file) {
    const named = timeInName(file.name);
    if (named !== undefined) return named;

    // A camera without a clock writes zero, which is 1904 or 1970.
    const plausible = (time) => time > Date.UTC(1971, 0) && time < Date.now() + day;
    const length = 256 << 10;
    for (const from of new Set([0, Math.max(0, file.size - length)])) {
      const blob = await file.read(from, Math.min(file.size, from + length));
      const times = (await (file.film ? filmTimes(blob) : exifTimes(blob))).filter(plausible);
      if (times.length > 0) return times.reduce((a, b) => Math.min(a, b));
    }
    return undefined;
  }

  return { Grid, Refusal, large, release, taken, timeInName };
})();
