// Long lists, one page at a time.

import { read } from "./data.js";
import { countOf } from "./format.js";
import { redraw } from "./page.js";
import { actions, button } from "./widgets.js";

const ROWS = 200;

/** A position in a list whose pages each name the cursor of the next. */
export class Pager {
  #cursors = [];

  get cursor() {
    return this.#cursors.at(-1) ?? null;
  }

  buttons(next) {
    const go = (cursors) => (event) => {
      this.#cursors = cursors;
      focusTable(event);
      redraw();
    };
    return actions(
      this.#cursors.length > 0 && button("Previous page", go(this.#cursors.slice(0, -1))),
      next !== null && button("Next page", go([...this.#cursors, next])),
    );
  }

  /** Return the current page of a list that is already loaded, and its buttons. */
  slice(items) {
    const end = this.cursor + ROWS;
    return [items.slice(end - ROWS, end), this.buttons(end < items.length ? end : null)];
  }
}

/** Continue at the top of the table, because the pressed button may disappear. */
function focusTable({ currentTarget }) {
  const section = currentTarget.closest("section");
  section.querySelector(".scroll")?.focus({ preventScroll: true });
  section.scrollIntoView();
}

/** Return a reader of jobs, newest first. Their values are live, but new rows wait until the user asks. */
export function steadyJobs(method, idOf) {
  let pager = new Pager();
  let top = null;
  function showNew(event) {
    [pager, top] = [new Pager(), null];
    focusTable(event);
    redraw();
  }
  return async () => {
    const before = pager.cursor ?? (top && top + 1);
    const [{ jobs, next }, newest] = await Promise.all([read(method, before), read(method, null, 1)]);
    if (before === null && jobs.length) top = idOf(jobs[0]);
    const added = top && newest.jobs.length ? idOf(newest.jobs[0]) - top : 0;
    const offer = actions(added > 0 && button(`Show ${countOf(added, "new job")}`, showNew));
    return { jobs, offer, buttons: pager.buttons(next) };
  };
}
