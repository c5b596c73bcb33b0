"use strict";
// Keeps the health page up to date. /events sends the parts "live" and "recent" as HTML. Only the
// differences are applied, so scroll position, focus and selection stay. The page works without it.
(() => {
  const root = document.body.dataset.root; // path prefix of a load balancer
  const serverTime = (el) => Date.parse(el.dataset.now);
  let ahead = serverTime(document.body) - Date.now(); // ages follow the server's clock

  // age formats the time since an event, like the function age in format.go.
  const age = (ms) => {
    const s = Math.floor(ms / 1000);
    if (s < 2) return "now";
    if (s < 100) return s + " s ago";
    if (s < 6000) return Math.floor(s / 60) + " min ago";
    if (s < 172800) return Math.floor(s / 3600) + " h ago";
    return Math.floor(s / 86400) + " days ago";
  };
  const ages = (root) => {
    for (const t of root.querySelectorAll("time[datetime][title]")) {
      const text = age(Date.now() + ahead - Date.parse(t.dateTime));
      if (t.textContent !== text) t.textContent = text;
    }
  };

  const key = (n) => (n.nodeType === Node.ELEMENT_NODE && n.dataset.key) || "";
  const alike = (a, b) => a.nodeType === b.nodeType && a.nodeName === b.nodeName && key(a) === key(b);

  const calm = matchMedia("(prefers-reduced-motion: reduce)");
  const fresh = (n) => {
    if (n.nodeName === "LI" && key(n) && !calm.matches) n.animate([{ opacity: 0.2 }, { opacity: 1 }], 800);
  };

  // morph changes a to match b, with few edits. It matches children by data-key, in any position.
  const morph = (a, b) => {
    if (a.nodeType !== Node.ELEMENT_NODE) {
      if (a.nodeValue !== b.nodeValue) a.nodeValue = b.nodeValue;
      return;
    }
    for (const { name } of [...a.attributes]) if (!b.hasAttribute(name)) a.removeAttribute(name);
    for (const { name, value } of b.attributes) if (a.getAttribute(name) !== value) a.setAttribute(name, value);
    const keyed = new Map();
    for (const c of a.children) if (key(c)) keyed.set(key(c), c);
    let at = a.firstChild;
    for (const want of [...b.childNodes]) {
      let have = key(want) ? keyed.get(key(want)) : at && !key(at) ? at : null;
      if (!have || !alike(have, want)) {
        fresh(a.insertBefore(document.importNode(want, true), at));
        continue;
      }
      if (have === at) at = at.nextSibling;
      else a.insertBefore(have, at);
      if (!want.dataset?.slot) morph(have, want);
    }
    while (at) {
      const next = at.nextSibling;
      at.remove();
      at = next;
    }
  };

  const update = (e) => {
    const old = document.getElementById(e.type);
    const now = new DOMParser().parseFromString(e.data, "text/html").getElementById(e.type);
    if (!old || !now) return;
    for (const a of now.querySelectorAll("a")) a.setAttribute("href", root + a.getAttribute("href"));
    ahead = serverTime(now) - Date.now();
    ages(now);
    morph(old, now);
  };

  // The slots depend on the viewer, so the shared stream leaves them empty, and the script polls.
  const poll = async () => {
    try {
      if (document.hidden) return;
      const response = await fetch(location.href, { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(10000) });
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      for (const slot of document.querySelectorAll("[data-slot]")) morph(slot, page.getElementById(slot.id));
      if (source?.readyState === EventSource.OPEN) say("live", "live");
    } catch {
      say("connection lost, retrying", "lost");
    }
  };

  const following = document.getElementById("following");
  let source = null, again = 0;
  const say = (text, state) => {
    following.textContent = text;
    following.dataset.state = state;
  };
  const stop = () => {
    clearTimeout(again);
    if (source) source.close();
    source = null;
  };
  const follow = () => {
    stop();
    source = new EventSource(root + "/events");
    source.onopen = () => say("live", "live");
    source.onerror = () => {
      say("connection lost, retrying", "lost");
      if (source.readyState === EventSource.CLOSED) again = setTimeout(follow, 5000 + 5000 * Math.random());
    };
    for (const part of ["live", "recent"]) source.addEventListener(part, update);
  };
  if (following && window.EventSource) {
    // All tabs share a few connections per server, so a hidden tab closes its stream.
    document.addEventListener("visibilitychange", () => (document.hidden ? stop() : follow()));
    window.addEventListener("pagehide", stop);
    window.addEventListener("pageshow", (e) => { if (e.persisted) follow(); });
    if (!document.hidden) follow();
    document.addEventListener("visibilitychange", poll);
    setInterval(poll, 10000);
  }
  setInterval(() => ages(document), 1000);

  // A double click would send a form twice, and hide the first response. After a few seconds, a person
  // who has stopped the request can send it again.
  let sentAt = -Infinity;
  document.addEventListener("submit", (e) => {
    if (e.target.method !== "post") return;
    if (e.timeStamp - sentAt < 3000) e.preventDefault();
    else sentAt = e.timeStamp;
  });
  window.addEventListener("pageshow", (e) => { if (e.persisted) sentAt = -Infinity; });

  // Safari's keyboard cannot scroll a block without a tabindex. Only blocks that overflow get one,
  // because a package can have thousands.
  const blocks = new ResizeObserver((entries) => {
    for (const { target } of entries.filter((e) => e.target.scrollWidth > e.target.clientWidth)) target.tabIndex = 0;
  });
  for (const block of document.querySelectorAll("pre, .prose table")) blocks.observe(block);

  if (navigator.clipboard) {
    for (const pre of document.querySelectorAll("pre[data-copy]")) {
      const button = document.createElement("button");
      button.type = "button";
      button.className = "copy";
      button.textContent = "Copy";
      button.addEventListener("click", async () => {
        await navigator.clipboard.writeText(pre.querySelector("code").textContent.trim());
        button.textContent = "Copied";
        setTimeout(() => { button.textContent = "Copy"; }, 2000);
      });
      pre.parentNode.insertBefore(button, pre.nextSibling);
    }
  }
})();
