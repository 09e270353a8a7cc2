// Makes a click act on the button at which the operator has aimed, or on nothing.
//
// Lists are live. When a colleague answers one row, the rows below it move up, and another task's Approve takes the
// place of the one under the pointer. Two rules keep a click from reaching that button:
//
// - A pointer that rests stays aimed at the button that it came to, however long it rests.
// - A pointer or a finger that is still on its way has no such button. So a button that has just taken the place of
//   another takes no click until the operator has had the time to see it.
//
// The keyboard needs neither rule, since the focus moves with its button. `action` never reuses a button for another
// subject, so a button's element says what a click on it does.

const ACTION = "button[data-action]";
const NOTICE_MS = 1_000;
/** A hand that clicks may shift the pointer this far, which is no new aim. */
const TREMOR_PX = 4;

/** The last position of the mouse as {x, y}, or null. */
let pointer = null;
/** {button, place, hasActed}, where `place` is the button's box at the time of aiming. Null without an aim. */
let aim = null;
/** The buttons that have just taken the place of another, each with the timer that ends this. */
const newcomers = new Map();

export function watchPointer() {
  for (const type of ["pointermove", "pointerdown"]) addEventListener(type, onPointer);
  addEventListener("wheel", forgetAim, { passive: true }); // an operator who scrolls moves the rows on purpose
}

export function forgetAim() {
  aim = null;
}

function onPointer({ pointerType, clientX, clientY }) {
  pointer = pointerType === "touch" ? null : { x: clientX, y: clientY }; // a finger does not rest
  if (!pointer || (aim && !isNear(pointer, aim.place))) forgetAim();
  aim ??= aimAt(buttonUnderPointer());
}

function buttonUnderPointer() {
  return pointer && document.elementFromPoint(pointer.x, pointer.y)?.closest(ACTION);
}

function aimAt(button) {
  return button ? { button, place: button.getBoundingClientRect(), hasActed: false } : null;
}

/** Calls `draw`, and notes what it does to the places of the buttons. */
export function drawWithAim(draw) {
  // After an action, the operator may leave the pointer where it is, and read the row that has moved up.
  const under = buttonUnderPointer();
  if (!aim || (aim.hasActed && under !== aim.button)) aim = aimAt(under);

  const before = places();
  draw();
  for (const [button, place] of places()) {
    const hasMoved = !before.has(button) || !isSamePlace(before.get(button), place);
    const coversAnother = () => [...before].some(([other, oldPlace]) => other !== button && overlap(oldPlace, place));
    if (hasMoved && coversAnother()) addNewcomer(button);
    if (newcomers.has(button)) button.setAttribute("aria-disabled", "true"); // each drawing removes the attribute
  }
}

function places() {
  return new Map([...document.querySelectorAll(ACTION)].map((button) => [button, button.getBoundingClientRect()]));
}

function addNewcomer(button) {
  function release() {
    newcomers.delete(button);
    button.removeAttribute("aria-disabled");
  }
  clearTimeout(newcomers.get(button));
  newcomers.set(button, setTimeout(release, NOTICE_MS));
}

/** Whether this click on an action's button was meant for it. After a miss, the operator may click it on purpose. */
export function takeClick({ currentTarget: button, detail }) {
  const isByKeyboard = detail === 0;
  if (isByKeyboard) return true;
  const isMeant = !newcomers.has(button) && (!aim || aim.hasActed || aim.button === button);
  aim = aimAt(button);
  return isMeant;
}

/** Call it when a button's action has succeeded. The operator then expects its row to go. */
export function noteActed(button) {
  if (aim?.button === button) aim.hasActed = true;
}

function isNear({ x, y }, { left, right, top, bottom }) {
  return x >= left - TREMOR_PX && x <= right + TREMOR_PX && y >= top - TREMOR_PX && y <= bottom + TREMOR_PX;
}

function isSamePlace(one, other) {
  return Math.abs(one.left - other.left) < 1 && Math.abs(one.top - other.top) < 1;
}

function overlap(one, other) {
  return one.left < other.right && other.left < one.right && one.top < other.bottom && other.top < one.bottom;
}
