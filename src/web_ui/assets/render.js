// Decides when the page is drawn. Whatever changes the model calls `scheduleRender`, which draws
// the current section and every open dialog.

let draw = () => {};
let isScheduled = false;

/** @param {() => void} drawPage */
export function onRender(drawPage) {
  draw = drawPage;
}

/** Batches all changes within one animation frame. */
export function scheduleRender() {
  if (isScheduled) return;

  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    draw();
  });
}

/** A hidden tab gets no animation frames, and a tap can come before the next frame. */
export function renderNow() {
  draw();
}
