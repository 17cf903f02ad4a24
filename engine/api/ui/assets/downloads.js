// Remembers which version of a key a loaded file may be an edit of.
//
// A file does not say which download it comes from. So it counts as an edit of the oldest one, until a file is saved.
// From then on, only that file counts as an edit of the saved version.

import { recall, remember } from "./login.js";
import { datacenter } from "./routes.js";

/** Stands for the modify index of a version that is older than the known ones. No key has it. */
const OLDER = "18446744073709551615";

export class Downloads {
  /** The name under which a modify index is remembered, with the name of a saved file after a slash. */
  #item;

  /** @param {string} key */
  constructor(key) {
    this.#item = `download ${datacenter()} ${key}`;
  }

  #recall() {
    return recall(this.#item)?.split("/") ?? [];
  }

  /** @param {string} index of the version that is downloaded */
  noteDownload(index) {
    const [oldest = index] = this.#recall();
    if (oldest === index) remember(this.#item, index);
  }

  /**
   * @param {string} file
   * @param {string} index of the version that it has become
   */
  noteSave(file, index) {
    if (this.#recall().length > 0) remember(this.#item, `${index}/${file}`);
  }

  /**
   * The modify index of the version that a file is an edit of; `undefined` if none was downloaded.
   * @param {string} file
   */
  originOf(file) {
    const [index, saved = file] = this.#recall();
    return saved === file ? index : OLDER;
  }
}
