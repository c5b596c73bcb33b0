// Leads a URL of an earlier release to today's section. Without scripts, the page shows the link.
"use strict";
{
	const links = [...document.querySelectorAll(".moved a")];
	const link = links.find(a => a.dataset.anchor === location.hash.slice(1));
	if (link) {
		location.replace(link.href);
	} else if (document.querySelector(".moved.former")) { // the section has kept its anchor
		location.replace(location.pathname + location.hash);
	}
}

// Gives each cell the title of its column, which a phone shows in front of it.
for (const cell of document.querySelectorAll(".manual td:not(:first-child)")) {
	const titles = cell.closest("table").rows[0].cells;
	if (titles.length > 2 && titles[cell.cellIndex].textContent) {
		cell.dataset.label = titles[cell.cellIndex].textContent;
	}
}
