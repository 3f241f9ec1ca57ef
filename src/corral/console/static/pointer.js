// @ts-check
// A click is lost if its element is replaced between press and release, so new data waits for the release.

/** A longer press is no click, but a drag. */
const CLICK_MAX_MS = 1000;

/** @type {Promise<unknown> | null} */
let press = null;
let release = () => {};

addEventListener(
  "pointerdown",
  () => {
    const current = new Promise((resolve) => {
      // The click event follows the release in the same task.
      release = () => void setTimeout(resolve);
      setTimeout(resolve, CLICK_MAX_MS);
    }).then(() => {
      if (press === current) press = null;
    });
    press = current;
  },
  true,
);
for (const name of ["pointerup", "pointercancel"]) addEventListener(name, () => release(), true);

/** Resolves when no click is under way. */
export async function betweenClicks() {
  while (press) await press;
}
