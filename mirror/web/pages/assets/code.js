"use strict";
// Helps on long pages: "f" opens a list of all names, and the outline follows the text.
// The pages work without it.
(() => {
  const text = document.querySelector(".text"), dialog = document.getElementById("jump");
  if (!text || !dialog) return;

  const field = dialog.querySelector("input"), list = document.getElementById("jump-list");
  const button = document.getElementById("jump-open"), outline = document.getElementById("outline");
  const maxShown = 100; // a package can have 10,000 names
  let targets, chosen = 0;

  // The id of a Go name is the name. All other ids have a hyphen.
  const label = (e) => (e.id.includes("-") ? e.textContent.replace("¶", "").trim() : e.id);

  const choose = (i) => {
    list.children[chosen]?.removeAttribute("aria-selected");
    chosen = Math.max(0, Math.min(i, list.children.length - 1));
    list.children[chosen]?.setAttribute("aria-selected", "true");
    list.children[chosen]?.scrollIntoView({ block: "nearest" });
    field.setAttribute("aria-activedescendant", list.children[chosen]?.id ?? "");
  };

  const row = (target, i) => {
    const link = document.createElement("a");
    link.id = "jump-" + i;
    link.setAttribute("role", "option");
    link.href = "#" + encodeURIComponent(target.id);
    link.textContent = target.name;
    link.tabIndex = -1;
    return link;
  };

  const filter = () => {
    const query = field.value.trim().toLowerCase(), words = query.split(/\s+/);
    const rank = ({ lower }) => [lower === query, lower.startsWith(query) && !lower.includes(".", query.length),
      lower.endsWith("." + query), lower.startsWith(query), true].indexOf(true);
    const found = targets.filter((t) => words.every((w) => t.lower.includes(w))).sort((a, b) => rank(a) - rank(b));

    list.replaceChildren(...found.slice(0, maxShown).map(row));
    dialog.querySelector("[role=status]").textContent =
      found.length > maxShown ? `The first ${maxShown} of ${found.length}` : `${found.length} found`;
    choose(0);
  };

  const open = () => {
    targets ??= [...text.querySelectorAll(":is(h2, h3, h4, h5, h6, .decl span)[id]")]
      .map((e) => ({ id: e.id, name: label(e), lower: label(e).toLowerCase() }));
    field.value = "";
    dialog.showPopover(); // a modal dialog would make the browser style the whole page again
    field.focus();
    filter();
  };

  button.hidden = false;
  button.addEventListener("click", open);
  field.addEventListener("input", filter);
  field.addEventListener("keydown", (e) => {
    if (e.isComposing) return;
    if (e.key === "Enter") list.children[chosen]?.click();
    else if (e.key === "ArrowDown") choose(chosen + 1);
    else if (e.key === "ArrowUp") choose(chosen - 1);
    else return;
    e.preventDefault();
  });
  document.addEventListener("keydown", (e) => {
    const isTyping = e.target.matches("input:not([type=checkbox]), textarea, select");
    if (e.key?.toLowerCase() !== "f" || e.ctrlKey || e.metaKey || e.altKey || isTyping) return;
    e.preventDefault();
    open();
  });
  for (const popover of [dialog, outline]) {
    popover.addEventListener("click", (e) => {
      if (!e.target.closest("a")) return;
      field.blur();
      popover.togglePopover(false);
    });
  }

  const places = [...outline.querySelectorAll("li > a")]
    .map((link) => ({ link, heading: document.getElementById(decodeURIComponent(link.hash.slice(1))) }))
    .filter((place) => place.heading);
  const where = document.getElementById("where");
  let current, opened;

  // top is the position of a heading. Those in the hidden part of a README are at its end.
  const top = (e) =>
    Math.min(e.getBoundingClientRect().top, e.closest(".prose")?.getBoundingClientRect().bottom ?? Infinity);

  const reveal = () => {
    if (!current) return;
    const link = current.link.getBoundingClientRect(), box = outline.getBoundingClientRect();
    if (link.top < box.top || link.bottom > box.bottom) outline.scrollTop += link.top - box.top - box.height / 3;
  };

  const follow = () => {
    let low = 0, high = places.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (top(places[middle].heading) < 160) low = middle + 1;
      else high = middle;
    }

    const wanted = places.slice(Math.max(low - 3, 0), low).find((p) => p.heading.matches(":target") && top(p.heading) > 0);
    const place = wanted ?? places[low - 1];
    if (place === current) return;

    current?.link.removeAttribute("aria-current");
    if (opened) opened.open = false;
    current = place;
    where.textContent = place ? label(place.heading) : "";
    place?.link.setAttribute("aria-current", "location");
    opened = place?.link.closest("details:not([open])");
    if (opened) opened.open = true;
    reveal();
  };

  outline.addEventListener("toggle", reveal);
  addEventListener("scroll", follow, { passive: true });
  follow();
})();
