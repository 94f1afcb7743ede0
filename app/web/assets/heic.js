// This worker decodes HEIC photos with libheif, whose script comes before this one. It has no key, no network and no
// access to the page.
//
// The first message is {wasm}, the code of libheif. Each later one is {blob, thumbnail}. The answer is an ImageBitmap,
// "too large" or "broken". After an answer without a picture, the page ends the worker, so errors release no memory.
(() => {
  "use strict";

  const maxSide = 8000;
  const maxPixels = maxSide * maxSide;
  const tooLarge = new Error("too large");

  // These are heif_colorspace_RGB, heif_chroma_interleaved_RGBA and heif_channel_interleaved in libheif's heif.h.
  const colorspaceRGB = 1;
  const chromaRGBA = 11;
  const interleaved = 10;

  let heif;
  let error; // address of a struct heif_error
  let result; // address of the word in which a function returns its result

  self.onmessage = async ({ data }) => {
    if (data.wasm) return load(data.wasm);

    try {
      const pixels = decode(new Uint8Array(await data.blob.arrayBuffer()), data.thumbnail);
      const picture = await createImageBitmap(pixels);
      postMessage(picture, [picture]);
    } catch (why) {
      postMessage(why === tooLarge ? "too large" : "broken");
    }
  };

  function load(wasm) {
    heif = libheif({ wasmBinary: wasm, print() {}, printErr() {} });
    error = heif._malloc(12);
    result = heif._malloc(4);
  }

  const word = (address) => heif.HEAPU32[address >>> 2];

  // call calls a function of libheif that returns a heif_error. It returns the word at result.
  function call(name, ...parameters) {
    heif["_heif_" + name](error, ...parameters);
    if (word(error) !== 0) throw new Error(name);
    return word(result);
  }

  // decode returns the upright picture in a file as ImageData. If thumbnail is set, it prefers the thumbnail.
  function decode(bytes, thumbnail) {
    const file = heif._malloc(bytes.length);
    heif.HEAPU8.set(bytes, file);
    const context = heif._heif_context_alloc();
    call("context_read_from_memory_without_copy", context, file, bytes.length, 0);

    const main = call("context_get_primary_image_handle", context, result);
    let handle = main;
    if (thumbnail && heif._heif_image_handle_get_list_of_thumbnail_IDs(main, result, 1) > 0) {
      handle = call("image_handle_get_thumbnail", main, word(result), result);
    }

    // The header may lie about the size, so libheif gets the limit, too.
    const width = heif._heif_image_handle_get_width(handle);
    const height = heif._heif_image_handle_get_height(handle);
    if (width * height > maxPixels) throw tooLarge;
    heif._heif_context_set_maximum_image_size_limit(context, maxSide);
    const image = call("decode_image", handle, result, colorspaceRGB, chromaRGBA, 0);
    const pixels = pixelsOf(image);

    heif._heif_image_release(image);
    for (const used of new Set([handle, main])) heif._heif_image_handle_release(used);
    heif._heif_context_free(context);
    heif._free(file);
    return pixels;
  }

  // pixelsOf copies a decoded image out of the memory of libheif.
  function pixelsOf(image) {
    const width = heif._heif_image_get_width(image, interleaved);
    const height = heif._heif_image_get_height(image, interleaved);
    const plane = heif._heif_image_get_plane_readonly(image, interleaved, result);
    const stride = word(result);

    const pixels = new ImageData(width, height);
    for (let y = 0; y < height; y++) {
      const row = plane + y * stride;
      pixels.data.set(heif.HEAPU8.subarray(row, row + 4 * width), y * 4 * width);
    }
    return pixels;
  }
})();
