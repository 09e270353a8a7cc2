// The main loop: sign in, fetch the data of the current route, draw it, and repeat.

import { cellTabs } from "./components/cells.js";
import { releaseFilters } from "./components/filters.js";
import { focusPage, onKeyDown } from "./components/keyboard.js";
import { shell } from "./components/shell.js";
import { signInPage } from "./components/sign-in.js";
import { card, empty } from "./components/widgets.js";
import { drawWithAim, forgetAim, watchPointer } from "./lib/aim.js";
import { ApiError, cell, get, token } from "./lib/api.js";
import { app } from "./lib/app.js";
import { h, render } from "./lib/dom.js";
import { capitalize, setClock } from "./lib/format.js";
import { startPolling } from "./lib/poller.js";
import { currentRoute } from "./lib/router.js";
import { SECTIONS } from "./lib/sections.js";
import { applyTheme } from "./lib/theme.js";
import { pageOf } from "./pages/index.js";

/** The page on the screen: {hash, route, data, error}. */
let shown = null;
/** While a token is needed: {problem}. */
let signIn = null;
let latestRefresh = null;
let loadingCells = null;

async function refresh({ isRequested = false } = {}) {
  if (signIn) return false;
  const mine = Symbol();
  latestRefresh = mine;
  const hash = location.hash;
  try {
    app.identity ??= await identify();
    const isFirst = app.status === null;
    if (cell.hasOthers) loadingCells ??= loadCells().finally(() => (loadingCells = null));
    if (isFirst) await loadingCells; // only then, or a silent cell would slow every page down
    if (isFirst) await loadOverall(mine); // pages may read it while they load
    const keeps = !isRequested && shown?.hash === hash && !shown.error && pageOf(shown.route).isStatic;
    const [page] = await Promise.all([keeps ? shown : loadPage(hash, { isRequested }), isFirst || loadOverall(mine)]);
    if (latestRefresh !== mine) return false;
    app.outage = null;
    show(page);
    return true;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (latestRefresh !== mine) return false;
    if (error.status === 401) return requireToken(token.get() && capitalize(error.message));
    if (error.status === 403 && token.get()) return requireToken(capitalize(error.message));
    app.outage = capitalize(error.message);
    draw();
    return false;
  }
}

async function identify() {
  if (!token.get()) {
    // Tells whether a token is needed without a refused request: only an authorized caller gets the warnings.
    const readiness = await get("readyz").catch(() => null);
    if (readiness && !("degraded" in readiness)) throw new ApiError(401, "a token is needed");
  }
  return get("whoami");
}

async function loadOverall(mine) {
  const [status, activity] = await Promise.all([get("status"), get("activity")]);
  if (latestRefresh !== mine && app.status !== null) return;
  Object.assign(app, { status, activity });
  setClock(activity.now_unix_s);
}

async function loadCells() {
  const answer = await get("cells").catch(() => null); // the other requests report an outage
  cell.name ||= answer?.cell;
  app.cells = answer?.cells ?? app.cells;
}

/** A refusal that concerns only this page becomes its content. */
async function loadPage(hash, options) {
  const route = currentRoute();
  try {
    return { hash, route, data: await pageOf(route).load(route, options) };
  } catch (error) {
    if (!(error instanceof ApiError) || [0, 401, 403].includes(error.status)) throw error;
    return { hash, route, error };
  }
}

function show(page) {
  const { route } = page;
  const previous = shown?.route;
  const isOtherAddress = shown?.hash !== page.hash;
  shown = page;
  draw();
  if (isOtherAddress) forgetAim(); // the operator has asked for other rows
  const isOtherPage = previous && (previous.page !== route.page || previous.id !== route.id);
  const isOtherPart = previous && ["cursor", "after"].some((name) => previous.params[name] !== route.params[name]);
  if (isOtherPage || isOtherPart) scrollTo(0, 0);
  if (isOtherPage) focusPage();
}

function requireToken(problem) {
  token.set(null);
  latestRefresh = null;
  shown = null;
  signIn = { problem };
  Object.assign(app, { identity: null, outage: null });
  document.querySelector("dialog")?.close();
  draw();
  return false;
}

function onToken(text) {
  token.set(text);
  signIn = null;
  app.reload();
}

function onSignOut() {
  token.set(null);
  location.reload(); // which also drops all that was fetched
}

function draw() {
  const root = document.getElementById("app");
  if (signIn) {
    document.title = "Sign in · Actonce";
    render(root, signInPage({ ...signIn, onToken }));
  } else if (shown) {
    const { route } = shown;
    const section = SECTIONS.find((one) => one.page === route.page);
    document.title = `${route.id || section?.title || "Not found"} · ${app.status.agent} · Actonce`;
    const isLoading = shown.hash !== location.hash && !app.outage;
    drawWithAim(() => render(root, shell({ route, content: content(), isLoading, onSignOut })));
  } else if (app.outage) {
    const notice = empty("warning", "No connection", `${app.outage} Trying again…`, cellTabs());
    render(root, h("main", { class: "gate" }, notice));
  }
}

function content() {
  const { route, data, error } = shown;
  const page = pageOf(route);
  const title = error?.status === 404 ? "Not found" : "This page cannot be shown";
  const body = error ? card(null, {}, empty("warning", title, capitalize(error.message))) : page.view(data, route);
  return page.frame ? page.frame(route, body, data) : body;
}

applyTheme();
const poll = startPolling(refresh);
app.redraw = draw;
app.reload = () => poll({ isRequested: true });
addEventListener("keydown", onKeyDown);
watchPointer();
addEventListener("hashchange", (event) => {
  releaseFilters(event);
  document.querySelector("main")?.setAttribute("aria-busy", "true");
  app.reload();
});
