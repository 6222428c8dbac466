// Keeps a page that changes by itself from losing a tap, or from giving a tap another meaning.

import { scheduleRender } from "./render.js";

/** Two taps count as a double tap within this time and this distance. */
const DOUBLE_TAP_MS = 600;
const DOUBLE_TAP_PX = 30;

/** The controls that change something. */
const ACTING = "[data-acts], [role=switch], .action, .stepper button";

/** @type {EventTarget | null} The element on which a pointer or a key is down. */
let pressed = null;

/** @type {{ event: MouseEvent, action: string } | null} */
let lastTap = null;

/**
 * Tells whether the user is pressing or dragging a part of this element. Replacing the element
 * would cancel that gesture.
 * @param {Element} element
 */
export function isPressed(element) {
  return pressed instanceof Node && element.contains(pressed);
}

/** @param {Event} event */
function press({ target }) {
  pressed = target;
}

function release() {
  pressed = null;
  scheduleRender();
}

/**
 * Returns a name for what a tap would do, or "" if the tap is harmless.
 * @param {MouseEvent} event
 */
function describeAction({ target }) {
  if (target instanceof HTMLDialogElement) return "close the dialog";

  const control = target instanceof Element && target.closest(ACTING);
  if (!control) return "";

  const dialogTitle = control.closest("dialog")?.getAttribute("aria-label");
  return `${dialogTitle} ${control.getAttribute("aria-label") ?? control.textContent}`;
}

/**
 * The first tap may replace Drain with Undrain, or open a question below the finger. So the second
 * tap acts only if it hits the same control, as it does on a stepper.
 * @param {MouseEvent} event
 */
function guardDoubleTap(event) {
  const isFromPointer = event.detail > 0;
  if (!isFromPointer) return;

  const action = describeAction(event);
  if (action && lastTap && action !== lastTap.action && isRepeat(lastTap.event, event)) {
    event.preventDefault();
    event.stopPropagation();
    return;
  }
  lastTap = { event, action };
}

/**
 * @param {MouseEvent} first
 * @param {MouseEvent} second
 */
function isRepeat(first, second) {
  const distancePx = Math.hypot(second.clientX - first.clientX, second.clientY - first.clientY);
  return second.timeStamp - first.timeStamp < DOUBLE_TAP_MS && distancePx < DOUBLE_TAP_PX;
}

for (const name of ["pointerdown", "keydown"]) window.addEventListener(name, press);
for (const name of ["pointerup", "pointercancel", "keyup", "contextmenu", "blur"]) {
  window.addEventListener(name, release);
}
window.addEventListener("click", guardDoubleTap, { capture: true });
