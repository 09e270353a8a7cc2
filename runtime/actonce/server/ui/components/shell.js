// The frame around every page: navigation, the state of the connection, and the control commands in force.

import { app, refusal } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { capitalize, shortNumber, sum } from "../lib/format.js";
import { href } from "../lib/router.js";
import { SECTIONS } from "../lib/sections.js";
import { attentionCounts } from "../lib/states.js";
import { toggleTheme } from "../lib/theme.js";
import { cellTabs, otherCells } from "./cells.js";
import { controlBanners } from "./controls.js";
import { icon } from "./icons.js";
import { showShortcuts } from "./keyboard.js";
import { callout, prose, replica, time } from "./widgets.js";

export function shell({ route, content, isLoading, onSignOut }) {
  const skip = () => document.querySelector("main").focus();
  const isOfCell = !route.id && SECTIONS.some((one) => one.page === route.page && one.ofCell);
  const tabs = (isOfCell || app.outage) && cellTabs();
  return h(
    "div",
    { class: "shell", key: "shell" },
    h("button", { class: "skip", onclick: skip }, "Skip to content"),
    h("aside", { class: "sidebar" }, brand(), navigation(route), footer(onSignOut)),
    h(
      "main",
      { tabindex: -1, "aria-busy": String(isLoading) },
      h("div", { class: "banners", role: "alert" }, outageBanner(), majorityBanner(), controlBanners()),
      h("div", { class: app.outage ? "page stale" : "page", key: `${route.page}/${route.id}` }, tabs, content),
    ),
  );
}

function brand() {
  return h(
    "a",
    { class: "brand", href: href("overview") },
    h("img", { src: "icon.svg", alt: "", width: 30, height: 30 }),
    h("span", null, h("strong", null, app.status.agent), h("small", null, "Actonce")),
  );
}

function navigation(route) {
  const total = attentionCounts(app).total + sum(otherCells().map((row) => row.attention ?? 0));
  return h(
    "nav",
    { "aria-label": "Sections" },
    SECTIONS.map(({ page, title }) =>
      h(
        "a",
        { href: href(page), title, "aria-current": page === route.page && "page" },
        icon(page),
        h("span", { class: "label" }, title),
        page === "attention" && total > 0 && h("span", { class: "count" }, shortNumber(total)),
      ),
    ),
  );
}

function footer(onSignOut) {
  const tool = (name, label, onclick) =>
    h("button", { class: `quiet ${name}`, title: label, "aria-label": label, onclick }, icon(name));
  const isReadOnly = !app.outage && refusal("submit") !== null && refusal("admin") !== null;
  return h(
    "footer",
    null,
    h(
      "div",
      { class: `connection ${app.outage ? "bad" : "good"}` },
      h("span", { class: "dot" }),
      app.outage ? h("span", null, "Disconnected") : [h("span", null, "Replica "), replica(app.status.replica)],
      isReadOnly && h("small", null, "read only"),
    ),
    h(
      "div",
      { class: "tools" },
      tool("keyboard", "Keyboard shortcuts", showShortcuts),
      tool("theme", "Switch theme", toggleTheme),
      app.identity.secured && tool("leave", "Sign out", onSignOut),
    ),
  );
}

function outageBanner() {
  if (!app.outage) return null;
  const others = app.status.replicas.filter((one) => /^[\w.:[\]-]+$/.test(one.address ?? ""));
  const links = others.map((one) =>
    h("a", { class: "button", href: `${location.protocol}//${one.address}/ui/${location.hash}` }, `Open ${one.name}`),
  );
  const text = [
    h("strong", null, "Disconnected. "),
    app.outage,
    " This data is from ",
    time(app.activity.now_unix_s),
    ". Trying again…",
  ];
  return h("div", { key: "outage" }, callout("bad", text, h("div", { class: "actions" }, links)));
}

function majorityBanner() {
  const { availability } = app.status; // a cell of an earlier release reports none
  if (app.outage || !availability?.lacks_majority) return null;
  const text = [h("strong", null, "No majority. "), prose(capitalize(availability.warning))];
  return h("div", { key: "majority" }, callout("bad", text));
}
